"""A CI platform behind an HTTP proxy: a job's login, and local logins while the platform hangs."""

import base64
import json
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import patch

from cell_lab import Cell, read_blocks, token_of
from federation import send_bearer
from lab import Lab
from processes import ENVIRONMENT, attempt, run, wait_for

HOST = "tokens.ci.test"
ISSUER = f"https://{HOST}"
WAITING_MAX = 64


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Platform(ThreadingHTTPServer):
    """A proxy that answers each tunnel itself, as a platform that publishes only its keys."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.key = lab.dir / "platform.key"
        self.certificate = lab.dir / "platform.crt"
        options = ["-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST}"]
        options += ["-addext", "basicConstraints=CA:FALSE", "-keyout", str(self.key), "-out", str(self.certificate)]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *options)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(self.certificate, self.key)
        modulus = bytes.fromhex(run("openssl", "rsa", "-in", self.key, "-noout", "-modulus").split("=")[1])
        self.documents: dict[str, object] = {
            "/.well-known/openid-configuration": {"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys"},
            "/keys": {"keys": [{"kty": "RSA", "kid": "1", "n": encode(modulus), "e": "AQAB"}]},
        }
        self.responsive = threading.Event()
        self.responsive.set()

    def issue_token(self, repository: str = "acme/app", audience: str = "cloud", key_id: str = "1") -> str:
        subject = f"repo:{repository}:ref:refs/heads/main"
        claims = {"iss": ISSUER, "aud": audience, "sub": subject, "repository": repository, "exp": time.time() + 300}
        message = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": key_id}, claims))
        signature = run("openssl", "dgst", "-sha256", "-hex", "-sign", self.key, stdin=message).split()[-1]
        return f"{message}.{encode(bytes.fromhex(signature))}"


class Handler(BaseHTTPRequestHandler):
    server: Platform

    def do_CONNECT(self) -> None:
        assert self.path == f"{HOST}:443"
        assert base64.b64decode(self.headers["Proxy-Authorization"].split()[1]) == b"cell:p@ss+word"
        self.send_response_only(200)
        self.end_headers()
        # The cell closes a connection that hangs.
        with suppress(OSError), self.server.tls.wrap_socket(self.connection, server_side=True) as tunnel:
            Handler(tunnel, self.client_address, self.server)

    def do_GET(self) -> None:
        body = json.dumps(self.server.documents[self.path]).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.server.responsive.wait(120)
        self.wfile.write(body)


def check(lab: Lab) -> None:
    platform = lab.cleanup.enter_context(Platform(lab))
    threading.Thread(target=platform.serve_forever, daemon=True).start()
    lab.cleanup.callback(platform.shutdown)
    proxy = f"http://cell:p%40ss+word@127.0.0.1:{platform.server_port}"
    with patch.dict(ENVIRONMENT, HTTPS_PROXY=proxy, NO_PROXY="127.0.0.1"):
        cell = lab.start_cell()
    add = ["sso", "add", "ci", "--issuer", ISSUER, "--audience", "cloud"]
    add += ["--require", "repository=acme/app", "--grant", "member@builds"]
    untrusted = attempt(cell.binary, *add, "--home", cell.home)
    assert untrusted.returncode != 0 and "not trusted" in untrusted.stderr, untrusted.stderr
    cell.mainstay(*add, "--ca-file", platform.certificate)

    [job] = read_blocks("tenant/login.md", "CI jobs")
    variables = {"OS_AUTH_URL": cell.auth_url, "OS_CACERT": str(cell.ca), "ID_TOKEN": platform.issue_token()}
    assert "staging" in lab.run_script(job, variables)
    for token in (platform.issue_token(repository="acme/app2"), platform.issue_token(audience="other")):
        assert send_bearer(cell, token, "ci").status == 401
    assert cell.call("GET", "/console/sso").json()["providers"] == []
    check_hang(cell, platform)


def check_hang(cell: Cell, platform: Platform) -> None:
    def is_reported() -> bool:
        return "identity-provider-failing" in attempt(cell.binary, "status", "--json", "--home", cell.home).stdout

    known_key = platform.issue_token()
    new_key = platform.issue_token(key_id="2")
    platform.responsive.clear()
    with ThreadPoolExecutor(WAITING_MAX + 16) as pool:
        logins = [pool.submit(send_bearer, cell, new_key, "ci") for _ in range(WAITING_MAX + 16)]
        wait_for("the refusal of the excess", lambda: sum(login.done() for login in logins) >= 16)
        cell.fetch_admin_token()
        cell.call("GET", "/identity/v3/auth/projects", token_of(send_bearer(cell, known_key, "ci"))).json()
        assert sum(not login.done() for login in logins) == WAITING_MAX
        assert {login.result().status for login in logins} == {503}
    wait_for("the problem", is_reported)
    platform.responsive.set()
    wait_for("the end of the problem", lambda: not is_reported(), 150)

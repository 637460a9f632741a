"""An issuer of tokens with any claims, behind an HTTP proxy."""

import base64
import json
import ssl
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import patch

from cell_lab import Cell
from lab import Lab
from processes import ENVIRONMENT, run

HOST = "tokens.ci.test"
ISSUER = f"https://{HOST}"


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
        lab.cleanup.enter_context(self)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        lab.cleanup.callback(self.shutdown)

    def start_cell(self, lab: Lab) -> Cell:
        proxy = f"http://cell:p%40ss+word@127.0.0.1:{self.server_port}"
        with patch.dict(ENVIRONMENT, HTTPS_PROXY=proxy, NO_PROXY="127.0.0.1"):
            return lab.start_cell()

    def issue_token(self, repository: str = "acme/app", audience: str = "cloud", key_id: str = "1") -> str:
        subject = f"repo:{repository}:ref:refs/heads/main"
        return self.sign({"aud": audience, "sub": subject, "repository": repository}, key_id)

    def sign(self, particular: Mapping[str, object], key_id: str = "1") -> str:
        claims = {"iss": ISSUER, "exp": time.time() + 300, **particular}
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

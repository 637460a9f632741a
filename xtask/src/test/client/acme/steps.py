"""Gets a certificate from pebble with lego, serves the API with it, and renews it under load.

The argument is the binary. `acme.rs` provides the network, mount and process namespaces.
"""

import http.client
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path

from cell_lab import read_openrc
from processes import ENVIRONMENT, Found, run, wait_for
from web import build_login

MAINSTAY = str(Path(sys.argv[1]).absolute())
NAME = "cloud.example.test"
PORT = 8774
ENVIRONMENT |= {"LEGO_CA_CERTIFICATES": "pebble.crt", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
CHAIN = Path(f"lego/certificates/{NAME}.crt")
KEY = CHAIN.with_suffix(".key")
DEV = [MAINSTAY, "dev", "--home", "home", "--driver", "fake", "--nodes", "0", "--listen", f"127.0.0.1:{PORT}"]
DEV += ["--public-url", f"https://{NAME}:{PORT}", "--tls-cert", str(CHAIN), "--tls-key", str(KEY)]


def start(log: str, *words: str | Path) -> subprocess.Popen[bytes]:
    with Path(log).open("w") as file:
        return subprocess.Popen(words, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def until(description: str, attempt: Callable[[], Found]) -> Found:
    found = wait_for(description, attempt)
    print(description, flush=True)
    return found


def connect(cafile: str, host: str = NAME, port: int = PORT) -> http.client.HTTPSConnection:
    connection = http.client.HTTPSConnection(host, port, context=ssl.create_default_context(cafile=cafile), timeout=30)
    connection.connect()
    # A connection that the server has closed must fail, not reopen.
    connection.auto_open = False
    return connection


def request(connection: http.client.HTTPSConnection, path: str, body: dict[str, object] | None = None) -> str:
    connection.request(
        "POST" if body else "GET", path, json.dumps(body) if body else None, {"content-type": "application/json"}
    )
    response = connection.getresponse()
    text = response.read().decode()
    assert response.status in (200, 201), f"{path}: {response.status} {text}"
    return text


def lego(*words: str) -> None:
    server = [
        "--server",
        "https://127.0.0.1:14000/dir",
        "--accept-tos",
        "--email",
        f"operator@{NAME}",
        "--path",
        "lego",
    ]
    run("lego", *server, "--domains", NAME, "--http", "--http.port", "127.0.0.1:5002", *words)


def renew(*options: str, key_type: str = "ec256") -> None:
    lego("--key-type", key_type, "renew", "--days", "9999", "--no-random-sleep", *options)


def issued() -> bytes:
    end = "-----END CERTIFICATE-----"
    return ssl.PEM_cert_to_DER_cert(CHAIN.read_text().split(end)[0].strip() + "\n" + end)


def served() -> bytes | None:
    return connect("root.crt").sock.getpeercert(binary_form=True)


def serves_renewal(before: bytes) -> bool:
    return served() == issued() != before


def problems() -> list[str]:
    words = [MAINSTAY, "status", "--home", "home", "--output", "json"]
    status = subprocess.run(words, env=ENVIRONMENT, capture_output=True, text=True, timeout=60).stdout
    return [problem for problem in json.loads(status)["troubles"] if "certificate" in problem]


def start_cell(*options: str) -> subprocess.Popen[bytes]:
    cell = start("cell.log", *DEV, *options)
    until("the cell is ready", lambda: "ready https://" in Path("cell.log").read_text())
    return cell


def log_in_with_openrc() -> None:
    variables = read_openrc(Path("home"))
    assert variables["OS_AUTH_URL"] == f"https://{NAME}:{PORT}/identity/v3", variables["OS_AUTH_URL"]
    cacert = variables["OS_CACERT"]
    assert f"cacert: {cacert}\n" in Path("home/clouds.yaml").read_text()
    connection = connect(cacert)
    request(connection, "/identity/v3/auth/tokens", {"auth": build_login("admin", variables["OS_PASSWORD"])})
    assert request(connection, "/console/authority.crt") == Path(cacert).read_text()
    print("openrc, clouds.yaml and the console name a CA file that works", flush=True)


def isolate() -> None:
    assert os.getpid() == 1 and [name for _, name in socket.if_nameindex()] == ["lo"], "run this through its suite"
    run("ip", "link", "set", "lo", "up")
    Path("hosts").write_text(f"127.0.0.1 localhost {NAME}\n")
    run("mount", "--bind", "hosts", "/etc/hosts")


def start_pebble() -> None:
    subject = ["-subj", "/CN=pebble", "-addext", "subjectAltName=IP:127.0.0.1"]
    run(
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-noenc",
        "-keyout",
        "pebble.key",
        "-out",
        "pebble.crt",
        *subject,
    )
    addresses = {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000"}
    files = {"certificate": "pebble.crt", "privateKey": "pebble.key"}
    Path("pebble.json").write_text(json.dumps({"pebble": {**addresses, **files, "httpPort": 5002, "tlsPort": 5001}}))
    start("pebble.log", "pebble", "-config", "pebble.json")
    until("pebble serves", lambda: request(connect("pebble.crt", "127.0.0.1", 14000), "/dir"))
    root = until("pebble has a root", lambda: request(connect("pebble.crt", "127.0.0.1", 15000), "/roots/0"))
    Path("root.crt").write_text(root)


class Load(threading.Thread):
    """Requests on one connection that stays open, and on new connections."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.stopped = threading.Event()
        self.rounds = 0
        self.failure: Exception | None = None
        self.open = connect("root.crt")
        self.start()

    def run(self) -> None:
        try:
            while not self.stopped.wait(0.02):
                request(self.open, "/identity/v3")
                request(connect("root.crt"), "/identity/v3")
                self.rounds += 1
        except Exception as failure:
            self.failure = failure

    def finish(self) -> None:
        self.stopped.set()
        self.join()
        assert self.failure is None and self.rounds > 0, repr(self.failure)
        print(f"{2 * self.rounds} requests, none failed", flush=True)


def steps() -> None:
    isolate()
    start_pebble()
    lego("run")
    cell = start_cell()
    assert served() == issued() and problems() == []
    log_in_with_openrc()
    assert run(MAINSTAY, "console", "login", "--home", "home").startswith(f"https://{NAME}:{PORT}/#ticket=")

    load = Load()
    for key_type in ["ec384", "rsa2048"]:
        before = issued()
        renew(key_type=key_type)
        until(f"a renewal with a new {key_type} key is served", partial(serves_renewal, before))
    before = issued()
    renew("--no-bundle")
    until("status reports a missing intermediate", lambda: "lacks an intermediate" in "".join(problems()))
    assert served() == before
    shutil.copy("pebble.key", KEY)
    until("status reports a wrong key", lambda: "does not match" in "".join(problems()))
    assert served() == before
    renew()
    until("the next renewal is served, and the report ends", lambda: served() == issued() and problems() == [])
    load.finish()
    cell.terminate()
    assert cell.wait(60) == 0

    renew("--no-bundle")
    assert start("refused.log", *DEV, "--tls-ca", "root.crt").wait(60) != 0
    assert "lacks an intermediate" in Path("refused.log").read_text()
    print("a start without the intermediate fails", flush=True)
    renew()
    start_cell("--tls-ca", "root.crt")
    assert served() == issued()
    log_in_with_openrc()


with tempfile.TemporaryDirectory(prefix="mainstay-acme-", ignore_cleanup_errors=True) as directory:
    os.chdir(directory)
    try:
        steps()
    except BaseException:
        for log in Path().glob("*.log"):
            print(f"{log} ends with", *log.read_text().splitlines()[-15:], sep="\n  ")
        raise

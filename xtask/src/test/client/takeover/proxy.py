"""A TLS proxy on 127.0.0.2 before each service of the source, which lets a part see and change the importer's calls."""

import http.client
import ssl
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cell_lab import CellLab
from source import AUTH_URL, SERVICES, Service

BEHIND = "http://127.0.0.1:"
FRONT = "https://127.0.0.2:"
PROXY_URL = AUTH_URL.replace(BEHIND, FRONT)


@dataclass
class Reply:
    status: int
    body: bytes = b"{}"
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Call:
    service: Service
    method: str
    path: str
    # In lower case, as in a reply.
    headers: dict[str, str]
    body: bytes

    @property
    def is_change(self) -> bool:
        return self.method != "GET" and not self.path.startswith("/v3/auth/tokens")

    def forward(self) -> Reply:
        with closing(http.client.HTTPConnection("127.0.0.1", self.service.port, timeout=300)) as connection:
            connection.request(self.method, self.path, self.body or None, self.headers)
            response = connection.getresponse()
            headers = {name.lower(): value.replace(BEHIND, FRONT) for name, value in response.getheaders()}
            body = response.read()
        if "json" in headers.get("content-type", ""):
            body = body.replace(BEHIND.encode(), FRONT.encode())
        headers.pop("transfer-encoding", None)
        return Reply(response.status, body, headers)


def start_proxy(lab: CellLab, answer: Callable[[Call], Reply | None], services: list[Service] = SERVICES) -> None:
    """If `answer` returns nothing, the connection hangs until the client closes it."""

    class Handler(BaseHTTPRequestHandler):
        def relay(self) -> None:
            [service] = [service for service in services if service.port == self.connection.getsockname()[1]]
            headers = {name.lower(): value for name, value in self.headers.items() if name.lower() != "host"}
            body = self.rfile.read(int(headers.get("content-length", 0)))
            reply = answer(Call(service, self.command, self.path, headers, body))
            if reply is None:
                self.rfile.read()
                return
            self.send_response_only(reply.status)
            for name, value in (
                reply.headers | {"content-length": str(len(reply.body)), "connection": "close"}
            ).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(reply.body)

        def handle(self) -> None:
            # The client may have been killed.
            with suppress(OSError):
                super().handle()

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = relay

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(lab.certificates.certificate, lab.certificates.key)
    for service in services:
        server = lab.cleanup.enter_context(ThreadingHTTPServer(("127.0.0.2", service.port), Handler))
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        lab.cleanup.callback(server.shutdown)

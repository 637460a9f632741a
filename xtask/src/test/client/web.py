"""HTTP requests that follow no redirect, password logins, and the company's CA."""

import http.client
import json
import select
import ssl
import time
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

from processes import run

TIMEOUT_SECONDS = 240
# The cell closes idle connections, so one that was idle for this long is reopened.
IDLE_SECONDS = 2


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def json(self) -> Any:
        """The body of a response that must be a success."""
        assert self.status < 300, f"{self.status}: {self.text}"
        return json.loads(self.text or "null")


class Connection:
    """A connection that serves many requests, and repeats each after a 429, for at most `TIMEOUT_SECONDS`."""

    def __init__(self, url: str, ca: Path) -> None:
        self.http = connect(url, ca)
        self.last_used = 0.0

    def send(self, method: str, path: str, body: object, headers: Mapping[str, str]) -> Response:
        """Sends `bytes` as they are, and any other body as JSON."""
        content_type = "application/octet-stream" if isinstance(body, bytes) else "application/json"
        if method == "PATCH" and path.startswith("/image"):
            content_type = "application/openstack-images-v2.1-json-patch"
        content = body if body is None or isinstance(body, bytes) else json.dumps(body)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            # An idle connection is readable once its peer has closed it.
            is_closed = self.http.sock and select.select([self.http.sock], [], [], 0)[0]
            if is_closed or time.monotonic() - self.last_used > IDLE_SECONDS:
                self.http.close()
            self.http.request(method, path, content, {"Content-Type": content_type, **headers})
            response = read_response(self.http)
            self.last_used = time.monotonic()
            if response.status != 429 or self.last_used > deadline:
                return response
            time.sleep(int(response.headers["Retry-After"]))


def connect(url: str, ca: Path) -> http.client.HTTPConnection:
    parts = urlsplit(url)
    if parts.scheme == "http":
        return http.client.HTTPConnection(parts.netloc, timeout=TIMEOUT_SECONDS)
    context = ssl.create_default_context(cafile=ca)
    return http.client.HTTPSConnection(parts.netloc, context=context, timeout=TIMEOUT_SECONDS)


def read_response(connection: http.client.HTTPConnection) -> Response:
    response = connection.getresponse()
    return Response(response.status, response.headers, response.read().decode(errors="replace"))


def request(
    method: str,
    url: str,
    ca: Path,
    *,
    body: object = None,
    form: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> Response:
    """Sends one request on a connection of its own, and never repeats it."""
    sent = dict(headers or {})
    data = None
    if form is not None:
        data = urlencode(form)
        sent["Content-Type"] = "application/x-www-form-urlencoded"
    elif body is not None:
        data = json.dumps(body)
        sent["Content-Type"] = "application/json"
    with closing(connect(url, ca)) as connection:
        connection.request(method, urlsplit(url)._replace(scheme="", netloc="", fragment="").geturl(), data, sent)
        return read_response(connection)


def build_login(user: str, password: str, project: str | None = None, domain: str = "Default") -> dict[str, Any]:
    """The member `auth` of a request for a token. The project is in the user's domain."""
    proof = {"user": {"name": user, "password": password, "domain": {"name": domain}}}
    scope = {"scope": {"project": {"name": project, "domain": {"name": domain}}}} if project else {}
    return {"identity": {"methods": ["password"], "password": proof}, **scope}


class Certificates:
    """A CA, and one server certificate for localhost, 127.0.0.1 and 127.0.0.2."""

    def __init__(self, directory: Path) -> None:
        self.ca = directory / "company-ca.crt"
        self.certificate = directory / "server.crt"
        self.key = directory / "server.key"

    def create(self) -> None:
        ca_key = self.ca.with_suffix(".key")
        new = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"]
        run(*new, "-subj", "/CN=Company CA", "-addext", "keyUsage=keyCertSign", "-keyout", ca_key, "-out", self.ca)
        new += ["-subj", "/CN=localhost", "-addext", "basicConstraints=CA:FALSE"]
        new += ["-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1,IP:127.0.0.2"]
        run(*new, "-CA", self.ca, "-CAkey", ca_key, "-keyout", self.key, "-out", self.certificate)

"""HTTP requests that follow no redirect, and the company's CA."""

import http.client
import json
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

from processes import run


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def json(self) -> Any:
        """The body of a response that must be a success."""
        assert self.status < 300, f"{self.status}: {self.text}"
        return json.loads(self.text or "null")


def request(
    method: str,
    url: str,
    ca: Path,
    *,
    body: object = None,
    form: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> Response:
    sent = dict(headers or {})
    data = None
    if form is not None:
        data = urlencode(form)
        sent["Content-Type"] = "application/x-www-form-urlencoded"
    elif body is not None:
        data = json.dumps(body)
        sent["Content-Type"] = "application/json"
    parts = urlsplit(url)
    connection = (
        http.client.HTTPSConnection(parts.netloc, context=ssl.create_default_context(cafile=ca), timeout=240)
        if parts.scheme == "https"
        else http.client.HTTPConnection(parts.netloc, timeout=240)
    )
    try:
        connection.request(method, parts._replace(scheme="", netloc="", fragment="").geturl(), data, sent)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())
    finally:
        connection.close()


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

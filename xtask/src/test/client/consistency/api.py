"""Requests to a chosen control process. None is repeated unnoticed, since each attempt has an outcome of its own."""

import json
import select
import ssl
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import HTTPException, HTTPMessage, HTTPSConnection
from pathlib import Path

from cluster import API_PORT
from history import Action, Operation, Outcome, classify
from network import HOSTS, address
from web import Response

IDENTITY = "/identity/v3"
NETWORK = "/network/v2.0"
COMPUTE = "/compute/v2.1"
IMAGES = "/image/v2/images"
# Longer than the product's own deadlines, whose responses are under test.
TIMEOUT_SECONDS = 40


@dataclass
class Request:
    method: str
    path: str
    token: str
    body: object = None
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass
class Reply(Response):
    """Its status is 0 if no response has arrived."""

    outcome: Outcome


class Api:
    """All threads share it."""

    def __init__(self, ca: Path) -> None:
        self.tls = ssl.create_default_context(cafile=ca)
        self.idle: dict[int, list[HTTPSConnection]] = {host: [] for host in HOSTS}
        self.history: list[Operation] = []

    def acquire_connection(self, host: int) -> HTTPSConnection:
        with suppress(IndexError):
            while connection := self.idle[host].pop():
                # An idle connection is readable once its peer has closed it.
                if connection.sock and not select.select([connection.sock], [], [], 0)[0]:
                    return connection
                connection.close()
        connection = HTTPSConnection(address(host), API_PORT, timeout=TIMEOUT_SECONDS, context=self.tls)
        connection.connect()
        return connection

    def send(self, host: int, request: Request) -> Reply:
        try:
            connection = self.acquire_connection(host)
        except OSError as error:
            return Reply(0, HTTPMessage(), repr(error), Outcome.REFUSED)
        headers = {"Content-Type": "application/json", "X-OpenStack-Nova-API-Version": "2.79", **request.headers}
        if request.token:
            headers["X-Auth-Token"] = request.token
        body = request.body if request.body is None or isinstance(request.body, bytes) else json.dumps(request.body)
        try:
            connection.request(request.method, request.path, body, headers)
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, HTTPException) as error:
            connection.close()
            return Reply(0, HTTPMessage(), repr(error), Outcome.UNKNOWN)
        self.idle[host].append(connection)
        return Reply(response.status, response.headers, text, classify(response.status, text))

    def record(self, host: int, request: Request, action: Action, key: str) -> tuple[Operation, Reply]:
        """Sends a request, and adds it to the history. The caller completes the operation from the response."""
        start = time.monotonic()
        reply = self.send(host, request)
        operation = Operation(action, key, start, time.monotonic(), reply.outcome)
        error = "" if operation.is_ok else f" {reply.text[:250]}"
        operation.summary = f"c{host} {request.method} {request.path}: {reply.status}{error}"
        self.history.append(operation)
        return operation, reply

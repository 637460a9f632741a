"""Serves Keystone on the given port. The header `X-Assertion` has the variables that Apache's OpenID module would set."""

import json
import sys
from collections.abc import Iterable
from wsgiref.simple_server import make_server
from wsgiref.types import StartResponse, WSGIEnvironment

from keystone.server import wsgi


def main() -> None:
    port = int(sys.argv.pop())
    keystone = wsgi.initialize_public_application()

    def assert_identity(environment: WSGIEnvironment, start: StartResponse) -> Iterable[bytes]:
        environment.update(json.loads(environment.pop("HTTP_X_ASSERTION", "{}")))
        response: Iterable[bytes] = keystone(environment, start)
        return response

    make_server("127.0.0.1", port, assert_identity).serve_forever()


if __name__ == "__main__":
    main()

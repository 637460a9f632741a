"""Serves a WSGI module on a port of loopback, in one process."""

import importlib
import sys

from cheroot import wsgi

if __name__ == "__main__":
    # The services parse the remaining arguments.
    port = int(sys.argv.pop())
    module = importlib.import_module(sys.argv.pop())
    server = wsgi.Server(("127.0.0.1", port), module.application, numthreads=16, request_queue_size=256, timeout=300)
    # The end of a chunked upload would be read as the next request.
    server.keep_alive_conn_limit = 0
    server.start()

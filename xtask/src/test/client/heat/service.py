"""Heat's engine and its API in one process, which lets them use the in-memory message transport.

service.py PORT --config-file HEAT_CONF
"""

import sys
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIServer, make_server

import heat.cmd.engine  # noqa: F401  It selects the threading backend, which must precede the other imports.
from heat.api.openstack import wsgi
from heat.engine.service import EngineService
from heat.rpc.api import ENGINE_TOPIC


class Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True


def main() -> None:
    port = int(sys.argv.pop(1))
    application = wsgi.init_application()
    EngineService("heat", ENGINE_TOPIC).start()
    make_server("127.0.0.1", port, application, Server).serve_forever()


if __name__ == "__main__":
    main()

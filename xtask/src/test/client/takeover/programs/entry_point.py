"""Runs the console script of an OpenStack service, or serves its WSGI script on the port that follows the name."""

import sys
from importlib.metadata import distribution

if __name__ == "__main__":
    del sys.argv[0]
    project = sys.argv[0].split("-")[0]
    points = distribution("openstack-placement" if project == "placement" else project).entry_points
    [point] = points.select(name=sys.argv[0])
    if point.group == "console_scripts":
        sys.exit(point.load()())
    port = int(sys.argv.pop(1))
    application = point.load()()
    # A service may have replaced the modules that it imports.
    from cheroot import wsgi

    wsgi.Server(("127.0.0.1", port), application, request_queue_size=256, timeout=300).start()

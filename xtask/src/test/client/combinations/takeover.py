"""A takeover of a project with all attributes, from one cell into another.

A cell stands in for OpenStack because it can be filled in seconds. The suite `takeover` has a real source, with fewer attributes.
"""

import http.client
import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import attributes
import moves
from cell_lab import Cell
from kinds import to_path
from lab import IDENTITY, PASSWORD, Json, Lab, User
from turn import Step, Turn

# A takeover leaves backups behind. Load balancers are in the suite `takeover`, which has Octavia.
OMITTED_KINDS = ["load balancer", "volume backup"]
HOP_HEADERS = {"connection", "content-length", "transfer-encoding", "host", "accept-encoding"}


@contextmanager
def disguise(cell: Cell) -> Iterator[str]:
    """Serves the cell's API at another URL, without the route by which a takeover recognises a cell and refuses it."""
    context = ssl.create_default_context(cafile=cell.ca)

    class Proxy(BaseHTTPRequestHandler):
        def forward(self) -> None:
            headers = {name: value for name, value in self.headers.items() if name.lower() not in HOP_HEADERS}
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            connection = http.client.HTTPSConnection(cell.url.removeprefix("https://"), context=context)
            connection.request(self.command, self.path.replace("/operator/", "/unknown/"), body, headers)
            response = connection.getresponse()
            content = response.read()
            connection.close()
            if "json" in response.headers.get("Content-Type", ""):
                content = content.replace(cell.url.encode(), url.encode())
            self.send_response_only(response.status)
            for name, value in response.headers.items():
                if name.lower() not in HOP_HEADERS:
                    self.send_header(name, value)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

    for method in ("GET", "POST", "PUT", "PATCH", "DELETE"):
        setattr(Proxy, f"do_{method}", Proxy.forward)
    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield url
        finally:
            server.shutdown()


def fill(source: Lab) -> dict[str, Json]:
    """Returns the resources of the first tenant, by path."""
    turn = Turn(source, Step("fill", 0, 0))
    attributes.fill(turn)
    for resource in turn.resources:
        if resource["kind"] in OMITTED_KINDS:
            moves.delete(turn, resource)
    turn.forget_resources()
    return {path: turn.user.call("GET", path) for path in map(to_path, turn.resources)}


def take_over(source: Lab, cell: Cell) -> int:
    """Returns the number of resources that it has compared."""
    before = fill(source)
    tenant = source.tenants[0]
    auth = {"username": "admin", "password": source.cell.read_openrc()["OS_PASSWORD"], "project_name": "admin"}
    auth |= {"user_domain_id": "default", "project_domain_id": "default"}
    clouds = cell.home.with_suffix(".yaml")
    with disguise(source.cell) as url:
        clouds.write_text(json.dumps({"clouds": {"old": {"auth": auth | {"auth_url": url + IDENTITY}}}}))
        options = ["--source", "old", "--source-file", str(clouds), "--discard-ephemeral"]
        cell.mainstay("import", "openstack", "prepare", *options)
        cell.mainstay("import", "openstack", "cutover", *(it.name for it in source.tenants), *options)

    admin = User(cell, "admin", cell.read_openrc()["OS_PASSWORD"])
    [user] = admin.call("GET", f"{IDENTITY}/users?name={tenant.name}")["users"]
    admin.call("PATCH", f"{IDENTITY}/users/{user['id']}", {"user": {"password": PASSWORD}})
    imported = User(cell, tenant.name, PASSWORD)
    for path, body in before.items():
        moves.compare(imported, path, json.loads(json.dumps(body).replace(source.cell.url, cell.url)))
    return len(before)

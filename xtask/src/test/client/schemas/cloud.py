"""A client of the cell, and the resources that the requests refer to."""

import functools
import itertools
import json
import pathlib
import re
import subprocess
import urllib.parse
from collections.abc import Callable
from typing import Any

from cell_lab import read_openrc
from originals import Json, Version, text
from processes import wait_for
from web import Connection, build_login

# Aggregates, migrations and early hypervisors have numbers.
Id = str | int
# Creates a resource, and returns the value that stands for it in requests.
Fixture = Callable[["Cloud", "Scope"], object]

ROOTS = {
    "compute": "/compute/v2.1",
    "volume": "/volume/v3",
    "network": "/network/v2.0",
    "image": "/image/v2",
    "identity": "/identity/v3",
    "site": "",
}
# The microversions of the requests that prepare and delete resources.
USUAL = {"compute": (2, 35), "volume": (3, 68)}
WAIT_SECONDS = 60

# The lists of everything that requests create, in the order of deletion: service, path, and the list's name.
COLLECTIONS = [
    ("compute", "/servers", "servers"),
    ("volume", "/volume-transfers", "transfers"),
    ("volume", "/backups", "backups"),
    ("volume", "/snapshots", "snapshots"),
    ("volume", "/volumes", "volumes"),
    ("volume", "/qos-specs", "qos_specs"),
    ("volume", "/types", "volume_types"),
    ("image", "/images", "images"),
    ("network", "/floatingips", "floatingips"),
    ("network", "/security-groups", "security_groups"),
    ("compute", "/flavors", "flavors"),
    ("compute", "/os-server-groups", "server_groups"),
    ("compute", "/os-aggregates", "aggregates"),
]


class Cloud:
    """One connection to a cell, as its administrator."""

    def __init__(self, binary: str, home: str) -> None:
        self.binary, self.home = binary, home
        openrc = read_openrc(pathlib.Path(home))
        self.connection = Connection(openrc["OS_AUTH_URL"], pathlib.Path(openrc["OS_CACERT"]))
        self.token = ""
        # The server that changes share, and the unused servers of a node that is down.
        self.reused: str | None = None
        self.stranded: list[str] = []
        self.token, self.project, self.user = self.login("admin", openrc["OS_PASSWORD"], "admin")

    def login(self, user: str, password: str, project: str) -> tuple[str, str, str]:
        """A token, and the ids of its project and user."""
        token = self.ok("identity", "POST /auth/tokens", {"auth": build_login(user, password, project)})["token"]
        return self.headers["X-Subject-Token"], token["project"]["id"], token["user"]["id"]

    def send(
        self, service: str, line: str, body: object = None, version: Version | None = None, token: str = ""
    ) -> tuple[int, object]:
        method, path = line.split(" ")
        headers = {"X-Auth-Token": token or self.token}
        if version := version or USUAL.get(service):
            headers["OpenStack-API-Version"] = f"{service} {text(version)}"
        response = self.connection.send(method, ROOTS[service] + path, body, headers)
        self.headers = response.headers
        if response.text and "json" in response.headers.get("Content-Type", ""):
            return response.status, json.loads(response.text)
        return response.status, response.text.encode() or None

    def ok(self, service: str, line: str, body: object = None, version: Version | None = None) -> Any:
        status, answer = self.send(service, line, body, version)
        if status >= 300:
            raise RuntimeError(f"{line} of {service} failed with {status}: {answer}")
        return answer

    def create(self, service: str, path: str, kind: str, attributes: Json, version: Version | None = None) -> str:
        return str(self.ok(service, f"POST {path}", {kind: attributes}, version)[kind]["id"])

    def reaches(self, service: str, path: str, status: str | None = None) -> Json:
        """Waits until a resource has no task, and has `status` if one is given. Returns the resource."""

        def settled() -> Json | None:
            (shown,) = self.ok(service, f"GET {path}").values()
            return shown if status in (None, shown["status"]) and not shown.get("OS-EXT-STS:task_state") else None

        return wait(f"{path} to be {status or 'idle'}", settled)

    def start_node(self, name: str) -> subprocess.Popen[bytes]:
        """Starts one more fake node. It stops when its standard input is closed."""
        command = [
            self.binary,
            "agent",
            "--home",
            self.home,
            "--driver",
            "fake",
            "--node",
            name,
            "--exit-on-stdin-close",
        ]
        agent = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.await_node(name, "up")
        return agent

    def await_node(self, name: str, state: str) -> None:
        wait(
            f"{name} to be {state}",
            lambda: any(it["state"] == state for it in self.ok("compute", f"GET /os-services?host={name}")["services"]),
        )

    def resources(self, service: str, path: str, name: str) -> set[Id]:
        query = {"/flavors": "?is_public=None", "/types": "?is_public=None", "/images": "?limit=1000"}.get(path, "")
        return {it["id"] for it in self.ok(service, f"GET {path}{query}")[name]}

    def keep_existing(self) -> None:
        """Exempts the current resources from `clean`."""
        self.permanent = {collection: self.resources(*collection) for collection in COLLECTIONS}

    def delete(self, service: str, path: str, collection: str) -> None:
        """Tries to delete a resource, which may be busy."""
        if collection == "aggregates":
            for host in self.ok(service, f"GET {path}")["aggregate"]["hosts"]:
                self.ok(service, f"POST {path}/action", {"remove_host": {"host": host}})
        if collection == "images":
            self.send(service, f"PATCH {path}", [{"op": "replace", "path": "/protected", "value": False}])
        self.send(service, f"DELETE {path}" + ("?force=true" if collection == "qos_specs" else ""))

    def delete_others(self, service: str, path: str, name: str, permanent: set[Id]) -> bool:
        """Tries to delete a collection's resources that are not `permanent`. Returns whether it had none."""
        left = self.resources(service, path, name) - permanent
        for one in left:
            self.delete(service, f"{path}/{urllib.parse.quote(str(one))}", name)
        return not left

    def clean(self) -> None:
        """Deletes the resources of the requests so far."""
        self.reused = None
        for pair in self.ok("compute", "GET /os-keypairs")["keypairs"]:
            self.ok("compute", f"DELETE /os-keypairs/{urllib.parse.quote(pair['keypair']['name'])}")
        for (service, path, name), permanent in self.permanent.items():
            wait(f"the deletion of {name}", functools.partial(self.delete_others, service, path, name, permanent))
        for port in self.ok("network", "GET /ports?device_owner=")["ports"]:
            self.ok("network", f"DELETE /ports/{port['id']}")


def wait[Found](subject: str, check: Callable[[], Found | None]) -> Found:
    """The first true result of `check`."""
    return wait_for(subject, check, WAIT_SECONDS, ignored=())


class Scope:
    """Replaces each `{name}` in a request by a resource, which `fixtures[name]` creates at its first use."""

    numbers = itertools.count()

    def __init__(self, cloud: Cloud, fixtures: dict[str, Fixture], permanent: Json) -> None:
        self.cloud, self.fixtures, self.known = cloud, fixtures, dict(permanent)

    def __getitem__(self, name: str) -> Any:
        if name == "unique":
            return f"schemas-{next(self.numbers)}"
        if name not in self.known:
            self.known[name] = self.fixtures[name](self.cloud, self)
        return self.known[name]

    def fill(self, value: object) -> Any:
        if isinstance(value, dict):
            return {key: self.fill(it) for key, it in value.items()}
        if isinstance(value, list):
            return [self.fill(it) for it in value]
        return re.sub(r"{(\w+)}", lambda found: str(self[found[1]]), value) if isinstance(value, str) else value

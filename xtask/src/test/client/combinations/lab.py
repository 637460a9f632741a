"""A cell with its users. A failed assertion anywhere in this suite is a finding."""

import json
from collections.abc import Callable
from typing import Any

from cell_lab import Cell, token_of
from hosts import Host
from processes import attempt, wait_for
from web import Connection, Response, build_login

Json = Any
COMPUTE = "/compute/v2.1"
IDENTITY = "/identity/v3"
IMAGES = "/image/v2/images"
NETWORK = "/network/v2.0"
VOLUME = "/volume/v3"
BIN = "/recycle-bin/v1"
PASSWORD = "Correct horse 1"
# Only the signature of a primary volume descriptor, in its sector.
EMPTY_ISO = (bytes(16 * 2048) + b"\x01CD001\x01").ljust(32 * 2048, b"\0")


class RefusedError(Exception):
    """The cell has refused a request, or the step lacks a resource. That ends the step, and is no finding."""


def await_true(description: str, probe: Callable[[], object]) -> None:
    try:
        wait_for(description, probe, 180, ignored=())
    except TimeoutError as error:
        raise AssertionError(str(error)) from error


class User:
    """A login to the project with the user's name."""

    def __init__(self, cell: Cell, name: str, password: str) -> None:
        login = cell.log_in(name, password, scope={"project": {"name": name, "domain": {"id": "default"}}})
        self.name = name
        self.project: str = login.json()["token"]["project"]["id"]
        self.headers = {"X-Auth-Token": token_of(login)}
        self.connection = Connection(cell.url, cell.ca)

    def send(self, method: str, path: str, body: Json = None) -> Response:
        version = "volume 3.68" if path.startswith(VOLUME) else "compute 2.96"
        response = self.connection.send(method, path, body, self.headers | {"OpenStack-API-Version": version})
        assert response.status < 500, f"server error: {method} {path}: {response.status} {response.text}"
        return response

    def call(self, method: str, path: str, body: Json = None) -> Json:
        """The response, without an envelope around its one member."""
        response = self.send(method, path, body)
        if response.status >= 400:
            raise RefusedError(f"{response.status} {response.text}")
        content = response.json()
        return next(iter(content.values())) if content and len(content) == 1 else content


class Lab:
    def __init__(self, cell: Cell, hosts: list[Host], disk: bytes) -> None:
        self.cell = cell
        self.hosts = {host.name: host for host in hosts}
        self.disk = disk
        cell.mainstay("operator", "add", "admin")
        self.pools = ["shared"] if hosts[0].driver == "fake" else []
        for pool in self.pools:
            cell.mainstay("config", "set", "volume.pools", pool)
        password = cell.read_openrc()["OS_PASSWORD"]
        self.admin = admin = User(cell, "admin", password)
        # The console's routes answer faster than a new process of the command line.
        self.console = User(cell, "admin", password)
        self.console.headers = {"x-mainstay-console": "1"}
        session = self.console.send("POST", "/console/session", build_login("admin", password))
        self.console.headers["Cookie"] = session.headers["set-cookie"].split(";")[0]

        services = f"{COMPUTE}/os-services?binary=nova-compute"
        await_true("all nodes", lambda: [it["state"] for it in admin.call("GET", services)] == ["up"] * len(hosts))
        self.image = self.upload_image(admin, {"name": "marker", "visibility": "public"})
        installer = {"name": "installer", "visibility": "public", "disk_format": "iso"}
        self.iso = self.upload_image(admin, installer, EMPTY_ISO)
        extras: Json = {
            "plain": {},
            "ephemeral": {"OS-FLV-EXT-DATA:ephemeral": 1, "swap": 8},
            "oversized": {"disk": 10**7},
        }
        for name, extra in extras.items():
            flavor = {"id": name, "name": name, "vcpus": 1, "ram": 64, "disk": 1} | extra
            admin.call("POST", f"{COMPUTE}/flavors", {"flavor": flavor})
        self.external = self.create_network("router:external", "192.0.2.0/24")
        # Small, so that the addresses of deleted ports are taken.
        self.shared = self.create_network("shared", "10.99.0.0/27")
        self.tenants = [self.create_tenant(name) for name in ("blue", "green")]

    def upload_image(self, user: User, attributes: Json, data: bytes | None = None) -> str:
        image: str = user.call("POST", IMAGES, {"disk_format": "raw", "container_format": "bare"} | attributes)["id"]
        user.call("PUT", f"{IMAGES}/{image}/file", data or self.disk)
        return image

    def create_network(self, flag: str, cidr: str) -> str:
        network: str = self.admin.call("POST", f"{NETWORK}/networks", {"network": {"name": flag, flag: True}})["id"]
        self.admin.call(
            "POST", f"{NETWORK}/subnets", {"subnet": {"network_id": network, "ip_version": 4, "cidr": cidr}}
        )
        return network

    def create_tenant(self, name: str) -> User:
        project = self.admin.call("POST", f"{IDENTITY}/projects", {"project": {"name": name}})["id"]
        user = self.admin.call("POST", f"{IDENTITY}/users", {"user": {"name": name, "password": PASSWORD}})["id"]
        role = self.admin.call("GET", f"{IDENTITY}/roles?name=member")["roles"][0]["id"]
        self.admin.call("PUT", f"{IDENTITY}/projects/{project}/users/{user}/roles/{role}")
        return User(self.cell, name, PASSWORD)

    def operate(self, *words: str) -> Json:
        """The output of an operator's command, also if it reports a problem."""
        done = attempt(self.cell.binary, *words, "--json", "--home", self.cell.home)
        assert done.stdout, f"a command has failed: {words}: {done.stderr}"
        return json.loads(done.stdout)

    def list_resources(self, user: User) -> list[Json]:
        """In an order that does not depend on ids, as far as resources have names."""
        resources = self.operate("project", "show", user.project)["resources"]
        return sorted(resources, key=lambda it: (it["kind"], it["name"]))

    def settle(self) -> None:
        def is_idle() -> bool:
            listed = self.console.send("GET", "/console/cell/operations").json()
            return not any(rows for rows in listed.values() if isinstance(rows, list))

        await_true("the end of all operations", is_idle)

    def list_findings(self) -> list[Json]:
        # With a body, which this route does not read, the cell would close the connection.
        return list(self.console.send("POST", "/console/cell/audit").json()["findings"])

    def audit(self) -> None:
        self.settle()
        findings = self.list_findings()
        assert not findings, f"the audit has findings: {findings}"

"""A running cell, accessed through the admin API and operator commands."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from processes import wait_for
from web import Connection, build_login

Json = Any
PASSWORD = "Correct horse 1"
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB2n2Xq0m1o0cS0Gm8kq9mXz3n0t8m1Yb5c1pQ7e4r6T me@home\n"


class Api:
    """One user's token, and one connection."""

    def __init__(self, cloud: Cloud, user: str, password: str, project: str) -> None:
        self.cloud, self.name, self.token = cloud, user, ""
        self.connection = Connection(cloud.url, cloud.ca)
        token = self("POST", "/identity/v3/auth/tokens", {"auth": build_login(user, password, project)})["token"]
        self.user, self.project = token["user"]["id"], token["project"]["id"]

    def __call__(self, method: str, path: str, body: Json = None) -> Json:
        version = "volume 3.60" if path.startswith("/volume") else "compute 2.96"
        headers = {"X-Auth-Token": self.token, "OpenStack-API-Version": version}
        response = self.connection.send(method, path, body, headers)
        assert response.status < 300, f"{method} {path}: {response.status} {response.text}"
        self.token = self.token or response.headers.get("X-Subject-Token", "")
        return response.json()

    def create(self, path: str, **attributes: Json) -> str:
        """Posts to a collection such as `/network/v2.0/routers`, and returns the new id."""
        one = path.rsplit("/", 1)[1].replace("-", "_")[:-1]
        return str(self("POST", path, {one: attributes})[one]["id"])

    def server(self, name: str, **more: Json) -> str:
        wanted = {
            "name": name,
            "flavorRef": "1",
            "imageRef": self.cloud.image,
            "networks": [{"uuid": self.cloud.network}],
        }
        return str(self("POST", "/compute/v2.1/servers", {"server": wanted | more})["server"]["id"])

    def act(self, server: str, action: Json) -> None:
        self("POST", f"/compute/v2.1/servers/{server}/action", action)

    def shown(self, server: str) -> Json:
        return self("GET", f"/compute/v2.1/servers/{server}")["server"]

    def has_status(self, path: str, status: str, attribute: str = "status") -> None:
        """Waits for the resource at `path`."""
        wait_for(f"{path} to be {status}", lambda: next(iter(self("GET", path).values()))[attribute] == status, 60)

    def reaches(self, server: str, status: str) -> None:
        def is_so() -> bool:
            shown = self.shown(server)
            return bool(shown["status"] == status and not shown["OS-EXT-STS:task_state"])

        wait_for(f"the status {status}", is_so, 60)


class Cloud:
    def __init__(self, binary: str, home: Path) -> None:
        self.binary, self.home = binary, home
        self.ca = home / "pki/authority.crt"
        clouds = (home / "clouds.yaml").read_text()
        found = re.search(r"auth_url: (https://\S+:(\d+))/identity.*password: (\S+)", clouds, re.DOTALL)
        assert found, clouds
        self.url, self.port, self.password = found[1], int(found[2]), found[3]
        self.admin = Api(self, "admin", self.password, "admin")
        self.image = self.admin("GET", "/image/v2/images?name=tiny")["images"][0]["id"]
        self.network = self.admin("GET", "/network/v2.0/networks?name=private")["networks"][0]["id"]

    @contextmanager
    def connected(self) -> Iterator[None]:
        """Fake nodes cannot encrypt, so their networks are node-local unless encryption is off."""
        self.operator("config", "set", "network.encryption", "off")
        yield
        self.operator("config", "unset", "network.encryption")

    def operator(self, *words: str) -> Json:
        done = subprocess.run(
            [self.binary, *words, "--output", "json", "--home", self.home], capture_output=True, check=False
        )
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def grant(self, user: str, project: str, role: str) -> str:
        """The path of that assignment."""
        found = self.admin("GET", f"/identity/v3/roles?name={role}")["roles"][0]["id"]
        return f"/identity/v3/projects/{project}/users/{user}/roles/{found}"

    def tenant(self, user: str, project: str) -> Api:
        """A new member of a new project."""
        project_id = self.admin("POST", "/identity/v3/projects", {"project": {"name": project}})["project"]["id"]
        user_id = self.admin("POST", "/identity/v3/users", {"user": {"name": user, "password": PASSWORD}})["user"]["id"]
        self.admin("PUT", self.grant(user_id, project_id, "member"))
        return Api(self, user, PASSWORD, project)

    def external(self) -> str:
        """The id of the external network `public`, which all parts share."""
        if found := self.admin("GET", "/network/v2.0/networks?name=public")["networks"]:
            return str(found[0]["id"])
        network = self.admin.create("/network/v2.0/networks", name="public", **{"router:external": True})
        self.admin.create("/network/v2.0/subnets", network_id=network, cidr="203.0.113.0/24", ip_version=4)
        return network

    def agent(self) -> int:
        """The process of the agents."""
        return int(json.loads((self.home / "run/agent-node-1.json").read_text())["pid"])

"""A login to either cloud, whose services are found in its catalog."""

from pathlib import Path
from typing import Any

from cell_lab import token_of
from processes import Variables, wait_for
from web import Response, build_login, request

VERSIONS = {"compute": "compute 2.87", "volumev3": "volume 3.60"}


def log_in(openrc: Variables) -> Response:
    auth: dict[str, Any]
    if "OS_APPLICATION_CREDENTIAL_ID" in openrc:
        proof = {"id": openrc["OS_APPLICATION_CREDENTIAL_ID"], "secret": openrc["OS_APPLICATION_CREDENTIAL_SECRET"]}
        auth = {"identity": {"methods": ["application_credential"], "application_credential": proof}}
    else:
        auth = build_login(openrc["OS_USERNAME"], openrc["OS_PASSWORD"], domain=openrc["OS_USER_DOMAIN_NAME"])
        project = {"name": openrc["OS_PROJECT_NAME"], "domain": {"name": openrc["OS_PROJECT_DOMAIN_NAME"]}}
        auth["scope"] = {"project": project}
    return request("POST", openrc["OS_AUTH_URL"] + "/auth/tokens", Path(openrc["OS_CACERT"]), body={"auth": auth})


class Session:
    """Its paths start with a service type, as in `compute/servers`."""

    def __init__(self, openrc: Variables) -> None:
        login = log_in(openrc)
        self.ca = Path(openrc["OS_CACERT"])
        self.token = token_of(login)
        token = login.json()["token"]
        self.user_id: str = token["user"]["id"]
        self.project_id: str = token["project"]["id"]
        self.urls = {entry["type"]: entry["endpoints"][0]["url"] for entry in token["catalog"] if entry["endpoints"]}
        self.urls["identity"] = openrc["OS_AUTH_URL"]

    def attempt(self, method: str, path: str, body: object = None) -> Response:
        service, rest = path.split("/", 1)
        headers = {"X-Auth-Token": self.token}
        if service in VERSIONS:
            headers["OpenStack-API-Version"] = VERSIONS[service]
        return request(method, f"{self.urls[service].rstrip('/')}/{rest}", self.ca, body=body, headers=headers)

    def call(self, method: str, path: str, body: object = None) -> Any:
        return self.attempt(method, path, body).json()

    def get(self, path: str) -> Any:
        """The resource or the list in a response."""
        members = self.call("GET", path).items()
        return next(value for name, value in members if "links" not in name and not isinstance(value, str))

    def create(self, path: str, **attributes: object) -> str:
        kind = path.rsplit("/", 1)[1].removesuffix("s")
        return str(self.call("POST", path, {kind: attributes})[kind]["id"])

    def act(self, server: str, action: str, options: object = None) -> None:
        self.call("POST", f"compute/servers/{server}/action", {action: options})

    def wait_for_server(self, server: str, status: str) -> None:
        def has_settled() -> bool:
            shown = self.get(f"compute/servers/{server}")
            return shown["status"] == status and not shown["OS-EXT-STS:task_state"]

        wait_for(f"server {server} to be {status}", has_settled, 300)

    def delete(self, path: str) -> None:
        self.call("DELETE", path)
        wait_for(f"the deletion of {path}", lambda: self.attempt("GET", path.split("?")[0]).status == 404)

"""Creates the projects, users and resources that the clients work with."""

from dataclasses import dataclass

from api import COMPUTE, IDENTITY, IMAGES, NETWORK, Api, Reply, Request
from cell_lab import token_of
from cloud import PASSWORD
from cluster import NODES, PATIENCE_SECONDS, Cluster
from history import Action
from processes import wait_for
from resources import Collection, Deputy, Register, generate_name
from web import build_login

QUOTA = 3
# The size of adjacent records that no client reads. A view cannot finish its load without them.
BALLAST_BYTES = 600_000


@dataclass
class Project:
    id: str
    token: str


class Administrator:
    """Its requests must succeed, and are not part of the history."""

    def __init__(self, api: Api, password: str) -> None:
        self.api = api
        self.token = ""
        self.token = self.log_in("admin", "admin", password)
        self.roles = {it["name"]: it["id"] for it in self.call("GET", f"{IDENTITY}/roles").json()["roles"]}

    def send(self, request: Request) -> Reply:
        def attempt() -> Reply:
            reply = self.api.send(1, request)
            if reply.status in (0, 429, 503):
                raise ConnectionError(reply.text)
            return reply

        reply = wait_for(request.path, attempt, PATIENCE_SECONDS)
        assert reply.status < 300, f"{request.method} {request.path}: {reply.status} {reply.text}"
        return reply

    def call(self, method: str, path: str, body: object = None) -> Reply:
        return self.send(Request(method, path, self.token, body, {"Idempotency-Key": generate_name()}))

    def create(self, path: str, **attributes: object) -> str:
        singular = path.rsplit("/", 1)[1][:-1]
        return str(self.call("POST", path, {singular: attributes}).json()[singular]["id"])

    def log_in(self, user: str, project: str | None, password: str = PASSWORD) -> str:
        body = {"auth": build_login(user, password, project)}
        return token_of(self.send(Request("POST", f"{IDENTITY}/auth/tokens", "", body)))

    def create_user(self, name: str) -> str:
        return self.create(f"{IDENTITY}/users", name=name, password=PASSWORD)

    def create_project(self, name: str, role: str = "member") -> Project:
        project = self.create(f"{IDENTITY}/projects", name=name)
        self.call("PUT", f"{IDENTITY}/projects/{project}/users/{self.create_user(name)}/roles/{self.roles[role]}")
        self.call("PUT", f"{NETWORK}/quotas/{project}", {"quota": {"network": QUOTA, "port": 900}})
        self.call("PUT", f"{COMPUTE}/os-quota-sets/{project}", {"quota_set": {"instances": QUOTA}})
        return Project(project, self.log_in(name, name))

    def create_network(self, project: Project, cidr: str) -> str:
        network = self.create(f"{NETWORK}/networks", project_id=project.id)
        subnet = {"network_id": network, "cidr": cidr, "ip_version": 4, "enable_dhcp": False}
        self.create(f"{NETWORK}/subnets", project_id=project.id, **subnet)
        return network

    def create_ports(self, key: str, project: Project, cidr: str) -> Collection:
        network = self.create_network(project, cidr)
        attributes = {"network_id": network}
        return Collection(self.api, key, f"{NETWORK}/ports", project.token, attributes, f"?network_id={network}")

    def create_servers(self, project: Project) -> Collection:
        def are_nodes_up() -> bool:
            nodes = self.call("GET", f"{COMPUTE}/os-hypervisors").json()["hypervisors"]
            return sum(node["state"] == "up" for node in nodes) == len(NODES)

        wait_for("the nodes", are_nodes_up, PATIENCE_SECONDS)
        formats = {"disk_format": "raw", "container_format": "bare"}
        image = self.call("POST", IMAGES, {"name": "empty", "visibility": "public", **formats}).json()["id"]
        binary = {"Content-Type": "application/octet-stream"}
        self.send(Request("PUT", f"{IMAGES}/{image}/file", self.token, bytes(4096), binary))
        attributes = {
            "imageRef": image,
            "flavorRef": self.create(f"{COMPUTE}/flavors", name="nano", vcpus=1, ram=1, disk=0),
            "networks": [{"uuid": self.create_network(project, "10.3.0.0/24")}],
        }
        path = f"{COMPUTE}/servers"
        return Collection(self.api, "servers", path, project.token, attributes, limit=QUOTA, is_asynchronous=True)


class Tenants:
    def __init__(self, cluster: Cluster, api: Api) -> None:
        self.api = api
        cluster.mainstay("config", "set", "identity.token_hours", "24")
        cluster.mainstay("config", "set", "limits.address_groups", "0")
        admin = Administrator(api, (cluster.home(1) / "admin-password").read_text().strip())
        shop = admin.create_project("shop")
        network = admin.create(f"{NETWORK}/networks", project_id=shop.id)
        self.register = Register(api, f"{NETWORK}/networks/{network}", shop.token)
        self.addresses = admin.create_ports("addresses", shop, "10.1.0.0/29")
        self.addresses.addresses = [f"10.1.0.{number}" for number in range(2, 7)]
        self.addresses.limit = len(self.addresses.addresses)
        self.servers = admin.create_servers(shop)
        # Only the faults create these ports.
        self.ports = admin.create_ports("ports", admin.create_project("bursts"), "10.2.0.0/22")
        limited = admin.create_project("limited")
        self.networks = Collection(
            api, "networks", f"{NETWORK}/networks", limited.token, query="?shared=false", limit=QUOTA
        )
        self.groups = Collection(api, "address groups", f"{NETWORK}/address-groups", limited.token, limit=0)
        self.collections = [self.addresses, self.servers, self.ports, self.networks, self.groups]

        user = admin.create_user("deputy")
        self.deputy = Deputy(api, user, admin.roles["admin"], admin.log_in("deputy", None), admin.token)
        factor = admin.create(
            f"{IDENTITY}/credentials", type="totp", user_id=admin.create_user("operator"), blob="A" * 32
        )
        self.secret = Request("GET", f"{IDENTITY}/credentials/{factor}", admin.create_project("support", "admin").token)
        # It succeeds until the user is an operator, so later refusals come from that guard alone.
        admin.send(self.secret)
        cluster.mainstay("operator", "add", "operator")
        properties = {f"ballast{number}": "x" * 6000 for number in range(10)}
        for _ in range(BALLAST_BYTES // sum(map(len, properties.values()))):
            admin.call("POST", IMAGES, properties)

    def read_secret(self, host: int) -> int:
        """Returns the status of a request that must never succeed."""
        return self.api.record(host, self.secret, Action.USE, "an operator's TOTP secret")[1].status

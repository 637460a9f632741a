"""Who reaches whom, and who can log in, is the same after each phase as at the start."""

import re
import socket
import ssl
import threading
import time
from dataclasses import dataclass

from lab import Lab
from packaged.tenants import BALANCER_ADDRESS, TARGETS, USERS, Tenants, describe_login
from processes import attempt, run, wait_for
from proxy import BEHIND, FRONT, PROXY_URL, Call, Reply, start_proxy
from session import Session, log_in
from source import AUTH_URL

# Only Octavia's own account can read the tenants' certificates.
ACCOUNT = "service"
SITE_TARGETS = ["198.51.100.21/1472", "198.51.100.22/1472", "203.0.113.21/1414", "203.0.113.22/1414"]
REPORT = re.compile(r"PROBE (\d+) (\d+) \|([^|\n]*)\|([^|\n]*)\|")


@dataclass
class Report:
    """One line of a guest's probe."""

    boots: int
    round: int
    reached: set[str]
    facts: list[str]


class FirstReplyFails:
    """Applies each request, and answers 500 to the first of each change that the importer can repeat."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.failed: set[str] = set()

    def answer(self, call: Call) -> Reply:
        reply = call.forward()
        request = f"{call.method} {call.path} {call.body.decode()}"
        is_creation = call.service.name == "cinder" and call.method == "POST"
        with self.lock:
            if not call.is_change or is_creation or request in self.failed:
                return reply
            self.failed.add(request)
        return Reply(500)


class Walk:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.tenants = Tenants(lab.source)
        self.faults = FirstReplyFails()
        self.is_in_cell = False
        self.boots = 1
        self.logins = self.list_logins()
        assert [login for login, roles in self.logins.items() if roles and login.endswith("shop")] == [
            f"{user} in shop" for user in ("alice", "bob", "kim.lee")
        ], self.logins
        self.facts = {name: self.wait_for_paths(name).facts for name in TARGETS}
        self.balancer = self.describe_balancer()

    def find_openrc(self, project: str) -> dict[str, str]:
        """That of the administrator of the cloud that has the project."""
        return self.lab.cell.read_openrc() if self.is_in_cell and project == "shop" else self.lab.source.openrc

    def list_logins(self) -> dict[str, list[str]]:
        table = {}
        for project in ("shop", "stay"):
            for user in USERS:
                login = log_in(describe_login(self.find_openrc(project), user, project))
                assert login.status in (201, 401), login.text
                roles = login.json()["token"]["roles"] if login.status == 201 else []
                table[f"{user} in {project}"] = sorted(role["name"] for role in roles)
        return table

    def wait_for_paths(self, name: str) -> Report:
        """Returns a report of the present boot that began after this call, and in which all targets have answered."""
        server = self.tenants.servers[name]
        admin = Session(self.find_openrc("stay" if name == "stay" else "shop"))
        boots = 1 if name == "stay" else self.boots

        def read_report() -> Report | None:
            console = admin.attempt("POST", f"compute/servers/{server}/action", {"os-getConsoleOutput": {"length": 40}})
            lines = REPORT.findall(console.json()["output"]) if console.status == 200 else []
            reports = [Report(int(it[0]), int(it[1]), set(it[2].split()), it[3].split()) for it in lines]
            time.sleep(3)
            return reports[-1] if reports and reports[-1].boots == boots else None

        first = last = wait_for(f"boot {boots} of {name}", read_report, 900)
        while last.round < first.round + 2 or last.reached != set(TARGETS[name]):
            assert last.round < first.round + 20, f"{name} does not reach {set(TARGETS[name]) - last.reached}"
            last = wait_for(f"a report of {name}", read_report)
        return last

    def describe_balancer(self) -> dict[str, str]:
        admin = Session(self.find_openrc("shop"))
        names = {
            "loadbalancers": ["vip_address", "vip_port_id", "provisioning_status"],
            "listeners": ["protocol", "default_pool_id", "default_tls_container_ref", "tls_ciphers", "tls_versions"],
            "pools": ["lb_algorithm", "members", "healthmonitor_id"],
            "l7policies": ["redirect_url", "rules", "position"],
        }
        found = {kind: admin.get(f"load-balancer/v2/lbaas/{kind}") for kind in names}
        described = {it["id"]: [it[name] for name in names[kind]] for kind in names for it in found[kind]}
        # The proxy has its own address in the references of certificates.
        return {key: str(values).replace(FRONT, BEHIND) for key, values in described.items()}

    def use_balancer(self) -> None:
        def read_greeting() -> bool:
            with socket.create_connection((BALANCER_ADDRESS, 22), 10) as connection:
                return connection.recv(4) == b"SSH-"

        wait_for("the member behind the load balancer", read_greeting)
        trust = ssl.create_default_context(cafile=self.lab.certificates.ca)
        with trust.wrap_socket(
            socket.create_connection((BALANCER_ADDRESS, 443), 10), server_hostname="localhost"
        ) as tls:
            tls.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert b"https://example.com/" in tls.recv(1000)

    def assert_unchanged(self, phase: str) -> None:
        assert self.list_logins() == self.logins, f"after {phase}: {self.list_logins()}"
        for name, expected in self.facts.items():
            # The first fact of `web` counts the boots on its ephemeral disk.
            wanted = [str(self.boots), *expected[1:]] if name == "web" else expected
            found = self.wait_for_paths(name).facts
            assert found == wanted, f"after {phase}, {name} has {found} instead of {wanted}"
        for address, size in (target.split("/") for target in SITE_TARGETS):
            run("ping", "-c1", "-w30", "-s", size, address)
        assert self.describe_balancer() == self.balancer, f"after {phase}: {self.describe_balancer()}"
        # The source's has no data plane.
        if self.is_in_cell:
            self.use_balancer()
        print(f"{time.strftime('%T')} all is unchanged after {phase}", flush=True)

    def run_phase(self, phase: str, *words: str, has_faults: bool = False) -> None:
        self.faults.failed.clear()
        self.lab.write_clouds_file(PROXY_URL if has_faults else AUTH_URL, ACCOUNT)
        self.lab.run_phase(phase, *words)
        assert bool(self.faults.failed) == has_faults
        if phase in ("cutover", "rollback"):
            self.is_in_cell = phase == "cutover"
            self.boots += 1
        self.assert_unchanged(phase + " with errors" * has_faults)

    def connect_directory(self) -> None:
        """The manual's usual command must retain the ids, and admit nobody else."""
        plan = self.lab.run_phase("plan", "shop")
        assert "shop: blocked" in plan and "mainstay ldap add" in plan, plan
        self.lab.cell.mainstay(
            "ldap", "add", "corp", "--url", "ldaps://localhost", "--ca-file", self.lab.certificates.ca
        )
        self.run_phase("prepare")
        plan = self.lab.run_phase("plan", "shop")
        assert "shop: ready" in plan, plan

    def rehearse(self) -> None:
        self.lab.run_phase("rehearse")
        for admin in (self.tenants.admin, Session(self.lab.cell.read_openrc())):
            lists = ["identity/projects", "identity/users?domain_id=default", "image/v2/images", "network/v2.0/ports"]
            lists += ["compute/servers?all_tenants=1", "volumev3/volumes?all_tenants=1", "network/v2.0/networks"]
            left = [path for path in lists if any("rehearsal" in (it["name"] or "") for it in admin.get(path))]
            assert not left, f"the rehearsal has left resources in {left}"

    def run(self) -> None:
        lab = self.lab
        lab.disk_options += ("--cinder-pool", "archive=copy")
        lab.export_hashes()
        lab.write_clouds_file(AUTH_URL, ACCOUNT)
        lab.start_destination(nodes=2)
        start_proxy(lab, self.faults.answer, lab.source.services)
        lab.run_phase("prepare")
        admin = Session(lab.cell.read_openrc())
        assert admin.get("compute/os-quota-class-sets/default")["cores"] == 77
        self.connect_directory()
        self.rehearse()
        self.move_project()

    def move_project(self) -> None:
        lab = self.lab
        admin = Session(lab.cell.read_openrc())
        self.run_phase("cutover", "shop", has_faults=True)
        hosts = {server["OS-EXT-SRV-ATTR:host"] for server in admin.get("compute/servers/detail?all_tenants=1")}
        assert len(hosts) == 2, hosts
        self.run_phase("rollback", "shop", "--yes", has_faults=True)
        self.run_phase("cutover", "shop")
        self.run_phase("commit", "shop", "--yes", has_faults=True)
        lab.assert_committed(self.tenants.projects["shop"])
        assert not self.tenants.admin.get("load-balancer/v2/lbaas/loadbalancers")
        assert "_disk" not in attempt("rbd", "ls", "vms").stdout.replace(f"{self.tenants.servers['stay']}_disk", "")

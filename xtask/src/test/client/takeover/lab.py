"""One part's cell with a real node, and the operator who imports a project into it."""

import json
import subprocess
import uuid
from dataclasses import dataclass, field

from cell_lab import Cell, CellLab, read_blocks
from processes import attempt, run, wait_for
from project import Project
from session import Session
from source import AUTH_URL, BRIDGES, PASSWORD, POOLS, Source

PAGE = "operator/takeover.md"


def create_bridges() -> None:
    """The physical networks. This namespace is the gateway of the external one."""
    for bridge in BRIDGES.values():
        run("ip", "link", "add", bridge, "up", "address", "02:00:00:00:00:01", "type", "bridge")
        # A provider network needs a NIC with a link.
        run("ip", "link", "add", f"{bridge}-peer", "up", "arp", "off", "type", "veth", "peer", "name", f"{bridge}-nic")
        run("ip", "link", "set", f"{bridge}-nic", "up", "master", bridge)
    run("ip", "address", "add", "203.0.113.1/24", "dev", "br-ex")


def list_images(resource: str) -> list[str]:
    """The RBD images with this id in their names."""
    return [f"{pool}/{name}" for pool in POOLS for name in run("rbd", "ls", pool).split() if resource in name]


def discard_cell_images() -> None:
    """The audit of the next part's cell would report them."""
    for image in list_images("mainstay-"):
        run("rbd", "rename", image, image.replace("mainstay-", f"discarded-{uuid.uuid4()}-"))


@dataclass
class Lab(CellLab):
    source: Source
    cell: Cell = field(init=False)
    # For the phases that read the source's disks.
    disk_options: tuple[str, ...] = ("--nova-pool", "vms")

    @property
    def variables(self) -> dict[str, str]:
        home = {"MAINSTAY_HOME": str(self.dir / "cell")} if (self.dir / "cell").exists() else {}
        return home | {"OS_CLIENT_CONFIG_FILE": str(self.dir / "clouds.yaml")}

    def create_project(self, configuration: str, **variables: str) -> Project:
        """Builds a project with the part's name."""
        project = Project(self.source, self.dir / self.dir.name)
        project.create(configuration, **variables)
        self.export_hashes()
        self.write_clouds_file(AUTH_URL)
        return project

    def export_hashes(self) -> None:
        [query] = read_blocks("reference/takeover.md", "Password hashes", "sql")
        (self.dir / "hashes.tsv").write_text(run("mariadb", "keystone", stdin=query))

    def write_clouds_file(self, auth_url: str, account: str = "admin", **settings: object) -> None:
        auth = {"auth_url": auth_url, "username": account, "password": PASSWORD, "project_name": account}
        auth |= {"user_domain_name": "Default", "project_domain_name": "Default"}
        cloud = {"auth": auth, "cacert": str(self.certificates.ca), **settings}
        (self.dir / "clouds.yaml").write_text(json.dumps({"clouds": {"old": cloud}}))

    def start_destination(self, nodes: int = 1) -> None:
        self.cleanup.callback(discard_cell_images)
        # Guests outlive the daemons.
        self.cleanup.callback(attempt, self.binary, "down", "--home", self.dir / "cell")
        self.cell = self.start_cell(nodes=nodes, driver="qemu")
        self.cell.mainstay("config", "set", "network.physnets", ",".join(map(":".join, BRIDGES.items())))
        # The kernel may lack WireGuard.
        self.cell.mainstay("config", "set", "network.encryption", "off")
        [script] = read_blocks("operator/storage.md", "Pools shared with OpenStack")
        self.run_script(f"cd /etc/ceph\n{script}", self.variables)
        admin = Session(self.cell.read_openrc())
        wait_for("the nodes", lambda: [node["state"] for node in admin.get("compute/os-hypervisors")] == ["up"] * nodes)

    def build_command(self, phase: str, *words: str) -> list[str]:
        command = [str(self.binary), "import", "openstack", phase, *words, "--source", "old"]
        if phase in ("plan", "prepare", "cutover"):
            command += ["--hashes", str(self.dir / "hashes.tsv"), *self.disk_options]
        return command

    def attempt_phase(self, phase: str, *words: str) -> subprocess.CompletedProcess[str]:
        done = attempt(*self.build_command(phase, *words), env=self.variables)
        self.log(done.stdout + done.stderr)
        return done

    def run_phase(self, phase: str, *words: str) -> str:
        done = self.attempt_phase(phase, *words)
        assert done.returncode == 0, f"{phase} failed: {done.stdout}{done.stderr}"
        return done.stdout

    def log(self, output: str) -> None:
        with (self.dir / "importer.log").open("a") as file:
            file.write(output)

    def cut_over(self, project: Project) -> None:
        self.run_phase("cutover", project.name)
        project.cell = self.cell

    def roll_back(self, project: Project) -> None:
        self.run_phase("rollback", project.name, "--yes")
        project.cell = None

    def assert_healthy(self) -> None:
        try:
            wait_for("a healthy cell", lambda: attempt(self.binary, "status", env=self.variables).returncode == 0)
        finally:
            self.cell.mainstay("status")
        self.cell.mainstay("audit")

    def assert_committed(self, project: str) -> None:
        admin = Session(self.source.openrc)
        lists = [f"{path}/detail?all_tenants=1&" for path in ("compute/servers", "volumev3/volumes")]
        lists += [f"network/v2.0/{kind}?" for kind in ("ports", "networks", "routers", "floatingips")]
        for path in lists:
            left = admin.get(f"{path}project_id={project}")
            assert not left, f"the source still has {left}"
        self.assert_healthy()

"""One part's cell with a real node and a Ceph pool, and the member of a project in it."""

import json
from dataclasses import dataclass, field
from pathlib import Path

from cell_lab import Cell, CellLab
from processes import attempt, run, wait_for
from session import Session

PROJECT = "shop"


@dataclass
class Lab(CellLab):
    cell: Cell = field(init=False)
    admin: Session = field(init=False)
    member: Session = field(init=False)

    @property
    def pool(self) -> str:
        return self.dir.name

    @property
    def node_dir(self) -> Path:
        return self.dir / "cell/agents/node-1"

    @property
    def openrc(self) -> dict[str, str]:
        login = {"OS_USERNAME": PROJECT, "OS_PASSWORD": "Correct horse 1", "OS_PROJECT_NAME": PROJECT}
        return self.cell.read_openrc() | login

    def start(self) -> None:
        run("ceph", "osd", "pool", "create", self.pool)
        run("rbd", "pool", "init", self.pool)
        # Guests outlive the daemons.
        self.cleanup.callback(attempt, self.binary, "down", "--home", self.dir / "cell")
        self.cell = self.start_cell(driver="qemu")
        self.cell.mainstay("config", "set", "network.physnets", "physnet1:br-ex")
        self.cell.mainstay("config", "set", "volume.pools", self.pool)
        self.admin = Session(self.cell.read_openrc())
        self.create_offerings()
        self.create_member()
        wait_for("the node", lambda: [node["state"] for node in self.admin.get("compute/os-hypervisors")] == ["up"])

    def create_offerings(self) -> None:
        admin = self.admin
        external = {"router:external": True, "provider:network_type": "flat", "provider:physical_network": "physnet1"}
        public = admin.create("network/v2.0/networks", name="public", **external)
        admin.create("network/v2.0/subnets", network_id=public, cidr="203.0.113.0/24", ip_version=4, enable_dhcp=False)
        size = {"ram": 192, "vcpus": 1, "disk": 1}
        admin.create("compute/flavors", id="small", name="small", **size)
        admin.create("compute/flavors", id="tpm", name="tpm", **size, **{"OS-FLV-EXT-DATA:ephemeral": 1})
        admin.call("POST", "compute/flavors/tpm/os-extra_specs", {"extra_specs": {"hw:tpm_version": "2.0"}})
        for name, backend in {"local": "local", "ceph": self.pool, "encrypted": self.pool}.items():
            wanted = {"name": name, "extra_specs": {"volume_backend_name": backend}}
            created = admin.call("POST", "volumev3/types", {"volume_type": wanted})["volume_type"]["id"]
            if name == "encrypted":
                encryption = {"provider": "luks", "control_location": "front-end"}
                admin.call("POST", f"volumev3/types/{created}/encryption", {"encryption": encryption})

    def create_member(self) -> None:
        project = self.admin.create("identity/projects", name=PROJECT)
        user = self.admin.create("identity/users", name=PROJECT, password=self.openrc["OS_PASSWORD"])
        [role] = self.admin.get("identity/roles?name=member")
        self.admin.call("PUT", f"identity/projects/{project}/users/{user}/roles/{role['id']}")
        self.member = Session(self.openrc)

    def undo(self, *selection: str) -> str:
        return self.cell.mainstay("undo", "--project", PROJECT, *selection)

    def list_bin(self) -> set[str]:
        """The ids of the resources that the member can restore."""
        entries = self.cell.call("GET", "/recycle-bin/v1/entries", self.member.token).json()["entries"]
        return {entry["resource_id"] for entry in entries}

    def identify_disks(self) -> dict[str, str]:
        """The inode of each local disk and the id of each RBD image, both of which a copy would change."""
        files = [file for kind in ("guests", "retained", "volumes") for file in self.node_dir.glob(f"{kind}/*/*.qcow2")]
        disks = {f"{file.parent.name}/{file.name}": str(file.stat().st_ino) for file in files}
        images = json.loads(run("rbd", "ls", "--long", "--format", "json", self.pool))
        return disks | {image["image"]: image["id"] for image in images if image["image"].startswith("volume-")}

    def assert_healthy(self) -> None:
        def passes(check: str) -> bool:
            return attempt(self.binary, check, "--home", self.cell.home).returncode == 0

        try:
            wait_for("a healthy cell", lambda: passes("status") and passes("audit"))
        finally:
            self.cell.mainstay("status")
            self.cell.mainstay("audit")

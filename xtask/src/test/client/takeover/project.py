"""A project that Terraform builds in the source, as its member sees it."""

import json
import secrets
from pathlib import Path
from typing import Any

from cell_lab import Cell
from processes import attempt, run, wait_for
from session import Session
from source import HERE, Source
from terraform_cli import run_terraform


class Project:
    def __init__(self, source: Source, directory: Path) -> None:
        self.source = source
        self.dir = directory
        self.name = directory.name
        # The cell, while it has the project.
        self.cell: Cell | None = None

    @property
    def openrc(self) -> dict[str, str]:
        """The same for both clouds, except for the address and its CA."""
        address = {"OS_AUTH_URL": self.cell.auth_url, "OS_CACERT": str(self.cell.ca)} if self.cell else {}
        user = {"OS_USERNAME": self.name, "OS_PASSWORD": "Größe of the shop", "OS_USER_DOMAIN_NAME": "company"}
        project = {"OS_PROJECT_NAME": self.name, "OS_PROJECT_DOMAIN_NAME": "company"}
        return self.source.openrc | user | project | address

    def create(self, configuration: str, **variables: str) -> None:
        self.create_member()
        self.dir.mkdir()
        for name in ("common.tf", f"{configuration}.tf"):
            (self.dir / name).symlink_to(HERE / "terraform" / name)
        (self.dir / "terraform.tfvars.json").write_text(json.dumps(variables))
        (self.dir / "own.img").write_bytes(b"own image\n" * 102400)
        run("ssh-keygen", "-t", "ed25519", "-N", "", "-f", self.dir / "key")
        self.run_terraform("apply", "-auto-approve")
        # Neutron's DHCP agent would create it.
        port = {"network_id": self.read_state("network", "lan")["id"], "project_id": self.id, "device_id": "dhcp-old-1"}
        Session(self.source.openrc).create("network/v2.0/ports", device_owner="network:dhcp", **port)

    def create_member(self) -> None:
        admin = Session(self.source.openrc)
        [domain] = admin.get("identity/domains?name=company")
        [role] = admin.get("identity/roles?name=member")
        common = {"name": self.name, "domain_id": domain["id"]}
        project = admin.create("identity/projects", tags=["old"], **common)
        user = admin.create("identity/users", password=self.openrc["OS_PASSWORD"], email="a@example.com", **common)
        group = admin.create("identity/groups", **common)
        admin.call("PUT", f"identity/groups/{group}/users/{user}")
        admin.call("PUT", f"identity/projects/{project}/groups/{group}/roles/{role['id']}")
        admin.call("PUT", f"compute/os-quota-sets/{project}", {"quota_set": {"cores": 7}})
        admin.call("PUT", f"volumev3/os-quota-sets/{project}", {"quota_set": {"gigabytes": 777}})
        admin.call("PUT", f"network/v2.0/quotas/{project}", {"quota": {"port": 77}})

    def run_terraform(self, *words: str) -> str:
        return run_terraform(self.source.lab.tools, self.dir, self.openrc, *words)

    def assert_empty_plan(self) -> None:
        assert "No changes." in self.run_terraform("plan", "-detailed-exitcode")

    def read_state(self, kind: str, name: str) -> Any:
        """The attributes of a resource. `kind` is a word of its type, such as `port`."""
        resources = json.loads((self.dir / "terraform.tfstate").read_text())["resources"]
        [found] = [entry for entry in resources if entry["type"].split("_")[-2] == kind and entry["name"] == name]
        return found["instances"][0]["attributes"]

    @property
    def id(self) -> str:
        return str(self.read_state("network", "lan")["tenant_id"])

    @property
    def server(self) -> str:
        return str(self.read_state("instance", "web")["id"])

    @property
    def address(self) -> str:
        return str(self.read_state("floatingip", "web")["address"])

    def attempt_in_guest(self, script: str) -> str | None:
        """Uses the floating IP in the cell. The host key must remain that of the first boot."""
        if self.cell:
            target = [self.address]
        else:
            target = ["-p", (self.source.lab.dir / "nova" / self.server / "ssh-port").read_text(), "127.0.0.1"]
        options = ["BatchMode=yes", "ConnectTimeout=20", "HostKeyAlias=guest", "StrictHostKeyChecking=accept-new"]
        options += [
            f"UserKnownHostsFile={self.dir}/known_hosts",
            f"IdentityFile={self.dir}/key",
            "User=tiny",
        ]
        done = attempt("ssh", "-Fnone", *(f"-o{option}" for option in options), *target, "sudo sh -e", stdin=script)
        assert "IDENTIFICATION HAS CHANGED" not in done.stderr, "the guest took itself for a new instance"
        assert done.returncode in (0, 255), f"{script}: {done.stderr}"
        return done.stdout if done.returncode == 0 else None

    def run_in_guest(self, script: str) -> str:
        return wait_for("SSH", lambda: self.attempt_in_guest(f"{script}; echo"), 600).strip()

    def write_mark(self) -> str:
        """Writes to both disks without a sync, so that the root disk's mark needs a clean shutdown."""
        mark = secrets.token_hex(8)
        self.run_in_guest(f"echo {mark} | tee /var/mark > /dev/vdb")
        return mark

    def assert_mark(self, mark: str) -> None:
        found = self.run_in_guest("cat /var/mark; head -c 16 /dev/vdb").split()
        assert found == [mark, mark], f"the disks have {found}, and the last write was {mark}"

    def reboot(self) -> None:
        member = Session(self.openrc)
        for action, status in (("os-stop", "SHUTOFF"), ("os-start", "ACTIVE")):
            member.act(self.server, action)
            member.wait_for_server(self.server, status)

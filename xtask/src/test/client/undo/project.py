"""The project of `shop.tf`, and the files in its guests."""

import json
import secrets
from pathlib import Path

from lab import Lab
from processes import attempt, run, wait_for
from terraform_cli import run_terraform

# The disks of each guest beside its root disk: an ephemeral disk, and a local, a Ceph and an encrypted volume.
DATA_DISKS = {"web": "vdb vdc vdd vde", "db": ""}


class Project:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.dir = lab.dir / "terraform"
        self.state_file = self.dir / "terraform.tfstate"
        self.mark = secrets.token_hex(8)

    def create(self) -> None:
        self.dir.mkdir()
        (self.dir / "shop.tf").symlink_to(Path(__file__).with_name("shop.tf"))
        (self.dir / "tiny.qcow2").symlink_to(self.lab.tools.parent / "guest/tiny.qcow2")
        run("ssh-keygen", "-t", "ed25519", "-N", "", "-f", self.dir / "key")
        self.run_terraform("apply", "-auto-approve")

    def destroy(self) -> None:
        """Terraform is left with the earlier state."""
        state = self.state_file.read_bytes()
        self.run_terraform("destroy", "-auto-approve")
        self.state_file.write_bytes(state)

    def run_terraform(self, *words: str) -> str:
        return run_terraform(self.lab.tools, self.dir, self.lab.openrc, *words)

    def read_address(self, name: str) -> str:
        return str(json.loads(self.state_file.read_text())["outputs"]["addresses"]["value"][name])

    def run_in_guest(self, name: str, script: str) -> str:
        """The host key must remain that of the first login at this address."""
        options = ["BatchMode=yes", "ConnectTimeout=20", "StrictHostKeyChecking=accept-new", "User=tiny"]
        options += [f"UserKnownHostsFile={self.dir}/known_hosts", f"IdentityFile={self.dir}/key"]
        command = ["ssh", "-Fnone", *(f"-o{option}" for option in options), self.read_address(name), "sudo sh -e"]

        def log_in() -> str | None:
            done = attempt(*command, stdin=f"{script}\necho")
            assert "IDENTIFICATION HAS CHANGED" not in done.stderr, f"{name} has a new host key"
            assert done.returncode in (0, 255), f"{script}: {done.stderr}"
            return done.stdout if done.returncode == 0 else None

        return wait_for(f"SSH of {name}", log_in, 600).strip()

    def write_files(self) -> None:
        for name, disks in DATA_DISKS.items():
            write = f"mkfs -t ext4 /dev/$disk; mount /dev/$disk /mnt; echo $disk-{self.mark} > /mnt/file; umount /mnt"
            self.run_in_guest(name, f"for disk in {disks}; do {write}; done")
            self.run_in_guest(name, f"mkdir -p /var/www; echo {self.mark} > /var/www/index.html; sync")

    def assert_intact(self) -> None:
        assert "No changes." in self.run_terraform("plan", "-detailed-exitcode")
        for name, disks in DATA_DISKS.items():
            read = f"for disk in {disks}; do mount /dev/$disk /mnt; cat /mnt/file; umount /mnt; done"
            found = self.run_in_guest(name, f"cat /var/first-boots /var/www/index.html; {read}").split()
            assert found == ["once", self.mark, *(f"{disk}-{self.mark}" for disk in disks.split())], f"{name}: {found}"
        self.run_in_guest("web", "busybox httpd -p 8080 -h /var/www")
        url = f"http://{self.read_address('balancer')}/"
        wait_for("the load balancer", lambda: self.mark in attempt("curl", "--max-time", "5", url).stdout)

"""The manual's commands move a project with most kinds of resources to the cell, back, and to the cell for good."""

import json
import time
from collections.abc import Callable
from typing import Any

from cell_lab import read_blocks
from killer import answers_arp, count_guests
from lab import PAGE, Lab, list_images
from processes import run, wait_for
from project import Project
from proxy import PROXY_URL, Call, Reply, start_proxy
from session import Session, log_in
from source import AUTH_URL

GUEST_IDENTITY = "cat /sys/class/net/eth0/address /var/lib/tiny/instance-id /etc/hostname /var/first-boots"
LISTS = [
    *(f"compute/{kind}" for kind in ("servers", "os-server-groups")),
    *(f"network/v2.0/{kind}" for kind in ("routers", "floatingips", "security-groups", "security-group-rules")),
    *(f"volumev3/{kind}" for kind in ("volumes", "snapshots")),
]


class Walk:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.project = project = lab.create_project("shop")
        self.admin = Session(lab.source.openrc)
        self.volume = project.read_state("volume", "data")["id"]
        self.stopped = project.read_state("instance", "db")["id"]
        self.snapshot_mark = project.write_mark()
        project.run_in_guest("sync")
        # The provider has no resource for it.
        member = Session(project.openrc)
        self.snapshot = member.create("volumev3/snapshots", name="nightly", volume_id=self.volume, force=True)
        wait_for("the snapshot", lambda: member.get(f"volumev3/snapshots/{self.snapshot}")["status"] == "available")
        project.assert_empty_plan()
        self.original = self.describe()

    def describe(self) -> dict[str, object]:
        """The facts that no phase may change, apart from those in Terraform's plan."""
        project = self.project
        member = Session(project.openrc)
        facts: dict[str, object] = {path: sorted(entry["id"] for entry in member.get(path)) for path in LISTS}
        for port in member.get("network/v2.0/ports"):
            if port["device_owner"] != "network:dhcp":
                facts[port["id"]] = (port["mac_address"], port["fixed_ips"])
        for server in member.get("compute/servers/detail"):
            facts[server["id"]] = (server["status"], server["locked"], server["created"], server["user_id"])
        credential = project.read_state("credential", "deploy")
        proof = {f"OS_APPLICATION_CREDENTIAL_{name.upper()}": credential[name] for name in ("id", "secret")}
        return facts | {
            "login": (member.user_id, member.project_id),
            "application credential": Session(project.openrc | proof).project_id,
            "cores": member.get(f"compute/os-quota-sets/{project.id}")["cores"],
            "gigabytes": member.get(f"volumev3/os-quota-sets/{project.id}")["gigabytes"],
            "ports": member.get(f"network/v2.0/quotas/{project.id}")["port"],
            "guest": project.run_in_guest(GUEST_IDENTITY),
            # A copy would have another prefix.
            "objects": describe_image(self.volume)["block_name_prefix"],
        }

    def assert_unchanged(self) -> None:
        now = self.describe()
        both = {name: (self.original.get(name), now.get(name)) for name in self.original | now}
        changes = {name: values for name, values in both.items() if values[0] != values[1]}
        assert not changes, changes
        assert (count_guests(self.project.server), count_guests(self.stopped)) == (1, 0)
        assert answers_arp(self.project.address) == bool(self.project.cell)
        other = Project(self.lab.source, self.project.dir)
        other.cell = None if self.project.cell else self.lab.cell
        assert log_in(other.openrc).status == 401, "the project is enabled in both clouds"

    def run_section(self, heading: str, more: str = "") -> str:
        [script] = read_blocks(PAGE, heading)
        script = f"{script.strip().replace('shop', self.project.name)} {more}"
        output = self.lab.run_script(script, self.lab.variables)
        self.lab.log(output)
        return output

    def plan_without_cell(self) -> None:
        calls: list[Call] = []

        def record(call: Call) -> Reply:
            calls.append(call)
            return call.forward()

        start_proxy(self.lab, record)
        self.lab.write_clouds_file(PROXY_URL)
        assert self.project.name in self.run_section("Plan")
        self.lab.write_clouds_file(AUTH_URL)
        assert {call.service.name for call in calls} >= {"keystone", "nova", "neutron", "glance", "cinder"}
        assert not [call.path for call in calls if call.is_change]

    def measure_downtime(self, description: str, action: Callable[[], object]) -> None:
        """From the guest's shutdown until its next SSH login. The guest notes the first, by its own uptime."""
        project = self.project
        mark = project.write_mark()
        project.run_in_guest(
            "grep -q /var/uptime /lib/tiny/stop || sed -i '1a cat /proc/uptime > /var/uptime' /lib/tiny/stop"
        )
        uptime = float(project.run_in_guest("cat /proc/uptime").split()[0])
        booted = time.monotonic() - uptime
        action()
        stopped = booted + float(project.run_in_guest("cat /var/uptime").split()[0])
        print(f"downtime of {description}: {time.monotonic() - stopped:.1f} s")
        project.assert_mark(mark)

    def switch(self, heading: str) -> None:
        def run_phase() -> None:
            self.run_section(heading)
            self.project.cell = self.lab.cell if heading == "Cut over" else None

        self.measure_downtime(f"`{heading}`", run_phase)
        self.project.assert_empty_plan()
        self.assert_unchanged()
        self.lab.assert_healthy()

    def check_way_back_is_protected(self) -> None:
        member = Session(self.project.openrc)
        spare = self.project.read_state("volume", "clone")["id"]
        attachment = f"compute/servers/{self.project.server}/os-volume_attachments/{self.volume}"
        for path in (f"compute/servers/{self.stopped}", f"volumev3/volumes/{spare}", attachment):
            refusal = member.attempt("DELETE", path)
            assert refusal.status in (400, 409) and "commit" in refusal.text, f"{path}: {refusal}"

    def interfere_in_source(self) -> None:
        """The source's operator starts the old server, and then deletes both servers and a volume."""
        server = self.project.server
        mark = self.project.write_mark()
        assert self.admin.get(f"compute/servers/{server}")["locked"]
        self.admin.act(server, "os-start")
        self.admin.wait_for_server(server, "SHUTOFF")
        assert count_guests(server) == 1
        for old in (server, self.stopped):
            self.admin.delete(f"compute/servers/{old}")
        self.admin.delete(f"volumev3/volumes/{self.volume}?cascade=true")
        refusal = self.lab.attempt_phase("rollback", self.project.name, "--yes")
        assert refusal.returncode != 0 and server in refusal.stdout + refusal.stderr, refusal
        self.project.assert_mark(mark)
        self.assert_unchanged()

    def use_committed_project(self) -> None:
        project = self.project
        member = Session(project.openrc)
        restored = member.create("volumev3/volumes", snapshot_id=self.snapshot, size=100)
        path = f"volumev3/volumes/{restored}"
        wait_for("the snapshot's volume", lambda: member.get(path)["status"] == "available")
        attachments = f"compute/servers/{project.server}/os-volume_attachments"
        member.call("POST", attachments, {"volumeAttachment": {"volumeId": restored}})
        wait_for("the attachment", lambda: member.get(path)["status"] == "in-use")
        assert wait_for("the disk", lambda: project.run_in_guest("head -c 16 /dev/vdc || true")) == self.snapshot_mark
        member.delete(f"{attachments}/{restored}")
        member.delete(path)
        member.delete(f"volumev3/snapshots/{self.snapshot}")

        member.act(self.stopped, "os-start")
        member.wait_for_server(self.stopped, "ACTIVE")
        action = f"compute/servers/{self.stopped}/action"
        wait_for("a boot", lambda: "db login:" in member.attempt("POST", action, {"os-getConsoleOutput": {}}).text, 300)

        volumes = [volume["id"] for volume in member.get("volumev3/volumes")]
        project.run_terraform("destroy", "-auto-approve")
        assert any("mainstay-" in name for name in list_images(self.volume)), "the recycle bin retains adopted disks"
        self.lab.assert_healthy()
        self.lab.cell.mainstay("bin", "purge", "--project", member.project_id, "--yes")
        # The commit leaves an empty image for Cinder to delete, whose volume the operator had deleted already.
        placeholder = f"volumes/volume-{self.volume}"
        wait_for("erased images", lambda: [name for volume in volumes for name in list_images(volume)] == [placeholder])
        assert describe_image(self.volume)["size"] == 0
        self.lab.assert_healthy()


def describe_image(volume: str) -> Any:
    [image] = list_images(volume)
    return json.loads(run("rbd", "info", "--format=json", image))


def check(lab: Lab) -> None:
    walk = Walk(lab)
    walk.plan_without_cell()
    lab.start_destination()
    walk.run_section("Prepare")
    walk.assert_unchanged()
    walk.switch("Cut over")
    walk.check_way_back_is_protected()
    walk.switch("Roll back")
    walk.switch("Cut over")
    walk.interfere_in_source()
    walk.run_section("Commit", "--yes")
    assert "commit" in walk.run_section("Resume")
    lab.assert_committed(walk.project.id)
    walk.measure_downtime("a stop and a start in the cell", walk.project.reboot)
    walk.project.assert_empty_plan()
    walk.use_committed_project()

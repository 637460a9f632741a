"""One undo reverses `terraform destroy`, and a purge erases the project's disks."""

import json
import os
import signal
import time

from lab import PROJECT, Lab
from processes import wait_for
from project import Project


def kill_agent(lab: Lab) -> None:
    def read_pid() -> int:
        return int(json.loads((lab.cell.home / "run/agent-node-1.json").read_text())["pid"])

    killed = read_pid()
    os.kill(killed, signal.SIGKILL)
    wait_for("the next agent", lambda: read_pid() != killed)


def check(lab: Lab) -> None:
    lab.start()
    project = Project(lab)
    project.create()
    project.write_files()
    project.assert_intact()
    disks = lab.identify_disks()
    assert len(disks) == 7, disks

    since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    project.destroy()
    for path in ("compute/servers", "volumev3/volumes", "network/v2.0/floatingips", "network/v2.0/routers"):
        assert not lab.member.get(path), path
    assert not lab.member.call("GET", "compute/os-keypairs")["keypairs"]
    kill_agent(lab)
    lab.assert_healthy()

    plan = lab.undo("--since", since, "--plan")
    assert project.read_address("web") in plan, plan
    assert not lab.member.get("compute/servers"), "a plan changes nothing"
    started = time.monotonic()
    lab.undo("--since", since, "--yes")
    print(f"the undo took {time.monotonic() - started:.1f} s")
    project.assert_intact()
    assert lab.identify_disks() == disks, "no disk is copied"
    lab.assert_healthy()

    project.destroy()
    lab.cell.mainstay("bin", "purge", "--project", PROJECT, "--yes")
    # The bin is first, because `rbd ls --long` fails while an image is being removed.
    wait_for("the erasure of all disks", lambda: not lab.list_bin() and not lab.identify_disks())
    lab.assert_healthy()

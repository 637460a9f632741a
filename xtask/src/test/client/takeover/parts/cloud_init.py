"""Debian's cloud-init does not see a new instance."""

from lab import Lab
from processes import run
from session import Session

IDENTITY = """until [ -e /run/cloud-init/result.json ]; do sleep 2; done
cat /etc/machine-id /etc/hostname /var/lib/cloud/instance/sem/config_ssh; ls /var/lib/cloud/instances"""


def check(lab: Lab) -> None:
    project = lab.create_project("small", guest="fake")
    project.guest_user = "debian"
    # As an image of the source, Debian would be copied by each later part.
    image = lab.tools.parent / "guest/debian.qcow2"
    run("qemu-img", "convert", "-n", "-O", "raw", image, f"rbd:vms/{project.server}_disk")
    member = Session(project.openrc)
    member.call("POST", f"compute/servers/{project.server}/metadata", {"metadata": {"guest": "real"}})
    project.reboot()
    lab.start_destination()
    lab.run_phase("prepare")
    before = project.run_in_guest(IDENTITY)
    assert project.server in before, before
    mark = project.write_mark()
    lab.cut_over(project)
    project.assert_mark(mark)
    after = project.run_in_guest(IDENTITY)
    assert after == before, f"{before}\nbecame\n{after}"
    lab.run_phase("commit", project.name, "--yes")
    lab.assert_committed(project)

"""A create succeeds although deleted servers fill the node's disk."""

import os
import shutil

from lab import Lab
from processes import run

MIB = 1 << 20


def create_server(lab: Lab, image: str) -> str:
    server = lab.member.create("compute/servers", name="web", flavorRef="small", imageRef=image, networks="none")
    lab.member.wait_for_server(server, "ACTIVE")
    return server


def check(lab: Lab) -> None:
    home = lab.dir / "cell"
    run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=20g,mode=700", "home", home)
    lab.start()
    (lab.dir / "large.raw").write_bytes(os.urandom(MIB) * 400)
    large = lab.openstack_json(lab.openrc, "image", "create", "--file", "large.raw", "large")["id"]
    [tiny] = lab.member.get("image/v2/images?name=tiny")
    older, newer = (create_server(lab, tiny["id"]) for _ in range(2))
    # With these sizes the node's capacity suffices for three claims, so only its free space can cause a release.
    for server, size in {older: "2200M", newer: "450M"}.items():
        lab.member.delete(f"compute/servers/{server}")
        run("fallocate", "--keep-size", "--length", size, lab.node_dir / "retained" / server / "disk.qcow2")
    # More than the node reserves, but too little for the image.
    run("mount", "-o", f"remount,size={shutil.disk_usage(home).used + 600 * MIB}", home)
    assert {older, newer} <= lab.list_bin()

    create_server(lab, large)
    assert {older, newer} & lab.list_bin() == {older}
    assert not (lab.node_dir / "retained" / newer).exists()

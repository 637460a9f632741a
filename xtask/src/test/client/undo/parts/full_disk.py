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
    # The node's capacity has space for all claims, so only its free space can cause a release.
    run("mount", "-t", "tmpfs", "-o", "size=20g", "home", lab.dir)
    lab.start()
    (lab.dir / "large.raw").write_bytes(os.urandom(MIB) * 400)
    large = lab.openstack_json(lab.openrc, "image", "create", "--file", "large.raw", "large")["id"]
    [tiny] = lab.member.get("image/v2/images?name=tiny")
    older, newer = (create_server(lab, tiny["id"]) for _ in range(2))
    for server in (older, newer):
        lab.member.delete(f"compute/servers/{server}")
    run("qemu-io", "-c", "write 500M 450M", lab.node_dir / "retained" / newer / "disk.qcow2")
    # More than the node reserves, but too little for the image.
    run("mount", "-o", f"remount,size={shutil.disk_usage(lab.dir).used + 600 * MIB}", lab.dir)
    assert {older, newer} <= lab.list_bin()

    create_server(lab, large)
    assert {older, newer} & lab.list_bin() == {older}
    assert not (lab.node_dir / "retained" / newer).exists()

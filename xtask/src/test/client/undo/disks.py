"""Volumes with data, for the parts that run out of space."""

import os

from lab import Lab
from processes import wait_for

MIB = 1 << 20


def upload_image(lab: Lab, mib: int) -> str:
    (lab.dir / "random.raw").write_bytes(os.urandom(mib * MIB))
    return str(lab.openstack_json(lab.openrc, "image", "create", "--file", "random.raw", "random")["id"])


def create_stopped_server(lab: Lab) -> str:
    [tiny] = lab.member.get("image/v2/images?name=tiny")
    server = lab.member.create("compute/servers", name="web", flavorRef="small", imageRef=tiny["id"], networks="none")
    lab.member.wait_for_server(server, "ACTIVE")
    lab.member.act(server, "os-stop")
    lab.member.wait_for_server(server, "SHUTOFF")
    return server


def wait_for_status(lab: Lab, path: str, status: str) -> None:
    def has_status() -> bool:
        failures = lab.member.get("volumev3/messages")
        assert not failures, failures
        return bool(lab.member.get(f"volumev3/{path}")["status"] == status)

    wait_for(f"{path} to be {status}", has_status, 300)


def attach_new_volume(lab: Lab, server: str, **attributes: str) -> str:
    """Only its first attachment writes a volume to its backend."""
    volume = lab.member.create("volumev3/volumes", size=1, **attributes)
    wait_for_status(lab, f"volumes/{volume}", "available")
    attachment = {"volumeAttachment": {"volumeId": volume}}
    lab.member.call("POST", f"compute/servers/{server}/os-volume_attachments", attachment)
    wait_for_status(lab, f"volumes/{volume}", "in-use")
    return volume


def detach(lab: Lab, server: str, volume: str) -> None:
    lab.member.delete(f"compute/servers/{server}/os-volume_attachments/{volume}")
    wait_for_status(lab, f"volumes/{volume}", "available")

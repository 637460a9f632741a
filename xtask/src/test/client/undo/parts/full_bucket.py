"""Images and backups are stored although deleted ones fill the quota of their bucket."""

import json
from unittest.mock import patch

import ceph
from cell_lab import CellLab
from disks import MIB, attach_new_volume, create_stopped_server, upload_image, wait_for_status
from lab import Lab
from processes import ENVIRONMENT, run, wait_for

BUCKET = "http://127.0.0.1/images"


def create_bucket(lab: Lab) -> None:
    # The gateway reads its key from the directory of the cluster.
    ceph.start_gateway(CellLab(lab.binary, lab.tools, lab.dir.parent, lab.certificates, lab.cleanup))
    run("radosgw-admin", "user", "create", "--uid=cell", "--display-name=cell", "--access-key=key", "--secret=secret")
    signature = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-ukey:secret", "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"]
    run("curl", "--fail-with-body", "-XPUT", *signature, BUCKET)
    lab.cleanup.enter_context(patch.dict(ENVIRONMENT, AWS_ACCESS_KEY_ID="key", AWS_SECRET_ACCESS_KEY="secret"))


def list_sizes() -> list[int]:
    """The sizes of the complete objects."""
    objects = json.loads(run("radosgw-admin", "bucket", "list", "--bucket=images"))
    return [found["meta"]["size"] for found in objects if not found["name"].startswith("_multipart_")]


def store_image(lab: Lab, mib: int) -> str:
    image = upload_image(lab, mib)
    wait_for("the image's object", lambda: mib * MIB in list_sizes())
    return image


def check(lab: Lab) -> None:
    create_bucket(lab)
    lab.start()
    lab.cell.mainstay("config", "set", "image.bucket", BUCKET)
    server = create_stopped_server(lab)
    deleted = [store_image(lab, mib) for mib in (13, 14, 15)]
    images = lab.admin.get("image/v2/images")
    wait_for("the objects of all images", lambda: len(list_sizes()) == len(images))
    for image in deleted:
        lab.member.delete(f"image/v2/images/{image}")
    scope = ["--quota-scope=bucket", "--bucket=images"]
    run("radosgw-admin", "quota", "set", *scope, f"--max-size={sum(list_sizes()) + MIB}")
    run("radosgw-admin", "quota", "enable", *scope)

    image = store_image(lab, 12)
    assert set(deleted) & lab.list_bin() == set(deleted[:2])

    volume = attach_new_volume(lab, server, volume_type="local", imageRef=image)
    backup = lab.member.create("volumev3/backups", volume_id=volume, force=True)
    wait_for_status(lab, f"backups/{backup}", "available")
    assert set(deleted) & lab.list_bin() == set(deleted[:1])
    lab.assert_healthy()

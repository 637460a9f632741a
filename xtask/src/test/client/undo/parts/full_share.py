"""A volume is written to an NFS pool that is far from full, but has too little space without the recycle bin's."""

from disks import attach_new_volume, create_stopped_server, detach, upload_image
from lab import Lab
from processes import run, wait_for


def check(lab: Lab) -> None:
    share = lab.dir / "share"
    run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=100m", "share", share)
    # A node initializes only a real NFS share, but uses any mounted file system with a marker.
    (share / "volumes").mkdir()
    (share / "mainstay-pool").write_text("share 1-a")
    lab.start()
    lab.cell.mainstay("config", "set", "volume.nfs_pools", f"share:{share}")
    wanted = {"name": "nfs", "extra_specs": {"storage_protocol": "nfs"}}
    lab.admin.call("POST", "volumev3/types", {"volume_type": wanted})
    server = create_stopped_server(lab)
    wait_for("the node's report", lambda: "nfs:share" in (lab.node_dir / "pools.json").read_text())
    older, newer = (attach_new_volume(lab, server, volume_type="nfs") for _ in range(2))
    for volume in (older, newer):
        detach(lab, server, volume)
        lab.member.delete(f"volumev3/volumes/{volume}")
        [disk] = share.glob(f"volumes/{volume}/**/*.qcow2")
        run("fallocate", "--keep-size", "--length", "35M", disk)

    attach_new_volume(lab, server, volume_type="nfs", imageRef=upload_image(lab, 40))
    lab.assert_healthy()
    assert {older, newer} & lab.list_bin() == {older}

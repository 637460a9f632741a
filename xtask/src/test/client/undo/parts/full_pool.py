"""Creates and deletions succeed although deleted volumes fill a Ceph pool, which then blocks all writes."""

from disks import MIB, attach_new_volume, create_stopped_server, detach, upload_image, wait_for_status
from lab import Lab
from processes import attempt, run, wait_for


def create_volume(lab: Lab, server: str, mib: int) -> str:
    volume = attach_new_volume(lab, server, volume_type="ceph")
    detach(lab, server, volume)
    run("rbd", "bench", "--io-type=write", "--io-size=1M", f"--io-total={mib}M", f"{lab.pool}/volume-{volume}")
    return volume


def fill_pool(lab: Lab, quota_mib: int) -> None:
    run("ceph", "osd", "pool", "set-quota", lab.pool, "max_bytes", str(quota_mib * MIB))
    wait_for("Ceph to block writes", lambda: "full_quota" in run("ceph", "osd", "pool", "ls", "detail"))


def check(lab: Lab) -> None:
    lab.start()
    image = upload_image(lab, 8)
    server = create_stopped_server(lab)
    first, older, newer = (create_volume(lab, server, 48) for _ in range(3))

    # The cell knows that the pool is full, and no image was ever removed from it.
    fill_pool(lab, 140)
    wait_for("the report", lambda: "is full" in attempt(lab.binary, "status", "--home", lab.cell.home).stdout)
    refusal = lab.member.attempt("POST", "volumev3/volumes", {"volume": {"size": 1, "volume_type": "ceph"}})
    assert "is full" in refusal.text, f"an empty bin frees nothing: {refusal.text}"
    lab.member.delete(f"volumev3/volumes/{first}")
    volume = attach_new_volume(lab, server, volume_type="ceph", imageRef=image)
    assert f"volume-{first}" not in lab.identify_disks()

    # The pool becomes full between two measurements.
    for deleted in (older, newer):
        lab.member.delete(f"volumev3/volumes/{deleted}")
    fill_pool(lab, 100)
    snapshot = lab.member.create("volumev3/snapshots", volume_id=volume, force=True)
    wait_for_status(lab, f"snapshots/{snapshot}", "available")
    assert f"volume-{newer}" not in lab.identify_disks()
    lab.assert_healthy()
    assert {first, older, newer} & lab.list_bin() == {older}

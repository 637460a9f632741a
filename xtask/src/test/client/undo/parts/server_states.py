"""Real guests boot again, whatever their state at the deletion and the location of their root disk."""

from lab import Lab
from processes import wait_for

READY = "tiny: ready"


def count_boots(lab: Lab, server: str) -> int:
    console = lab.member.call("POST", f"compute/servers/{server}/action", {"os-getConsoleOutput": {}})
    return str(console["output"]).count(READY)


def delete_and_restore(lab: Lab, server: str) -> None:
    """The console log is retained too, so it shows one more boot."""
    boots = (lab.node_dir / "guests" / server / "console.log").read_text(errors="replace").count(READY)
    lab.member.delete(f"compute/servers/{server}")
    lab.undo("--resource", server, "--yes")
    if lab.member.get(f"compute/servers/{server}")["status"] == "SHUTOFF":
        lab.member.act(server, "os-start")
    lab.member.wait_for_server(server, "ACTIVE")
    wait_for("the guest's boot", lambda: count_boots(lab, server) > boots, 300)


def boot(lab: Lab, flavor: str) -> str:
    [image] = lab.member.get("image/v2/images?name=tiny")
    [network] = lab.member.get("network/v2.0/networks?name=private")
    networks = [{"uuid": network["id"]}]
    server = lab.member.create(
        "compute/servers", name=flavor, flavorRef=flavor, imageRef=image["id"], networks=networks
    )
    lab.member.wait_for_server(server, "ACTIVE")
    wait_for("the guest's boot", lambda: count_boots(lab, server), 300)
    return server


def check(lab: Lab) -> None:
    lab.start()
    lab.admin.create("compute/flavors", id="large", name="large", ram=192, vcpus=1, disk=2)
    server = boot(lab, "small")
    disks = lab.identify_disks()
    changes = [
        ("suspend", None, "SUSPENDED"),
        ("rescue", {}, "RESCUE"),
        ("resize", {"flavorRef": "large"}, "VERIFY_RESIZE"),
    ]
    for action, options, status in changes:
        lab.member.act(server, action, options)
        lab.member.wait_for_server(server, status)
        delete_and_restore(lab, server)
        assert lab.identify_disks() == disks, status

    lab.cell.mainstay("config", "set", "server.root_disk_pool", lab.pool)
    server = boot(lab, "tpm")
    disks = lab.identify_disks()
    assert f"{server}/disk.qcow2" not in disks
    delete_and_restore(lab, server)
    assert lab.identify_disks() == disks
    lab.assert_healthy()

"""A week's work on one server: snapshots, clones, disks, CDs, backups, and an installation."""

from pathlib import Path

from selenium.webdriver import Keys

from chromium import until
from cloud import Api, Cloud
from look import TWO_SCREENS, look
from person import Person

ISO_MAGIC_OFFSET = 0x8000


def write_iso(directory: Path, name: str) -> str:
    """It has only the signature, since fake nodes boot nothing."""
    file = directory / f"{name}.iso"
    file.write_bytes((bytes(ISO_MAGIC_OFFSET) + b"\1CD001\1").ljust(1 << 16, b"\0"))
    return str(file)


def list_actions(api: Api, server: str) -> list[str]:
    return [it["action"] for it in api("GET", f"/compute/v2.1/servers/{server}/os-instance-actions")["instanceActions"]]


def open_server(cloud: Cloud, me: Person, user: str) -> tuple[Api, str]:
    api = cloud.tenant(user, f"{user}-project")
    api.reaches(server := api.server("wiki"), "ACTIVE")
    me.logs_in(user)
    me.open(f"/servers/{server}")
    return api, server


def snapshots(cloud: Cloud, me: Person) -> None:
    api, server = open_server(cloud, me, "sana")
    # Each of these two tasks takes three clicks.
    me.presses("More")
    look(me, "server-actions", TWO_SCREENS)
    me.presses("Take snapshot")
    me.submits({"Name": "before"})
    me.sees_row("before", "Active")
    look(me, "server-snapshots", TWO_SCREENS)
    api.reaches(server, "ACTIVE")
    me.open(f"/servers/{server}")
    me.opens_tab("Snapshots")
    me.presses("Revert", row="before")
    look(me, "server-revert", TWO_SCREENS)
    me.submits()
    until("the revert", lambda: "rebuild" in list_actions(api, server))
    api.reaches(server, "ACTIVE")

    me.does("Clone", {"Name": "older"}, row="before")
    me.sees("older")
    me.is_in_state("Active")
    me.open(f"/servers/{server}/snapshots")
    me.does("Clone")
    me.sees("wiki-clone")
    me.is_in_state("Active")
    me.open(f"/servers/{server}/snapshots")
    me.sees_column("Name", ["before"])
    me.does("Delete", row="before")
    me.sees("There are no snapshots yet")

    me.does("Stop")
    me.is_in_state("Stopped")
    me.presses("More")
    me.finds("Pause", ".refused").send_keys(Keys.ENTER)
    me.sees("Pause: The server is stopped, and must be active.")


def disks(cloud: Cloud, me: Person) -> None:
    api, server = open_server(cloud, me, "dirk")
    fast = {"name": "fast", "extra_specs": {"volume_backend_name": "local"}}
    cloud.admin("POST", "/volume/v3/types", {"volume_type": fast})
    me.goes("Images")
    for name in ("tools", "games"):
        me.does("Upload image", {"Name": name, "File": write_iso(me.pictures, name)})
    me.open(f"/servers/{server}/volumes")
    me.does("Add disk", {"Size in GiB": "2"})
    me.sees_row("wiki-disk-1", "In use", "2 GiB")
    me.does("Extend", {"New size in GiB": "3"}, row="wiki-disk-1")
    me.sees_row("wiki-disk-1", "In use", "3 GiB")
    me.does("Move", {"New type": "fast"}, row="wiki-disk-1")
    me.sees_row("wiki-disk-1", "In use", "fast")
    for name in ("tools", "games"):
        me.does("Change CD", {"ISO image": name})
        me.sees_column("Name", [name, "wiki-disk-1"])
    look(me, "server-disks", TWO_SCREENS)
    me.picks("Eject", row="games")
    me.sees_column("Name", ["wiki-disk-1"])
    until("the deletion of the CDs", lambda: len(api("GET", "/volume/v3/volumes")["volumes"]) == 1)


def protection(cloud: Cloud, me: Person) -> None:
    api, server = open_server(cloud, me, "petra")
    me.sees("does not survive the loss of its host", "It has no backup. None is scheduled.")
    me.does("Add disk", {"Size in GiB": "1"})
    me.goes("Servers")
    me.sees_row("wiki", "Needs its host", "No backup")
    me.does("Schedule backups", row="wiki")
    me.does("Back up now", row="wiki")
    me.sees_row("wiki", "Backup", "ago")
    me.sees_no("Back up now")
    me.presses("wiki")
    me.sees("Its last backup was taken", "Backups are scheduled.")
    for count, disk in enumerate(("Root disk", "/dev/vdb"), 2):
        api.reaches(server, "ACTIVE")
        me.does("Fetch files", {"Disk": disk})
        me.sees_column("Status", ["In use"] * count)


def installation(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("ines", "setup")
    me.logs_in("ines")
    me.presses("Install from an ISO")
    (text := me.pictures / "notes.iso").write_text("no image")
    me.fills({"ISO file": str(text), "Operating system": "Windows", "Driver CD": "Upload a file", "Name": "office"})
    me.fills({"Driver file": write_iso(me.pictures, "virtio-win"), "Network": "private", "Disk size": "2"})
    look(me, "install-windows", TWO_SCREENS)
    me.presses("Start the installer")
    me.sees_error("No flavor has 2 vCPUs and 4 GiB")
    me.fills({"Flavor": "m1.large"})
    me.presses("Start the installer")
    me.sees_error("notes.iso is not an ISO image")
    me.fills({"ISO file": write_iso(me.pictures, "windows-11")})
    me.presses("Start the installer")
    me.is_in_state("Active")
    me.sees("VNC console")
    [iso] = api("GET", "/image/v2/images?name=windows-11")["images"]
    assert (iso["hw_firmware_type"], iso["os_secure_boot"], iso["hw_tpm_version"]) == ("uefi", "required", "2.0")
    me.opens_tab("Overview")
    me.sees("Open the screen")
    me.sees_no("ssh ")
    me.opens_tab("Disks")
    me.sees_column("Device", ["/dev/sr0", "/dev/sr1", "/dev/vda"])


PARTS = {"server-snapshots": snapshots, "server-volumes": disks, "protection": protection, "installation": installation}

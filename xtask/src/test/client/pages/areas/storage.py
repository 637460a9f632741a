"""Volumes, snapshots, backups and their schedules, and images."""

from calendar import SATURDAY
from datetime import datetime

from chromium import until
from cloud import KEY, Api, Cloud, Json
from look import TWO_SCREENS, look
from person import Person
from sample import Sample

PAGES = (
    "/volumes",
    "/volumes/{volume}",
    "/snapshots",
    "/snapshots/{snapshot}",
    "/backups",
    "/backups/{backup}",
    "/backups/servers",
    "/backups/schedules",
    "/servers/{server}/backups",
    "/images",
    "/images/{image}",
)
V3 = "/volume/v3"
POLICY = "mainstay:backup"
NETWORK = "/network/v2.0"
# Until the page is reloaded, overrides attributes of the resources with this name in all JSON responses. Null removes one.
OVERRIDE = """
    const [name, attributes] = arguments;
    const parse = JSON.parse;
    const changed = (it) => Object.entries({...it, ...attributes}).filter(([key]) => attributes[key] !== null);
    JSON.parse = (text) => parse(text, (_, it) => (it?.name === name ? Object.fromEntries(changed(it)) : it));"""


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    name, volume, server = sample["name"], sample["volume"], sample["server"]
    for kind in ("snapshot", "backup"):
        sample[kind] = api.create(f"{V3}/{kind}s", name=name, description=name, volume_id=volume, force=True)
        api.has_status(f"{V3}/{kind}s/{sample[kind]}", "available")
    status = api.shown(server)["status"]
    api.reaches(server, status)
    api.act(server, {"createBackup": {"name": name, "backup_type": name, "rotation": 1}})
    until("the server's backup", lambda: server_backups(api, server, status="active"), 60)
    api.reaches(server, status)
    for path in (f"{V3}/volumes/{volume}", f"/compute/v2.1/servers/{server}"):
        api("POST", f"{path}/metadata", {"metadata": {POLICY: "weekly on saturday at 22:00, keep 4"}})


def fill(cloud: Cloud, api: Api, count: int) -> None:
    unlimited = dict.fromkeys(("volumes", "gigabytes", "snapshots", "backups", "backup_gigabytes"), -1)
    cloud.admin("PUT", f"{V3}/os-quota-sets/{api.project}", {"quota_set": unlimited})
    for number in range(count // 10):
        volume = api.create(f"{V3}/volumes", name=f"disk-{number:06}", size=1 + number % 50)
        if number % 10 == 0:
            for kind in ("snapshots", "backups"):
                api.create(f"{V3}/{kind}", name=f"copy-{number:06}", volume_id=volume)


def named(api: Api, collection: str) -> dict[str, Json]:
    return {it["name"]: it for it in api("GET", f"{V3}/{collection}/detail")[collection]}


def server_backups(api: Api, server: str, status: str) -> list[Json]:
    return list(api("GET", f"/image/v2/images?image_type=backup&instance_uuid={server}&status={status}")["images"])


def volumes(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("val", "archive")
    server = api.server("files")
    api.reaches(server, "ACTIVE")
    me.logs_in("val")
    me.goes("Volumes")
    me.does("New volume", {"Name": " data ", "Size in GiB": "1"})
    me.sees_row("data", "Available")
    me.does("Attach", {"Server": "files"}, row="data")
    me.sees_row("data", "In use", "files")
    me.does("Extend", {"New size in GiB": "2"}, row="data")
    me.sees_row("data", "In use", "2 GiB")
    data = named(api, "volumes")["data"]
    assert (data["size"], data["attachments"][0]["server_id"]) == (2, server)

    me.presses("data")
    me.sees("/dev/vdb")
    me.does("New snapshot", {"Name": "before"})
    me.sees_row("before", "Available")
    me.opens("Revert volume", row="before")
    me.sends()
    me.sees_error("Volume data is attached", "Show volume")
    me.presses("Cancel")
    me.does("Detach")
    me.is_in_state("Available")
    me.does("Revert volume", row="before")
    me.is_in_state("Available")

    me.goes("Snapshots")
    me.does("New volume", {"Name": "copy"}, row="before")
    me.is_in_state("Available")
    me.goes("Volumes")
    me.opens("New volume")
    me.fills({"Name": "root", "Source": "Image", "Copy of": "tiny", "Size in GiB": "3"})
    look(me, "new-volume", TWO_SCREENS)
    me.submits()
    me.does("New volume", {"Name": "second", "Source": "Snapshot", "Copy of": "before"})
    for name in ("root", "second"):
        me.sees_row(name, "Available")
    created, snapshot = named(api, "volumes"), named(api, "snapshots")["before"]["id"]
    assert [(created[it]["snapshot_id"], created[it]["size"]) for it in ("copy", "second")] == [(snapshot, 2)] * 2
    assert created["root"]["volume_image_metadata"]["image_id"] == cloud.image

    me.selects_all()
    me.presses_for_selection("Delete")
    me.sends()
    me.sees_error("1 of 4 failed", "data")
    assert list(named(api, "snapshots")) == ["before"]
    me.submits({"Also delete its snapshots": True})
    me.sees("There are no volumes yet")
    assert not named(api, "snapshots")


def backups(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("berit", "ledgers")
    volume = api.create(f"{V3}/volumes", name="books", size=2)
    for name, size in (("small", 1), ("spare", 2)):
        api.create(f"{V3}/volumes", name=name, size=size)
    server = api.server("clerk")
    api.reaches(server, "ACTIVE")
    api("POST", f"/compute/v2.1/servers/{server}/os-volume_attachments", {"volumeAttachment": {"volumeId": volume}})
    api.has_status(f"{V3}/volumes/{volume}", "in-use")
    me.logs_in("berit")
    me.goes("Backups")
    for name, is_incremental, shown in (("monday", False, "Full"), ("tuesday", True, "Incremental")):
        me.does("New backup", {"Volume": "books", "Name": name, "Incremental": is_incremental})
        me.sees_row(name, "Available", "books", shown)
        assert named(api, "backups")[name]["is_incremental"] == is_incremental

    me.does("Restore to new volume", {"Name": "restored"}, row="monday")
    me.is_in_state("Available")
    assert named(api, "volumes")["restored"]["size"] == 2
    me.goes("Backups")
    me.opens("Restore to existing volume", row="tuesday")
    # Its own volume is attached, and no other is overwritten by default.
    until("the volumes", lambda: me.value("Volume") == "Choose a volume")
    assert me.rejection("Volume")
    assert "small" not in me.field("Volume").text
    me.submits({"Volume": "spare"})
    until("the volume's page", lambda: me.driver.current_url.endswith(named(api, "volumes")["spare"]["id"]))
    me.is_in_state("Available")
    me.goes("Backups")
    me.does("Delete", row="monday")
    me.sees_column("Name", ["tuesday"])
    assert list(named(api, "backups")) == ["tuesday"]

    me.script(OVERRIDE, "tuesday", {"verified_at": "2020-01-01T00:00:00.000000"})
    me.presses("tuesday")
    me.sees("Last verified", "days ago", "Restore to new volume")
    me.open("/backups")
    me.script(OVERRIDE, "tuesday", {"fail_reason": "its stored content is missing or damaged"})
    me.presses("tuesday")
    is_damaged(me)


def is_damaged(me: Person) -> None:
    me.is_in_state("Damaged")
    me.sees_error("cannot be restored")
    for label in ("Restore", "Roll back", "More"):
        me.sees_no(label, ".heading")


def settings_of(api: Api, server: str) -> dict[str, Json]:
    shown = api.shown(server)
    ports = api("GET", f"{NETWORK}/ports?device_id={server}")["ports"]
    return {
        "project": shown["tenant_id"],
        "flavor": shown["flavor"]["original_name"],
        "key": shown["key_name"],
        "metadata": shown["metadata"],
        "nics": sorted((it["network_id"], sorted(it["security_groups"])) for it in ports),
        "volumes": len(shown["os-extended-volumes:volumes_attached"]),
    }


def network_resources(cloud: Cloud) -> set[str]:
    """The ids in all projects, except for default security groups, which appear on first use."""
    kinds = ("networks", "routers", "security-groups", "floatingips")
    lists = [cloud.admin("GET", f"{NETWORK}/{kind}")[kind.replace("-", "_")] for kind in kinds]
    return {it["id"] for rows in lists for it in rows if it.get("name") != "default"}


def active_server(api: Api, name: str) -> str:
    server = str(until(name, lambda: api("GET", f"/compute/v2.1/servers?name={name}")["servers"])[0]["id"])
    api.reaches(server, "ACTIVE")
    return server


def private_server(api: Api, name: str) -> str:
    """It has a volume, and settings that the creation form would not choose."""
    group = api.create(f"{NETWORK}/security-groups", name="internal")
    api("POST", "/compute/v2.1/os-keypairs", {"keypair": {"name": "laptop", "public_key": KEY}})
    flavors = {it["name"]: it["id"] for it in api("GET", "/compute/v2.1/flavors")["flavors"]}
    server = api.server(
        name,
        flavorRef=flavors["m1.small"],
        key_name="laptop",
        security_groups=[{"name": group}],
        metadata={"tier": "db"},
    )
    volume = api.create(f"{V3}/volumes", name="books", size=1)
    api.reaches(server, "ACTIVE")
    api.has_status(f"{V3}/volumes/{volume}", "available")
    api("POST", f"/compute/v2.1/servers/{server}/os-volume_attachments", {"volumeAttachment": {"volumeId": volume}})
    api.has_status(f"{V3}/volumes/{volume}", "in-use")
    return server


def server_restore(cloud: Cloud, me: Person) -> None:
    cloud.external()
    api = cloud.tenant("ruth", "registry")
    server = private_server(api, "clerk")
    original, resources = settings_of(api, server), network_resources(cloud)
    me.logs_in("ruth")
    me.goes("Backups")
    me.presses("Server backups")
    me.sees("A server backup has")
    me.does("New backup", {"Server": "clerk", "Name": "whole"})
    me.sees_row("whole", "Active", "clerk")
    backup = server_backups(api, server, "active")[0]["id"]

    me.opens("Restore to new server", row="whole")
    me.sees("private, with security group internal", "laptop")
    look(me, "restore-server", TWO_SCREENS)
    me.submits()
    restored = active_server(api, "clerk-restored")
    assert api.shown(restored)["image"]["id"] == backup
    assert settings_of(api, restored) == original

    rolls_back(api, me, server, backup)
    assert settings_of(api, server) == original
    backup_conditions(me, "whole")

    for it in (server, restored):
        api("DELETE", f"/compute/v2.1/servers/{it}")
    until("the deletions", lambda: not api("GET", "/compute/v2.1/servers")["servers"], 60)
    me.logs_in_as_operator()
    me.open(f"/backups/servers?project={api.project}")
    me.opens("Restore to new server", row="whole")
    assert "Roll back" not in me.script("return document.querySelector('tbody').textContent")
    me.submits({"Name": "larger", "Flavor": "m1.medium"})
    assert settings_of(api, active_server(api, "larger")) == original | {"flavor": "m1.medium"}
    assert network_resources(cloud) <= resources


def rolls_back(api: Api, me: Person, server: str, backup: str) -> None:
    path = f"/compute/v2.1/servers/{server}/os-volume_attachments"
    volume = api("GET", path)["volumeAttachments"][0]["volumeId"]
    api("DELETE", f"{path}/{volume}")
    api.has_status(f"{V3}/volumes/{volume}", "available")
    me.open(f"/servers/{server}/backups")
    me.opens("Roll back", row="whole")
    assert me.rejection("Confirmation")
    look(me, "roll-back-server", TWO_SCREENS)
    # A rebuild of only the root disk would be accepted without the volume.
    me.sends({"Confirmation": "clerk"})
    me.sees_error("no longer attached")
    api("POST", path, {"volumeAttachment": {"volumeId": volume}})
    api.has_status(f"{V3}/volumes/{volume}", "in-use")
    me.open("/backups/servers")
    me.does("Roll back", {"Confirmation": "clerk"}, row="whole")
    until("the rollback", lambda: api.shown(server)["image"]["id"] == backup, 60)
    api.reaches(server, "ACTIVE")


def backup_conditions(me: Person, name: str) -> None:
    """A verified backup, a damaged one, and one of an earlier release."""

    def opens_with(**attributes: str | None) -> None:
        me.open("/backups/servers")
        me.script(OVERRIDE, name, attributes)
        me.presses(name)

    opens_with(os_glance_verified_at="2020-01-01T00:00:00Z")
    me.sees("Last verified", "days ago", "m1.small", "Roll back")
    me.sees_no("os_glance")
    opens_with(os_glance_damaged="true")
    is_damaged(me)
    opens_with(os_glance_server=None)
    me.is_in_state("Active")
    me.picks("Restore to new server")
    until("no floating IP", lambda: me.value("Floating IP") == "None")
    assert me.value("Allow SSH") == "Only as the security group allows"


def schedules(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("selma", "clockwork")
    volume, server = api.create(f"{V3}/volumes", name="logs", size=1), api.server("cron")
    api.reaches(server, "ACTIVE")

    def policy(path: str) -> str | None:
        return dict(api("GET", f"{path}/metadata")["metadata"]).get(POLICY)

    of_volume, of_server = f"{V3}/volumes/{volume}", f"/compute/v2.1/servers/{server}"
    me.logs_in("selma")
    me.open(f"/servers/{server}/backups")
    me.opens("Schedule backups")
    me.fills({"Frequency": "Weekly", "Day": "Saturday", "Time (UTC)": "22:30", "Backups to keep": "4"})
    look(me, "schedule", TWO_SCREENS)
    me.submits()
    assert policy(of_server) == "weekly on saturday at 22:30, keep 4"
    shown = until("the next backup", lambda: me.script("return document.querySelector('.facts time')?.dateTime"))
    due = datetime.fromisoformat(shown)
    assert (due.weekday(), due.hour, due.minute // 10) == (SATURDAY, 22, 3), due

    me.goes("Backups")
    me.presses("Schedules")
    me.sees_row("cron", "weekly on saturday")
    me.does("Remove schedule", row="cron")
    me.sees("No server is backed up")
    assert policy(of_server) is None
    me.does("Schedule a volume", {"Volume": "logs"})
    assert policy(of_volume) == "daily at 02:00, keep 7"
    me.presses("logs")
    me.opens("Edit schedule")
    assert (me.value("Frequency"), me.value("Time (UTC)")) == ("Daily", "02:00")
    me.sends({"Frequency": "Custom", "Policy": "sometimes"})
    me.sees_error("but found sometimes")
    me.presses("Cancel")

    # With no quota each backup is skipped, and then it succeeds.
    quota = f"{V3}/os-quota-sets/{api.project}"
    cloud.admin("PUT", quota, {"quota_set": {"backups": 0}})
    cloud.operator("config", "set", "volume.backup_interval_min_seconds", "1")
    try:
        me.does("Edit schedule", {"Frequency": "Custom", "Policy": "every 2 seconds, keep 2"})
        me.sees_error("skipped", "quota")
        me.sees("None yet")
        cloud.admin("PUT", quota, {"quota_set": {"backups": 10}})
        me.sees_row("logs-", "Available", "scheduled")
        me.sees_no("None yet")
        me.does("Remove schedule")
    finally:
        cloud.operator("config", "unset", "volume.backup_interval_min_seconds")
    assert policy(of_volume) is None


def images(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("ian", "gallery")
    file = me.pictures / "disk.img"
    file.write_bytes(b"\x1f\x8b" + bytes(100))
    me.logs_in("ian")
    me.goes("Images")
    me.opens("Upload image")
    me.sends({"Name": "own-image", "File": str(file)})
    me.sees_error("compressed")
    file = me.pictures / "disk.raw"
    file.write_bytes(bytes(1 << 20))
    me.submits({"File": str(file)})
    me.sees_row("own-image", "Active", "1 MiB")
    me.searches("N-IMAGE")
    me.sees_column("Name", ["own-image"])
    me.presses("own-image")
    me.sees("1 MiB, raw")
    me.does("Edit", {"Name": "renamed", "Protect from deletion": True})
    me.sees("protected from deletion")
    own = f"/image/v2/images?owner={api.project}"
    assert [(it["name"], it["protected"]) for it in api("GET", own)["images"]] == [("renamed", True)]
    me.does("Edit", {"Protect from deletion": False})
    me.does("Delete")
    me.sees_row("tiny")
    assert not api("GET", own)["images"]


PARTS = {
    "volumes": volumes,
    "backups": backups,
    "server-restore": server_restore,
    "schedules": schedules,
    "images": images,
}

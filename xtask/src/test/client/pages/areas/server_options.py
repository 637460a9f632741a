"""The disks and the placement of new servers, their tags and metadata, and images from a URL."""

import gzip
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread

from chromium import until
from cloud import Api, Cloud
from look import TWO_SCREENS, look
from person import Person
from sample import Sample

SERVERS = "/compute/v2.1/servers"


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    api("PUT", f"{SERVERS}/{sample['server']}/tags", {"tags": [sample["name"].replace("/", "")[:60]]})
    api("POST", f"{SERVERS}/{sample['server']}/metadata", {"metadata": {"role": sample["name"]}})


def list_volume_sizes(api: Api) -> list[int]:
    return sorted(it["size"] for it in api("GET", "/volume/v3/volumes/detail")["volumes"])


def disks_and_placement(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("dora", "spread")
    me.logs_in("dora")
    with cloud.connected():
        me.open(f"/servers/new?name=db&count=6&network={cloud.network}")
        me.fills({"Image": "tiny", "SSH key": "None", "Placement": "Anti-affinity"})
        me.sees("only 5 of 6 servers")
        for label, text, error in (
            ("Boot disk size", "big", "whole number"),
            ("Boot disk size", "0", "at least 1 GiB"),
            ("Further disks", "10, 1.5", "whole GiB"),
            ("Further disks", "1,024", "whole GiB"),
            ("Further disks", "1 " * 250, "at most 250"),
        ):
            me.fills({label: text})
            assert error in me.rejection(label), text
        me.fills({"Count": "2", "Boot disk size": "12 GB", "Further disks": "2G, 3072 MiB"})
        me.sees("Empty volumes of 2 GiB and 3 GiB", "The cell has capacity.")
        look(me, "launch-disks")
        me.presses("Create 2 servers")
        for name in ("db-1", "db-2"):
            me.sees_row(name, "Active")
        me.open(f"/servers/new?name=db-3&network={cloud.network}")
        me.fills({"Image": "tiny", "SSH key": "None", "Placement": "Group db", "Further disks": "4"})
        me.fills({"When the server is deleted": "Delete all"})
        me.presses("Create server")
        me.is_in_state("Active")
    (group,) = api("GET", "/compute/v2.1/os-server-groups")["server_groups"]
    assert (group["policy"], len({api.shown(it)["hostId"] for it in group["members"]})) == ("anti-affinity", 3)
    assert list_volume_sizes(api) == [2, 2, 3, 3, 4, 12, 12]
    me.does("Stop")
    me.goes("Overview")
    me.sees("2 running, 1 stopped")
    for server in group["members"]:
        api("DELETE", f"{SERVERS}/{server}")
    until("only the retained disks", lambda: list_volume_sizes(api) == [2, 2, 3, 3], 60)


def tags_and_metadata(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("tia", "labels")
    api.reaches(server := api.server("tagged", tags=[".."], metadata={"team": "shop"}), "ACTIVE")
    me.logs_in("tia")
    me.open(f"/servers/{server}/metadata")
    me.opens("Add tags")
    me.fills({"Tags": "a/b"})
    assert "slash" in me.rejection("Tags")
    me.submits({"Tags": " prod, größe 50% #1?, prod,"})
    me.does("Remove", row="prod")
    me.sees_column("Tag", ["..", "größe 50% #1?"], "Tags")
    # A browser would send this as the deletion of the server.
    me.opens("Remove", row="..")
    me.sends()
    me.sees_error("cannot address")
    me.presses("Cancel")
    me.does("Add metadata", {"Key": "cost centre", "Value": "a=b, c"})
    me.does("Edit", {"Value": ""}, row="team")
    assert api.shown(server)["metadata"] == {"cost centre": "a=b, c", "team": ""}
    me.does("Remove", row="cost centre")
    me.sees_column("Key", ["team"], "Metadata")
    api("DELETE", f"{SERVERS}/{server}")


def import_from_mirror(cloud: Cloud, me: Person, address: str) -> None:
    api = cloud.tenant("uri", "imports")
    own = f"/image/v2/images?owner={api.project}"
    me.logs_in("uri")
    me.goes("Images")
    me.opens("Import from URL")
    me.fills({"URL": f"{address}/disk.raw"})
    assert "https://" in me.rejection("URL")
    me.sends({"URL": f"http://{address}/distro-1.2.qcow2"})
    me.sees_error("127.0.0.1")
    assert not api("GET", own)["images"]
    look(me, "image-import", TWO_SCREENS, has_error=True)
    cloud.operator("config", "set", "image.import_from", address)
    me.submits()
    me.is_in_state("Import failed")
    me.sees_error("404")
    look(me, "image-import-failed", TWO_SCREENS)
    me.does("Import again", {"URL": f" http://{address}/distro-1.2.raw.gz?mirror=1 "})
    me.is_in_state("Active")
    assert [(it["name"], it["disk_format"]) for it in api("GET", own)["images"]] == [("distro-1.2", "raw")]


def image_import(cloud: Cloud, me: Person) -> None:
    with (
        TemporaryDirectory() as files,
        ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=files)) as mirror,
    ):
        Path(files, "distro-1.2.raw.gz").write_bytes(gzip.compress(bytes(1 << 16)))
        Thread(target=mirror.serve_forever, daemon=True).start()
        try:
            import_from_mirror(cloud, me, f"127.0.0.1:{mirror.server_port}")
        finally:
            mirror.shutdown()
    cloud.operator("config", "unset", "image.import_from")


PARTS = {"server-disks": disks_and_placement, "server-tags": tags_and_metadata, "image-import": image_import}

"""Volumes and images."""

from cloud import Cloud
from person import Person

PAGES = ("/volumes", "/images")


def volumes(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("val", "archive")
    api.reaches(api.server("files"), "ACTIVE")
    me.logs_in("val")
    me.goes("Volumes")
    me.does("New volume", {"Name": "data", "Size in GiB": "1"})
    me.sees_row("data", "Available")
    for label, values, then in (
        ("Attach", {"Server": "files"}, ("In use", "files")),
        ("Extend", {"New size in GiB": "2"}, ("In use", "2 GiB")),
        ("Detach", {}, ("Available",)),
    ):
        me.does(label, values, row="data")
        me.sees_row("data", *then)
    me.does("Delete", row="data")
    me.sees("There are no volumes yet")


def images(cloud: Cloud, me: Person) -> None:
    cloud.tenant("ian", "gallery")
    file = me.pictures / "disk.img"
    file.write_bytes(bytes(1 << 20))
    me.logs_in("ian")
    me.goes("Images")
    me.does("Upload image", {"Name": "own-image", "File": str(file)})
    me.sees_row("own-image", "Active", "1 MiB")
    me.searches("N-IMAGE")
    me.sees_no("tiny")
    me.does("Delete", row="own-image")
    me.sees("No results match")


PARTS = {"volumes": volumes, "images": images}

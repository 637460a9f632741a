"""A second instance, on which its owner runs every action that Horizon offers, and which an administrator migrates."""

import re
from collections.abc import Callable

from browser import Browser, text
from chromium import until
from member import INSTANCES, change, launch

VOLUMES, ALL_INSTANCES = "/project/volumes/", "/admin/instances/"
SERVER, VOLUME, LARGER = "shop-2", "shop-data", "m1.small"
CONFIRM, REVERT = "Confirm Resize/Migrate", "Revert Resize/Migrate"


def by_form(action: str, button: str, *said: str, **fields: str) -> Callable[[Browser], None]:
    """An action with a form, after which the instance's row says all this."""

    def do(ann: Browser) -> None:
        ann.open(INSTANCES)
        ann.choose(SERVER, action)
        ann.fill(**fields)
        ann.submit(button)
        ann.becomes(INSTANCES, SERVER, *said)

    return do


def create_volume(ann: Browser) -> None:
    ann.create(VOLUMES, "Create Volume", name=VOLUME, size="1")
    ann.becomes(VOLUMES, VOLUME, "Available")


def volume_job(action: str, state: str) -> Callable[[Browser], None]:
    def do(ann: Browser) -> None:
        by_form(action, action, "Running", volume=VOLUME)(ann)
        ann.becomes(VOLUMES, VOLUME, state)

    return do


def host(admin: Browser) -> list[str]:
    return re.findall(r"node-\d", text(until("the instance", lambda: admin.row(SERVER))))


def move(action: str, button: str, then: str) -> Callable[[Browser], None]:
    def do(admin: Browser) -> None:
        admin.open(ALL_INSTANCES)
        before = host(admin)
        admin.choose(SERVER, action)
        admin.submit(button)
        admin.comes_to(ALL_INSTANCES, "another host", lambda: host(admin) != before)
        admin.becomes(ALL_INSTANCES, SERVER, then)

    return do


RESIZE = by_form("Resize Instance", "Resize", LARGER, CONFIRM, flavor=LARGER)
OF_THE_OWNER = {
    "launch an instance without a volume": lambda ann: launch(ann, SERVER, {}, on_volume=False),
    "resize": RESIZE,
    "revert": change(REVERT, "shop-small", "Pause Instance", name=SERVER),
    "resize again": RESIZE,
    "confirm": change(CONFIRM, LARGER, "Pause Instance", name=SERVER),
    "suspend": change("Suspend Instance", "Suspended", "Resume Instance", name=SERVER),
    "resume from the disk": change("Resume Instance", "Running", "Suspend Instance", name=SERVER),
    "shelve": change("Shelve Instance", "Shelved Offloaded", "Unshelve Instance", name=SERVER),
    "unshelve": change("Unshelve Instance", "Running", "Pause Instance", name=SERVER),
    "rescue": by_form("Rescue Instance", "Confirm", "Unrescue Instance", image="tiny"),
    "unrescue": change("Unrescue Instance", "Running", "Pause Instance", name=SERVER),
    "rebuild": by_form("Rebuild Instance", "Rebuild Instance", "shop-image", "Pause Instance", image="shop-image"),
    "create a volume": create_volume,
    "attach it": volume_job("Attach Volume", "In-use"),
}
OF_THE_ADMINISTRATOR = {
    "live-migrate an instance": move("Live Migrate Instance", "Submit", "Pause Instance"),
    "cold-migrate it": move("Migrate Instance", "Migrate Instance", CONFIRM),
}
CLEARS = {
    "confirm the migration": change(CONFIRM, "Running", "Pause Instance", name=SERVER),
    "detach the volume": volume_job("Detach Volume", "Available"),
    "delete the volume": lambda ann: ann.remove(VOLUMES, VOLUME, "Delete Volume"),
    "delete the second instance": lambda ann: ann.remove(INSTANCES, SERVER, "Delete Instance"),
}

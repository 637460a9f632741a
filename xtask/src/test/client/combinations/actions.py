"""The request of each action in the table of server states. An action that is missing here fails the suite."""

import re
from collections.abc import Callable

import outages
from cell_lab import REPOSITORY
from lab import COMPUTE, IMAGES, VOLUME, Json, RefusedError, await_true
from turn import Turn

# The page is generated from the product's table.
PAGE = (REPOSITORY / "docs/reference/server-states.md").read_text()
ALLOWED = {
    action: states.split(", ") for action, states in re.findall(r"^\| (.+) \| (.+) \| (?:yes|no) \|$", PAGE, re.M)
}
STATUSES: dict[str, str] = dict(re.findall(r"^\| (.+) \| `(\w+)` \|$", PAGE, re.M))
# The filter that lists server snapshots among images.
SNAPSHOTS = "mainstay_server_snapshot=true"
# Stands for a volume or a port that the server lacks.
UNKNOWN_ID = "00000000-0000-4000-8000-000000000000"

Action = Callable[[Turn, str], object]


def find_state(server: Json) -> str:
    if server["status"] == "BUILD":
        return "building"
    if server["status"] == "ERROR":
        if outages.is_lost(server):
            return "lost"
        return "failed" if server["hostId"] else "never placed"
    states = [state for state, status in STATUSES.items() if status == server["status"]]
    assert states and not server["OS-EXT-STS:task_state"], f"a server is busy without an operation: {server}"
    return states[0]


def post(verb: str, body: Json = None, *, as_admin: bool = False) -> Action:
    return lambda turn, path: (turn.lab.admin if as_admin else turn.user).call("POST", f"{path}/action", {verb: body})


def rebuild(turn: Turn, path: str) -> None:
    own = f"{IMAGES}?instance_uuid={path.rpartition('/')[2]}"
    backups = [
        it for kind in ("image_type=backup", SNAPSHOTS) for it in turn.user.call("GET", f"{own}&{kind}")["images"]
    ]
    rollbacks = [{"imageRef": it["id"], "metadata": {"mainstay:restore": "all-disks"}} for it in backups]
    post("rebuild", turn.choose([{"imageRef": turn.lab.image}, *rollbacks]))(turn, path)


def resize(turn: Turn, path: str) -> None:
    is_plain = turn.user.call("GET", path)["flavor"]["original_name"] == "plain"
    post("resize", {"flavorRef": "ephemeral" if is_plain else "plain"})(turn, path)


def evacuate(turn: Turn, path: str) -> None:
    request = post("evacuate", {}, as_admin=True)
    server = turn.user.call("GET", path)
    if find_state(server) not in ALLOWED["evacuate"]:
        request(turn, path)
        return
    with outages.cut_power(turn.lab, server["id"]) as host:
        request(turn, path)
        turn.lab.operate("node", "fence", host.name, "--powered-off", "--no-wait")
        # The removal of the old guest waits for its host.
        await_true("the end of an evacuation", lambda: not turn.user.call("GET", path)["OS-EXT-STS:task_state"])


def attach_volume(turn: Turn, path: str) -> None:
    available = turn.user.call("GET", f"{VOLUME}/volumes?status=available")
    new = {"volume": {"name": turn.name, "size": 1}}
    volume = turn.choose(available or [turn.user.call("POST", f"{VOLUME}/volumes", new)])
    device = turn.choose([None, None, None, "/dev/cdrom"])
    attachment = {"volumeId": volume["id"], "device": device, "delete_on_termination": turn.flip()}
    turn.user.call("POST", f"{path}/os-volume_attachments", {"volumeAttachment": attachment})


def pick_volume(turn: Turn, path: str) -> str:
    """A server without a data volume gets one first, if its state allows that."""
    attached = turn.user.call("GET", f"{path}/os-volume_attachments")
    state = find_state(turn.user.call("GET", path))
    if all(it["device"] == "/dev/vda" for it in attached) and state in ALLOWED["attach a volume"]:
        attach_volume(turn, path)
        turn.lab.settle()
        attached = turn.user.call("GET", f"{path}/os-volume_attachments")
    return str(turn.choose([it["volumeId"] for it in attached] or [UNKNOWN_ID]))


def detach_volume(turn: Turn, path: str) -> None:
    turn.user.call("DELETE", f"{path}/os-volume_attachments/{pick_volume(turn, path)}")


def update_attachment(turn: Turn, path: str) -> None:
    volume = pick_volume(turn, path)
    attachment = {"volumeId": volume, "delete_on_termination": turn.flip()}
    turn.user.call("PUT", f"{path}/os-volume_attachments/{volume}", {"volumeAttachment": attachment})


def attach_nic(turn: Turn, path: str) -> None:
    nic = turn.maybe("port_id", "port") or {"net_id": turn.pick_network()}
    turn.user.call("POST", f"{path}/os-interface", {"interfaceAttachment": nic})


def detach_nic(turn: Turn, path: str) -> None:
    ports = [it["port_id"] for it in turn.user.call("GET", f"{path}/os-interface")]
    turn.user.call("DELETE", f"{path}/os-interface/{turn.choose(ports or [UNKNOWN_ID])}")


def change_password(turn: Turn, path: str) -> None:
    try:
        post("changePassword", {"adminPass": "a new one"})(turn, path)
    except RefusedError as refusal:
        # The right answer for the suite's real guests.
        if "guest agent" not in str(refusal):
            raise


ACTIONS: dict[str, Action] = {
    **{verb: post(verb) for verb in ("pause", "unpause", "suspend", "resume", "unrescue", "shelve", "unshelve")},
    "start": post("os-start"),
    "stop": post("os-stop"),
    "reboot": post("reboot", {"type": "SOFT"}),
    "hard reboot": post("reboot", {"type": "HARD"}),
    "rescue": lambda turn, path: post("rescue", {"rescue_image_ref": turn.lab.image})(turn, path),
    "rebuild, roll back": rebuild,
    "resize": resize,
    "confirm a resize": post("confirmResize"),
    "revert a resize": post("revertResize"),
    "migrate cold": post("migrate", as_admin=True),
    "migrate live": post("os-migrateLive", {"host": None, "block_migration": "auto"}, as_admin=True),
    "evacuate": evacuate,
    "create an image": lambda turn, path: post("createImage", {"name": turn.name})(turn, path),
    "create a backup": lambda turn, path: post(
        "createBackup", {"name": turn.name, "backup_type": "daily", "rotation": 2}
    )(turn, path),
    "take a snapshot": lambda turn, path: post("createSnapshot", {"name": turn.name})(turn, path),
    "change the password": change_password,
    "eject the image": post("ejectImage"),
    "attach a volume": attach_volume,
    "detach a volume": detach_volume,
    "update an attachment": update_attachment,
    "attach a NIC": attach_nic,
    "detach a NIC": detach_nic,
    "delete": lambda turn, path: turn.user.call("DELETE", path),
}


def perform(turn: Turn, server: Json, action: str) -> None:
    """Returns if the server obeys the table. An allowed action may still be refused for another reason."""
    path = f"{COMPUTE}/servers/{server['id']}"
    state = find_state(server)
    earlier = {it["request_id"] for it in turn.lab.admin.call("GET", f"{path}/os-instance-actions")}
    try:
        ACTIONS[action](turn, path)
    except RefusedError as refusal:
        # A server without a host may have no device to name.
        lacks_device = UNKNOWN_ID in str(refusal) and state in ("building", "never placed")
        if state in ALLOWED[action] or not (str(refusal).startswith("409") or lacks_device):
            raise
        return
    assert state in ALLOWED[action], f"a forbidden action was accepted: {action} while {state}"
    if state == "building":
        # Its operation cannot end while the agents are paused.
        return
    turn.lab.settle()
    for event in turn.lab.admin.call("GET", f"{path}/os-instance-actions"):
        # The cell records the end of a guest as an action without a user.
        if event["request_id"] not in earlier and event["message"] and event["user_id"]:
            details = str(turn.lab.admin.call("GET", f"{path}/os-instance-actions/{event['request_id']}"))
            # A reboot must not replace a lost disk with an empty one.
            lacks_disk = (state, action) == ("lost", "hard reboot") and "its root disk" in details
            retains_device = state == "paused" and "paused guest cannot release a device" in details
            is_expected = lacks_disk or retains_device or "No valid host" in details
            assert is_expected, f"an accepted action has failed: {action} while {state}: {details}"

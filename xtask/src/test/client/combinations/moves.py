"""The steps besides servers' actions: deletions, undos, and changes of the surroundings between the two."""

from collections.abc import Callable
from datetime import UTC, datetime

import kinds
from actions import SNAPSHOTS, post
from hosts import NODES
from lab import BIN, COMPUTE, IMAGES, NETWORK, VOLUME, Json, User, await_true
from turn import Turn

# A restore is a change, and a server without local disks may return on another host.
VOLATILE = {"updated", "updated_at", "revision_number", "hostId", "attached_at", "attachment_id", "host_name"}
# Nodes confirm these later.
CONFIRMED = {"status", "operating_status", "port_details"}
# The manual lists the states in which the others return.
RETAINED_STATUSES = {"ACTIVE", "SHUTOFF", "PAUSED", "SHELVED_OFFLOADED"}
SERVER_STATE = {"status", "OS-EXT-STS:vm_state", "OS-EXT-STS:power_state", "progress", "fault"}


def strip(value: Json, ignored: set[str]) -> Json:
    if isinstance(value, dict):
        return {key: strip(member, ignored) for key, member in value.items() if key not in ignored}
    return sorted((strip(item, ignored) for item in value), key=str) if isinstance(value, list) else value


def compare(user: User, path: str, before: Json) -> None:
    assert user.send("GET", path).status == 200, f"a resource has not returned: {path} {before}"
    ignored = VOLATILE | (CONFIRMED if path.startswith((NETWORK, "/load-balancer")) else set())
    if "/servers/" in path and before["status"] not in RETAINED_STATUSES:
        ignored |= SERVER_STATE
    old = strip(before, ignored)
    new = strip(user.call("GET", path), ignored)
    changed = {key: (old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}
    assert not changed, f"a round trip has changed a resource: {path} {changed}"


def undo(turn: Turn, user: User, selection: Json) -> bool:
    """Restores the items without conflicts. Returns False if a server needs the drained node, and so has stayed in the bin."""
    body = {"undo": selection | {"project_id": turn.user.project}}
    path = f"{BIN}/undos/{user.call('POST', f'{BIN}/undos', body)['id']}"
    await_true("the end of an undo", lambda: user.call("GET", path)["status"] != "running")
    turn.lab.settle()
    result = user.call("GET", path)
    failed = [it["reason"] for it in result["problems"] if it["kind"] == "server"]
    if failed and all("No valid host" in reason and "1 × unavailable" in reason for reason in failed):
        return False
    assert result["status"] == "done", f"an accepted undo has failed: {result['problems']}"
    return True


def complete_round_trip(turn: Turn, user: User, since: str, bodies: dict[str, Json]) -> None:
    """Undoes the deletions of this step. Nothing has taken their place, so only a drained node may prevent that."""
    plan = user.call("POST", f"{BIN}/plans", {"undo": {"since": since, "project_id": turn.user.project}})
    assert plan["items"] or not bodies, f"a deletion has not entered the bin: {bodies}"
    conflicts = [item for item in plan["items"] if item["status"] == "conflict"]
    assert not conflicts or "out of service" in str(conflicts), f"an immediate undo has conflicts: {conflicts}"
    if undo(turn, user, {"since": since}) and not conflicts:
        for path, before in bodies.items():
            compare(turn.user, path, before)


def delete(turn: Turn, resource: Json) -> None:
    path = kinds.to_path(resource)
    cascade = "?cascade=true" if resource["kind"] == "load balancer" else ""
    kinds.select_user(turn, resource["kind"]).call("DELETE", path + cascade)
    turn.lab.settle()
    assert turn.user.send("GET", path).status == 404, f"an accepted deletion has failed: {resource}"


def undo_earlier_deletion(turn: Turn) -> None:
    entry = turn.choose(turn.user.call("GET", f"{BIN}/entries")["entries"])
    undo(turn, turn.user, {"resources": [entry["id"]], "adapt": turn.flip()})


def delete_and_undo(turn: Turn) -> None:
    resource = turn.choose([it for it in turn.resources if it["has_undo"]])
    before = turn.user.call("GET", kinds.to_path(resource))
    since = datetime.now(UTC).isoformat()
    delete(turn, resource)
    if has_run(before):
        complete_round_trip(turn, kinds.select_user(turn, resource["kind"]), since, {kinds.to_path(resource): before})


def has_run(body: Json) -> bool:
    """False for a server whose build has failed, which does not enter the bin."""
    return bool(body.get("OS-SRV-USG:launched_at", True))


def purge(turn: Turn) -> None:
    remaining = turn.lab.operate("project", "purge", turn.user.name, "--yes").get("remaining")
    assert not remaining, f"a purge has left resources: {remaining}"
    turn.lab.settle()


def purge_and_undo(turn: Turn) -> None:
    for server in turn.user.call("GET", f"{COMPUTE}/servers/detail"):
        if not has_run(server):
            delete(turn, server | {"kind": "server"})
    bodies = {path: turn.user.call("GET", path) for path in map(kinds.to_path, turn.resources)}
    since = datetime.now(UTC).isoformat()
    purge(turn)
    # A purge leaves the kinds without an undo.
    if any(it["has_undo"] for it in turn.resources):
        complete_round_trip(turn, turn.lab.admin, since, bodies)


def connect_router(turn: Turn) -> None:
    verb = turn.choose(["add", "add", "remove"])
    path = f"{NETWORK}/routers/{turn.pick('router')}/{verb}_router_interface"
    turn.user.call("PUT", path, {"subnet_id": turn.pick("subnet")})


def add_rule(turn: Turn) -> None:
    """Its remote group may belong to the other project."""
    groups = turn.user.call("GET", f"{NETWORK}/security-groups?sort_key=name&sort_dir=asc")
    remote = turn.maybe("remote_address_group_id", "address group") or {"remote_group_id": turn.choose(groups)["id"]}
    rule = {"security_group_id": turn.pick("security group"), "direction": "ingress"} | remote
    turn.user.call("POST", f"{NETWORK}/security-group-rules", {"security_group_rule": rule})


def revert_volume(turn: Turn) -> None:
    """A snapshot is taken first. The volume may belong to a server in any state."""
    stopped = turn.user.call("GET", f"{COMPUTE}/servers/detail?status=SHUTOFF")
    attached = [it["id"] for server in stopped for it in server["os-extended-volumes:volumes_attached"]]
    volume = turn.choose([*attached, turn.pick("volume")])
    request = {"snapshot": {"name": turn.name, "volume_id": volume, "force": True}}
    snapshot = turn.user.call("POST", f"{VOLUME}/snapshots", request)["id"]
    turn.lab.settle()
    earlier = turn.user.call("GET", f"{VOLUME}/messages")
    turn.user.call("POST", f"{VOLUME}/volumes/{volume}/action", {"revert": {"snapshot_id": snapshot}})
    turn.lab.settle()
    failures = [it for it in turn.user.call("GET", f"{VOLUME}/messages") if it not in earlier]
    assert not failures, f"an accepted revert has failed: {failures}"


def clone_server(turn: Turn) -> None:
    snapshot = turn.choose(turn.user.call("GET", f"{IMAGES}?{SNAPSHOTS}")["images"])
    request = {"name": turn.name, "imageRef": snapshot["id"], "networks": "auto"}
    clone = turn.user.call("POST", f"{COMPUTE}/servers", {"server": request})["id"]
    turn.lab.settle()
    fault = turn.lab.admin.call("GET", f"{COMPUTE}/servers/{clone}").get("fault")
    assert not fault or "No valid host" in str(fault), f"an accepted clone has failed: {fault}"


def move_disks(turn: Turn) -> None:
    """The disks return at once: only fake nodes have a pool, and their processes do not share it."""
    server = turn.choose(turn.user.call("GET", f"{COMPUTE}/servers"))["id"]
    for destination in [*turn.lab.pools, "local"]:
        move = ("storage", "move", "--to", destination, "--server", server)
        planned = [it["state"] == "planned" for it in turn.lab.operate(*move, "--plan")["disks"]]
        disks = turn.lab.operate(*move, "--yes")["disks"]
        assert [it["state"] == "moved" for it in disks] == planned, f"a move differs from its plan: {disks}"
        turn.lab.settle()


def drain(turn: Turn) -> None:
    """At most one node is drained at a time."""
    for node in NODES:
        turn.lab.operate("node", "undrain", node)
    if turn.flip():
        turn.lab.operate("node", "drain", turn.choose(NODES))


def fail_server(turn: Turn) -> None:
    server = turn.choose(turn.user.call("GET", f"{COMPUTE}/servers?status=ACTIVE"))
    post("os-resetState", {"state": "error"}, as_admin=True)(turn, f"{COMPUTE}/servers/{server['id']}")


MOVES: dict[str, Callable[[Turn], None]] = {
    "create": kinds.create,
    "delete any": lambda turn: delete(turn, turn.choose(turn.resources)),
    "undo": undo_earlier_deletion,
    "delete and undo": delete_and_undo,
    "purge": purge,
    "purge and undo": purge_and_undo,
    "connect a router": connect_router,
    "add a rule": add_rule,
    "revert a volume": revert_volume,
    "clone a server": clone_server,
    "move disks": move_disks,
    "drain": drain,
    "fail a server": fail_server,
}
WEIGHTS = {
    "create": 24,
    "delete any": 4,
    "undo": 5,
    "delete and undo": 8,
    "purge and undo": 1,
    "connect a router": 3,
    "add a rule": 2,
    "revert a volume": 2,
    "clone a server": 2,
    "move disks": 3,
    "drain": 1,
    "fail a server": 2,
}

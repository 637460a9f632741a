"""Host failures, and the servers' actions that need one. Each step ends with all hosts in service."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from hosts import Host
from lab import COMPUTE, Json, Lab, RefusedError, await_true


def find_host(lab: Lab, server: str) -> Host:
    name = lab.admin.call("GET", f"{COMPUTE}/servers/{server}")["OS-EXT-SRV-ATTR:host"]
    if not name:
        raise RefusedError("it has no host")
    return lab.hosts[name]


def read_service(lab: Lab, host: Host) -> Json:
    return lab.admin.call("GET", f"{COMPUTE}/os-services?binary=nova-compute&host={host.name}")[0]


def list_states(lab: Lab, host: Host) -> dict[str, tuple[str, int]]:
    servers = lab.admin.call("GET", f"{COMPUTE}/servers/detail?all_tenants=1&host={host.name}")
    return {it["id"]: (it["status"], it["OS-EXT-STS:power_state"]) for it in servers}


def has_returned(before: tuple[str, int], now: tuple[str, int]) -> bool:
    if before[0] == "VERIFY_RESIZE":
        # An evacuation confirms the resize, also if it finds no host.
        return now[1] == before[1]
    # A restart ends an administrator's reset to ERROR. The server is SHUTOFF while it waits for that.
    return now[0] != "SHUTOFF" if before[0] == "ERROR" else now == before


@contextmanager
def cut_power(lab: Lab, server: str) -> Iterator[Host]:
    """Turns the server's host off. Afterwards, the servers that remain there must return to their states."""
    host = find_host(lab, server)
    before = list_states(lab, host)
    # A lost server remains a finding if its evacuation is refused.
    known = lab.list_findings()
    host.power_off()
    try:
        await_true(f"the absence of {host.name}", lambda: read_service(lab, host)["state"] == "down")
        yield host
    finally:
        host.power_on()
        await_true(f"the return of {host.name}", lambda: read_service(lab, host)["state"] == "up")

        def has_recovered() -> bool:
            lab.settle()
            # The audit shows that the node has reported the end of its guests.
            audit = lab.console.send("POST", "/console/cell/audit").json()
            is_current = not audit.get("silent") and all(finding in known for finding in audit["findings"])
            states = list_states(lab, host)
            return is_current and all(has_returned(before.get(key, now), now) for key, now in states.items())

        await_true(f"the recovery of the servers {before}", has_recovered)


def is_lost(server: Json) -> bool:
    return any(cause in server.get("fault", {}).get("message", "") for cause in ("was lost", "removed or replaced"))


def lose_guest(lab: Lab, server: str) -> None:
    host = find_host(lab, server)
    # A root disk that has become a volume survives. A fake node can start a guest without its disks, if the automatic
    # restart precedes the inventory.
    may_recover = not (host.dir / "guests" / server / "disk.qcow2").exists()
    path = f"{COMPUTE}/servers/{server}"
    was_paused = lab.admin.call("GET", path)["status"] == "PAUSED"
    host.lose_guest(server)

    def is_noticed() -> bool:
        if is_lost(lab.admin.call("GET", path)):
            return True
        audit = lab.console.send("POST", "/console/cell/audit").json()
        is_recorded = may_recover and not audit["findings"] and not audit.get("silent")
        # The restart of a paused server is two operations, between which it is active.
        return is_recorded and (not was_paused or lab.admin.call("GET", path)["status"] == "PAUSED")

    await_true(f"the loss of the server {server}", is_noticed)
    lab.settle()


@contextmanager
def pause_agents(lab: Lab) -> Iterator[None]:
    with ExitStack() as paused:
        for host in lab.hosts.values():
            paused.enter_context(host.pause())
        yield

"""An operator inspects, disables, drains and fences a node."""

import json
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from chromium import until
from cloud import Cloud, Json
from look import TWO_SCREENS, look
from person import Person

NODE = "spare"
DEVICE = "0000:01:00.0"
OTHERS = [f"node-{number}" for number in range(1, 6)]
OPERATOR_PAGES = ("/nodes", "/nodes/{node}", "/nodes/{node}/servers", "/nodes/{node}/volumes", "/nodes/{node}/devices")


@contextmanager
def spare_node(cloud: Cloud) -> Iterator[subprocess.Popen[bytes]]:
    """A node with a process of its own. It is removed afterwards, so that its fence affects no other part."""
    offers = cloud.home / f"offers/{NODE}.json"
    offers.parent.mkdir(exist_ok=True)
    offers.write_text(json.dumps({"devices": [{"alias": "gpu", "address": DEVICE}]}))
    command = [cloud.binary, "agent", "--home", str(cloud.home), "--node", NODE, "--driver", "fake"]
    quiet = subprocess.DEVNULL
    with subprocess.Popen(
        [*command, "--exit-on-stdin-close"], stdin=subprocess.PIPE, stdout=quiet, stderr=quiet
    ) as agent:
        try:
            until("the spare node", lambda: service(cloud).get("state") == "up", 30)
            yield agent
        finally:
            agent.kill()
            agent.wait()
            offers.unlink()
            until("the end of the spare node", lambda: service(cloud).get("state") != "up", 60)
            cloud.operator("node", "remove", NODE, "--force")


def service(cloud: Cloud) -> Json:
    return next(iter(cloud.admin("GET", f"/compute/v2.1/os-services?host={NODE}")["services"]), {})


def host_of(cloud: Cloud, server: str) -> str:
    return str(cloud.admin.shown(server)["OS-EXT-SRV-ATTR:host"])


def inspects(cloud: Cloud, me: Person) -> None:
    me.goes("Nodes")
    me.sees_row(NODE, "Up", "nova", "%")
    me.sorts("Name")
    me.sees_column("Name", [NODE, *reversed(OTHERS)])
    me.presses(NODE)
    me.sees("Allocation", "Hypervisor", cloud.operator("status")["release"])
    until("five graphs", lambda: me.script("return document.querySelectorAll('figure.chart').length") == 5)
    me.open(f"/nodes/{NODE}/servers")
    me.sorts("Name")
    me.sees_column("Name", ["mover", "sleeper"])
    me.open(f"/nodes/{NODE}/volumes")
    me.sees_row("cargo", "In use", "1 GiB", "mover")
    me.presses("Devices")
    me.sees_row(DEVICE, "Available")
    me.goes("Storage pools")
    me.sees_row("local", "Default", "Healthy")
    me.presses(NODE, row="cargo")
    me.is_in_state("Up")


def disables_several(cloud: Cloud, me: Person) -> None:
    def disabled() -> list[str]:
        services = cloud.admin("GET", "/compute/v2.1/os-services")["services"]
        return sorted(it["host"] for it in services if it["status"] == "disabled")

    me.goes("Nodes")
    me.selects("node-4", "node-5")
    me.presses_for_selection("Disable")
    me.submits()
    assert disabled() == ["node-4", "node-5"]
    me.open("/nodes?state=disabled")
    me.sees_column("Name", ["node-4", "node-5"])
    me.selects_all()
    me.presses_for_selection("Enable")
    me.submits()
    assert not disabled()


def disables(cloud: Cloud, me: Person) -> None:
    me.does("Disable", {"Reason": "<b>fan</b>"})
    me.sees("Disabled: <b>fan</b>")
    assert (service(cloud)["status"], service(cloud)["disabled_reason"]) == ("disabled", "<b>fan</b>")
    me.picks("Enable")
    me.is_in_state("Up")
    assert service(cloud)["status"] == "enabled"


def drains(cloud: Cloud, me: Person, agent: subprocess.Popen[bytes], mover: str) -> None:
    me.opens("Drain")
    me.sees("Plan: 1 to migrate, 1 cannot migrate", "mover Live migration", "sleeper Cannot migrate: it is suspended")
    assert service(cloud)["status"] == "enabled", "the plan has changed something"
    look(me, "drain-plan", TWO_SCREENS)
    # The migration cannot finish before the page has shown its progress.
    agent.send_signal(signal.SIGSTOP)
    me.submits()
    me.sees("0 servers migrated, 1 to migrate, 1 cannot migrate", "Show operation")
    me.picture("drain-progress")
    agent.send_signal(signal.SIGCONT)
    me.sees("1 resource did not migrate")
    me.open(f"/nodes/{NODE}")
    me.sees("1 resource did not migrate", "sleeper Cannot migrate: it is suspended")
    me.is_in_state("Partly drained")
    assert host_of(cloud, mover) != NODE

    me.opens("Undrain")
    me.fills({"Migrate the drained servers back": True})
    me.sees("mover Live migration")
    me.submits()
    me.sees("The drained servers are back")
    assert (host_of(cloud, mover), service(cloud)["status"]) == (NODE, "enabled")


def fences(cloud: Cloud, me: Person, agent: subprocess.Popen[bytes], server: str) -> None:
    me.opens("Fence")
    me.sees("has no fence devices", "its disk is on this host")
    me.fills({"Already powered off": True, "Rebuild servers": True, "Confirmation": "node-1"})
    me.sees("mover Evacuation to node-")
    assert me.rejection("Confirmation")
    me.sends({"Confirmation": NODE})
    me.sees_error("is not off: its agent answers")
    look(me, "fence", TWO_SCREENS, has_error=True)
    agent.kill()
    until("the end of the agent", lambda: service(cloud)["state"] == "down", 60)
    me.submits()
    me.is_in_state("Fenced")
    me.sees("Fenced by the operator", "The node has no servers.")
    assert host_of(cloud, server) != NODE
    look(me, "fenced", TWO_SCREENS)
    me.open("/")
    me.sees("It is fenced")
    me.presses(f"agent/{NODE}")
    me.is_in_state("Fenced")


def maintenance(cloud: Cloud, me: Person) -> None:
    api = cloud.admin
    me.logs_in_as_operator()
    disables_several(cloud, me)
    with spare_node(cloud) as agent:
        mover, sleeper = (api.server(name, host=NODE) for name in ("mover", "sleeper"))
        api.reaches(mover, "ACTIVE")
        api.reaches(sleeper, "ACTIVE")
        api.act(sleeper, {"suspend": None})
        volume = api("POST", "/volume/v3/volumes", {"volume": {"name": "cargo", "size": 1}})["volume"]["id"]

        def volume_is(status: str) -> None:
            until(status, lambda: api("GET", f"/volume/v3/volumes/{volume}")["volume"]["status"] == status, 30)

        volume_is("available")
        attachments = f"/compute/v2.1/servers/{mover}/os-volume_attachments"
        api("POST", attachments, {"volumeAttachment": {"volumeId": volume}})
        volume_is("in-use")
        api.reaches(sleeper, "SUSPENDED")
        inspects(cloud, me)
        api("DELETE", f"{attachments}/{volume}")
        volume_is("available")
        api("DELETE", f"/volume/v3/volumes/{volume}")
        until("no volume", lambda: not api("GET", "/volume/v3/volumes?name=cargo")["volumes"], 30)
        disables(cloud, me)
        drains(cloud, me, agent, mover)
        api.act(sleeper, {"resume": None})
        api.reaches(sleeper, "ACTIVE")
        fences(cloud, me, agent, mover)
        for server in (mover, sleeper):
            api("DELETE", f"/compute/v2.1/servers/{server}")
    me.is_in_state("Removed")


def outage(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    with spare_node(cloud) as agent:
        cloud.admin.reaches(server := cloud.admin.server("shop", host=NODE), "ACTIVE")
        agent.kill()
        until("the end of the agent", lambda: service(cloud)["state"] == "down", 60)
        cloud.operator("node", "fence", NODE, "--powered-off", "--no-wait")
        me.sees("The server shop is down", "Project admin", "Cause:", "Fix:", "1 down")
        look(me, "outage", TWO_SCREENS)
        cloud.operator("node", "fence", NODE, "--powered-off", "--rebuild")
        me.sees_no("The server shop is down")
        cloud.admin("DELETE", f"/compute/v2.1/servers/{server}")


PARTS = {"nodes": maintenance, "outage": outage}

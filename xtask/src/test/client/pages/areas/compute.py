"""Servers, for tenants and operators."""

from cloud import KEY, Api, Cloud
from look import TWO_SCREENS, look
from person import Person
from sample import Sample

PAGES = (
    "/servers",
    "/servers/new",
    "/servers/install",
    "/servers/{server}",
    "/servers/{server}/snapshots",
    "/servers/{server}/networking",
    "/servers/{server}/volumes",
    "/servers/{server}/placement",
    "/servers/{server}/history",
    "/servers/{server}/metadata",
    "/servers/{server}/log",
    "/servers/{server}/console",
)


def populate(cloud: Cloud, api: Api, sample: Sample) -> None:
    if sample["number"] == 0:
        flavor = {"name": f"{sample['name']}-{api.project[:4]}", "vcpus": 1, "ram": 256, "disk": 1}
        cloud.admin.create("/compute/v2.1/flavors", **flavor)
    if sample["number"] == 2:
        api.act(sample["server"], {"os-stop": None})
        api.reaches(sample["server"], "SHUTOFF")


def creates(me: Person, name: str, **more: str) -> str:
    me.goes("Servers")
    me.presses("New server")
    me.fills({"Name": name, "Image": "tiny", "Flavor": "m1.tiny", "Network": "private"} | more)
    me.sees("The cell has capacity", "quota allows it", f"--network {me.cloud.network}")
    me.presses("Create server")
    me.is_in_state("Active")
    return me.driver.current_url.rsplit("/", 1)[1]


def manages_a_server(me: Person, api: Api, name: str) -> str:
    """The tasks that tenants and operators share."""
    api("POST", "/compute/v2.1/os-keypairs", {"keypair": {"name": f"{name}-key", "public_key": KEY}})
    server = creates(me, name, **{"SSH key": f"{name}-key", "User data": "#cloud-config\n# größer"})
    assert api.shown(server)["key_name"] == f"{name}-key"
    me.sees("ssh tiny@" + api.shown(server)["addresses"]["private"][0]["addr"], "Load")
    for label in ("Stop", "Hard reboot", "Suspend", "Shelve", "Delete"):
        me.opens(label)
        me.presses("Cancel")
    assert len(api("GET", f"/compute/v2.1/servers/{server}/os-instance-actions")["instanceActions"]) == 1
    me.does("Stop")
    me.is_in_state("Stopped")
    me.picks("Start")
    me.is_in_state("Active")
    me.does("Resize", {"New flavor": "m1.small"})
    me.is_in_state("Resized")
    me.picks("Confirm resize")
    me.is_in_state("Active")
    me.sees("m1.small")

    me.presses("History")
    me.sees_row("Confirm resize", "Done")
    me.presses("Create")
    me.sees("build on node")
    me.presses("Log")
    me.sees("login:")
    me.presses("Console")
    me.types_into_the_server("somebody")
    return server


def deletes(me: Person, name: str) -> None:
    me.goes("Servers")
    me.searches(name.upper())
    me.does("Delete", row=name)
    me.sees("No results match")
    me.goes("Events")
    me.sees_row("server.delete.end", name)


def tenant(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("ada", "kiosk")
    me.logs_in("ada")
    me.goes("Servers")
    me.sees("There are no servers yet")
    web = manages_a_server(me, api, "web")
    me.open(f"/servers/{web}/placement")
    me.sees("Availability zone")
    assert "node-" not in me.text()

    cloud.admin.create("/compute/v2.1/flavors", name="m1.huge", id="huge", vcpus=1, ram=128, disk=2_000_000)
    me.open("/servers/new?name=large&flavor=huge")
    me.fills({"Image": "tiny", "Network": "private"})
    me.sees("capacity for none of this size")
    me.presses("Create server")
    me.sees_error("A request failed for server large", "too little disk")
    me.presses("Dismiss")
    me.goes("Overview")
    me.sees("large has failed")
    me.presses("large")
    assert "eboot" not in me.sees_error("It is on no host", "Create again")
    me.sees_no("Hard reboot")
    look(me, "server-unbuilt", TWO_SCREENS)
    deletes(me, "large")

    me.open("/servers/new?name=many&count=20")
    me.fills({"Image": "tiny", "Flavor": "m1.tiny", "Network": "private"})
    me.sees("Over the project's quota: Servers")
    me.presses("Create 20 servers")
    me.sees_error("Quota exceeded", "ask an administrator for more")
    deletes(me, "web")


def operator(cloud: Cloud, me: Person) -> None:
    me.logs_in_as_operator()
    server = manages_a_server(me, cloud.admin, "tool")
    me.open(f"/servers/{server}/placement")
    second = "node-2" if cloud.admin.shown(server)["OS-EXT-SRV-ATTR:host"] == "node-1" else "node-1"
    me.fills({"Check node": second})
    me.sees(f"{second} could host it now")
    me.open(f"/servers/{server}")
    me.does("Live migrate", {"Destination node": second})
    me.sees(f"Node\n{second}")
    me.presses("History", "Create", "Full trace")
    me.sees("agent/", "control/")
    deletes(me, "tool")


PARTS = {"servers": tenant, "servers-operator": operator}

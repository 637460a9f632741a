"""From an empty project to an SSH command, and a server's networking."""

from chromium import until
from cloud import KEY, Api, Cloud, Json
from look import TWO_SCREENS, look
from person import Person

NETWORK = "/network/v2.0"
KINDS = ("networks", "subnets", "routers", "floatingips", "security-groups")
# Records, at each creation of a floating IP, whether the browser would ask before it closes the tab.
WATCH_CLOSING = """
const send = window.fetch;
window.asks = () => !dispatchEvent(new Event("beforeunload", { cancelable: true }));
window.asked = [];
window.fetch = (path, request) => {
  if (request?.method === "POST" && path.includes("/floatingips")) asked.push(asks());
  return send(path, request);
};
"""


def owned(api: Api, kind: str) -> list[Json]:
    return list(api("GET", f"{NETWORK}/{kind}?project_id={api.project}")[kind.replace("-", "_")])


def counts(api: Api) -> dict[str, int]:
    servers = api("GET", "/compute/v2.1/servers")["servers"]
    keys = api("GET", "/compute/v2.1/os-keypairs")["keypairs"]
    return {kind: len(owned(api, kind)) for kind in KINDS} | {"servers": len(servers), "keys": len(keys)}


def ports(api: Api, server: str) -> list[Json]:
    return list(api("GET", f"{NETWORK}/ports?device_id={server}")["ports"])


def has_default(me: Person, label: str, start: str) -> None:
    until(f"the default {start!r} of {label}", lambda: me.value(label).startswith(start))


def first_server(cloud: Cloud, me: Person) -> None:
    cloud.external()
    api = cloud.tenant("fern", "fresh")
    quota = f"{NETWORK}/quotas/{api.project}"
    cloud.admin("PUT", quota, {"quota": {"floatingip": 0}})
    me.logs_in("fern")
    me.presses("Create your first server")
    me.fills({"Name": " shop ", "Image": "tiny", "Public key": "-----BEGIN OPENSSH PRIVATE KEY-----"})
    assert "private key" in me.rejection("Public key")
    me.fills({"Public key": KEY, "DNS servers": "192.0.2.53, 192.0.2.54", "Floating IP": "New address from public"})
    has_default(me, "Network", "New network")
    has_default(me, "Flavor", "Automatic: m1.tiny")
    assert "AAAA" not in me.driver.current_url

    # The last step fails, and the tab is closed.
    me.presses("Create server")
    me.sees_error("Quota exceeded for floating IPs.")
    me.sees("Router Created", "Server Created", "Floating IP for shop Failed")
    look(me, "launch-failed", TWO_SCREENS, has_error=True)
    expected = dict.fromkeys([*KINDS, "servers", "keys"], 1) | {"security-groups": 2}
    assert counts(api) == expected | {"floatingips": 0}, counts(api)
    cloud.admin("PUT", quota, {"quota": {"floatingip": 5}})
    me.open("/servers/new")
    me.fills({"Name": "shop", "Image": "tiny", "Flavor": "m1.small", "Floating IP": "New address from public"})
    has_default(me, "Network", "fresh-net")
    has_default(me, "SSH key", "me@home")
    me.presses("Create server")
    me.sees_error("A server named shop exists")
    me.fills({"Flavor": "Automatic"})
    me.presses("Create server")
    me.is_in_state("Active")
    assert counts(api) == expected, counts(api)

    server = me.driver.current_url.rsplit("/", 1)[1]
    (address,), (port,), (subnet,) = owned(api, "floatingips"), ports(api, server), owned(api, "subnets")
    assert (address["port_id"], api.shown(server)["key_name"]) == (port["id"], "me@home")
    assert subnet["dns_nameservers"] == ["192.0.2.53", "192.0.2.54"]
    groups = {it["name"]: it for it in owned(api, "security-groups")}
    assert sorted(port["security_groups"]) == sorted(it["id"] for it in groups.values())
    for name, sources in (("ssh-from-anywhere", ["0.0.0.0/0"]), ("default", [])):
        rules = groups[name]["security_group_rules"]
        assert [it["remote_ip_prefix"] for it in rules if it["port_range_min"] == 22] == sources
    me.sees(f"ssh tiny@{address['floating_ip_address']}")
    look(me, "launch-done", TWO_SCREENS)
    me.goes("Servers")
    me.sees_row("shop", address["floating_ip_address"], address["fixed_ip_address"])

    # A second network gets a free range, and the same router.
    me.open("/servers/new?name=pair&count=2")
    me.fills(
        {"Image": "tiny", "Network": "New network", "Network name": "back", "Floating IP": "New address from public"}
    )
    me.script(WATCH_CLOSING)
    me.presses("Create 2 servers")
    for name in ("pair-1", "pair-2"):
        me.sees_row(name, "Active", "203.0.113.")
    assert me.script("return [asked, asks()]") == [[True, True], False]
    assert counts(api) == expected | {"networks": 2, "subnets": 2, "servers": 3, "floatingips": 3}, counts(api)
    assert len({it["cidr"] for it in owned(api, "subnets")}) == 2

    me.selects_all()
    me.presses_for_selection("Delete")
    me.submits({"Also release floating IPs": True})
    me.sees("There are no servers yet")
    assert not owned(api, "floatingips")
    until(
        "only router ports", lambda: {it["device_owner"] for it in owned(api, "ports")} == {"network:router_interface"}
    )


def networking(cloud: Cloud, me: Person) -> None:
    external = cloud.external()
    api = cloud.tenant("ike", "wires")
    network = api.create(f"{NETWORK}/networks", name="inner")
    api.create(f"{NETWORK}/subnets", network_id=network, cidr="10.9.0.0/24", ip_version=4)
    extra = api.create(f"{NETWORK}/security-groups", name="extra")
    api.create(f"{NETWORK}/floatingips", floating_network_id=external)
    spare = owned(api, "floatingips")[0]["floating_ip_address"]
    volume = api.create("/volume/v3/volumes", name="data", size=1)
    server = api.server("bare", networks=[{"uuid": network}])
    api.reaches(server, "ACTIVE")
    me.logs_in("ike")
    me.open(f"/servers/{server}")
    me.sees("ssh tiny@10.9.0.", "Without a floating IP", "No security group opens port 22", "has no SSH key")
    look(me, "server-unreachable", TWO_SCREENS)
    me.does("Add floating IP", {"Floating IP": spare})
    me.sees(f"ssh tiny@{spare}")
    assert (len(owned(api, "routers")), len(owned(api, "floatingips"))) == (1, 1)
    me.does("Allow SSH", {"Source CIDR": " 192.0.2.9/24 "})
    me.sees_no("opens port 22")

    me.presses("Networking")
    me.sees_row("inner", "10.9.0.", spare)
    me.sees_row("ssh-from-192.0.2.0/24")
    me.does("Add security group", {"Security group": "extra"})
    assert extra in ports(api, server)[0]["security_groups"]
    me.does("Remove", row="extra")
    assert extra not in ports(api, server)[0]["security_groups"]
    me.does("Disassociate", row="public")
    me.sees("The server has no floating IP")
    assert owned(api, "floatingips")[0]["port_id"] is None
    me.does("Add floating IP", {"Floating IP": "New address from public"})
    assert (len(owned(api, "routers")), len(owned(api, "floatingips"))) == (1, 2)
    me.does("Attach interface", {"Network": "private"})
    me.sees_row("private")
    assert len(ports(api, server)) == 2
    me.does("Detach", row="private")
    until("one interface", lambda: len(ports(api, server)) == 1)

    api.reaches(server, "ACTIVE")
    me.open(f"/servers/{server}/volumes")
    me.does("Attach volume", {"Volume": "data"})
    me.sees_row("data", "In use")
    me.does("Detach", row="data")
    api.has_status(f"/volume/v3/volumes/{volume}", "available")

    api.reaches(server, "ACTIVE")
    api("POST", "/compute/v2.1/os-keypairs", {"keypair": {"name": "late", "public_key": KEY}})
    me.open(f"/servers/{server}")
    me.opens("Rebuild")
    has_default(me, "SSH key", "late")
    me.submits({"Confirmation": "bare"})
    me.sees_no("has no SSH key")
    api.reaches(server, "ACTIVE")
    assert api.shown(server)["key_name"] == "late"


def defaults(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("dev", "distros")
    images = {
        "Ubuntu 24.04": ({}, "m1.small", "ubuntu"),
        "golden": ({"min_ram": 1024, "os_admin_user": "ops"}, "m1.medium", "ops"),
        "roomy": ({"min_disk": 11, "os_distro": "rocky", "os_admin_user": "-oProxyCommand=x"}, "m1.large", "rocky"),
    }
    me.logs_in("dev")
    old = api.server("old")
    api.reaches(old, "ACTIVE")
    api.act(old, {"createBackup": {"name": "nightly", "backup_type": "manual", "rotation": 1}})
    until("the backup", lambda: api("GET", "/image/v2/images?name=nightly&status=active")["images"])
    me.open("/servers/new")
    has_default(me, "Image", "tiny")
    assert "nightly (backup)" in me.field("Image").text
    for name, (properties, flavor, user) in images.items():
        body = {"name": name, "disk_format": "raw", "container_format": "bare"} | properties
        image = api("POST", "/image/v2/images", body)["id"]
        api("PUT", f"/image/v2/images/{image}/file", bytes(1 << 16))
        me.open(f"/servers/new?name={user}&image={image}&network={cloud.network}")
        has_default(me, "Flavor", f"Automatic: {flavor}")
        has_default(me, "Floating IP", "None")
        me.fills({"SSH key": "None"})
        me.presses("Create server")
        me.sees(f"ssh {user}@")
        if flavor == "m1.small":
            me.is_in_state("Active")
            me.opens("Resize")
            has_default(me, "New flavor", "m1.medium")
            assert "m1.tiny" not in me.field("New flavor").text
            me.presses("Cancel")


PARTS = {"first-server": first_server, "server-networking": networking, "server-defaults": defaults}

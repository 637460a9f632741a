"""Networks, routers, floating IPs, security groups and the topology."""

from chromium import until
from cloud import PASSWORD, Api, Cloud, Json
from person import Person
from sample import Sample

NET = "/network/v2.0"
PAGES = (
    "/topology",
    "/networks",
    "/networks/{network}",
    "/networks/reachability?from={other}&to={server}",
    "/routers",
    "/routers/{router}",
    "/floating-ips",
    "/security-groups",
    "/security-groups/{group}",
)
OPERATOR_PAGES = ("/topology?project={project}",)
# The rectangles of the topology, and the width of its picture.
BOXES = """
    const frame = (it) => ['x', 'y', 'width', 'height'].map((name) => it[name].baseVal.value);
    const boxes = [...document.querySelectorAll('.topology foreignObject')];
    return [boxes.map(frame), document.querySelector('.topology').clientWidth];"""


def populate(cloud: Cloud, api: Api, sample: Sample) -> None:
    """A floating IP, rules and a static route."""
    port = listed(api, f"ports?device_id={sample['server']}&network_id={sample['network']}")[0]
    api.create(f"{NET}/floatingips", floating_network_id=cloud.external(), port_id=port["id"])
    for first, last, remote in ((22, 22, "0.0.0.0/0"), (8000, 8100, "198.51.100.0/24")):
        ports = {"port_range_min": first, "port_range_max": last, "remote_ip_prefix": remote}
        where = {"security_group_id": sample["group"], "direction": "ingress"}
        api.create(f"{NET}/security-group-rules", protocol="tcp", **ports, **where)
    route = {"destination": "192.168.0.0/24", "nexthop": port["fixed_ips"][0]["ip_address"]}
    api("PUT", f"{NET}/routers/{sample['router']}/add_extraroutes", {"router": {"routes": [route]}})


def fill(cloud: Cloud, api: Api, count: int) -> None:
    unlimited = dict.fromkeys(("network", "subnet", "port", "router", "security_group", "security_group_rule"), -1)
    cloud.admin("PUT", f"{NET}/quotas/{api.project}", {"quota": unlimited})
    for number in range(count // 100):
        network, _ = network_with_subnet(api, f"net-{number:06}", f"10.{100 + number // 256}.{number % 256}.0/24")
        api("POST", f"{NET}/ports", {"ports": [{"network_id": network}] * 10})
        if number % 10 == 0:
            for kind in ("routers", "security-groups"):
                api.create(f"{NET}/{kind}", name=f"edge-{number:06}")


def listed(api: Api, query: str) -> list[Json]:
    return list(api("GET", f"{NET}/{query}")[query.split("?")[0].replace("-", "_")])


def network_with_subnet(api: Api, name: str, cidr: str) -> tuple[str, str]:
    network = api.create(f"{NET}/networks", name=name)
    return network, api.create(f"{NET}/subnets", name=name, network_id=network, cidr=cidr, ip_version=4)


def interfaces(api: Api, router: str) -> list[str]:
    ports = listed(api, f"ports?device_id={router}&device_owner=network:router_interface")
    return sorted(port["fixed_ips"][0]["ip_address"] for port in ports)


def networks(cloud: Cloud, me: Person) -> None:
    api, outside = cloud.tenant("nia", "mesh"), cloud.external()
    me.logs_in("nia")
    me.goes("Networks")
    me.does("New network", {"Name": "web"})
    me.sees_row("web", "/24", "router")
    [router] = listed(api, "routers")
    assert router["external_gateway_info"]["network_id"] == outside
    taken = listed(api, "subnets?name=web")[0]["cidr"]

    # The router refuses an overlapping subnet, and the form leaves nothing behind.
    me.opens("New network")
    assert me.value("Subnet CIDR") not in ("", taken)
    me.fills({"Name": "db", "Subnet CIDR": "10.9.0.256/24"})
    assert "not a CIDR" in me.rejection("Subnet CIDR")
    me.sends({"Subnet CIDR": taken, "Router": "router"})
    me.sees_error("overlaps")
    assert not listed(api, "networks?name=db")
    me.submits({"Subnet CIDR": " 10.9.0.0 / 255.255.255.0 ", "DNS servers": "192.0.2.1; 192.0.2.2", "Router": "None"})
    [subnet] = listed(api, "subnets?name=db")
    assert (subnet["cidr"], subnet["dns_nameservers"]) == ("10.9.0.0/24", ["192.0.2.1", "192.0.2.2"])
    me.sees_row("db", "10.9.0.0/24")
    assert me.column("Name") == sorted(me.column("Name"))

    me.presses("db")
    me.does("Connect to a router")
    assert "10.9.0.1" in interfaces(api, router["id"])
    me.sees_row("router", "10.9.0.1")
    me.does("Add subnet", {"Name": "six", "Subnet CIDR": "FD00:0:0:9::/64"})
    assert listed(api, "subnets?name=six")[0]["ipv6_address_mode"] == "slaac"
    me.does("Delete", row="fd00:0:0:9::/64")
    me.sees_column("CIDR", ["10.9.0.0/24"], "Subnets")
    me.opens("Delete")
    me.sends()
    me.sees_error("network db is in use by router router")
    me.presses("Disconnect from the router")
    me.finds("Disconnect from the router", "h2")
    me.submits()
    until("the list", lambda: me.driver.current_url.endswith("/networks"))
    assert not listed(api, "networks?name=db")

    for tab, path in (("groups", "/security-groups"), ("routers", "/routers"), ("floating", "/floating-ips")):
        me.open(f"/networks?show={tab}")
        assert me.driver.current_url.endswith(path)

    reader = cloud.admin.create("/identity/v3/users", name="nia-reader", password=PASSWORD)
    cloud.admin("PUT", cloud.grant(reader, api.project, "reader"))
    me.becomes("nia-reader")
    me.open(f"/routers/{router['id']}")
    me.sees_row("web")
    assert not me.script("return document.querySelectorAll('main :is(.actions button, td button, td input)').length")


def routers(cloud: Cloud, me: Person) -> None:
    api, outside = cloud.tenant("rolf", "routes"), cloud.external()
    network_with_subnet(api, "left", "10.1.0.0/24")
    network_with_subnet(api, "right", "10.2.0.0/24")
    me.logs_in("rolf")
    me.goes("Routers")
    me.opens("New router")
    until("the default gateway", lambda: me.value("External network") == "public")
    me.submits({"Name": "edge"})
    me.sees("203.0.113.", "No interfaces yet")
    router = listed(api, "routers")[0]["id"]
    for name in ("left", "right"):
        me.does("Add interface", {"Subnet": name})
        me.sees_row(name)
    assert interfaces(api, router) == ["10.1.0.1", "10.2.0.1"]
    me.does("Remove", row="right")
    assert interfaces(api, router) == ["10.1.0.1"]
    for destination in ("192.168.0.0/24", "192.168.1.0/24"):
        me.does("Add route", {"Destination": destination, "Next hop": " 10.1.0.9"})
    me.does("Remove", row="192.168.1.0/24")
    assert listed(api, "routers")[0]["routes"] == [{"destination": "192.168.0.0/24", "nexthop": "10.1.0.9"}]
    me.does("Clear gateway")
    assert listed(api, "routers")[0]["external_gateway_info"] is None
    me.does("Set gateway", {"External network": "public"})
    me.does("Rename", {"New name": "border"})
    [shown] = listed(api, "routers")
    assert (shown["name"], shown["external_gateway_info"]["network_id"]) == ("border", outside)
    me.opens("Delete")
    me.sends({"Remove its interfaces too": False})
    me.sees_error("border has interfaces")
    me.submits({"Remove its interfaces too": True})
    me.sees("No routers yet")
    assert not listed(api, "routers")
    assert not listed(api, "ports")


def external_networks(cloud: Cloud, me: Person) -> None:
    """A router is down while its gateway's network has no physical network. Operators see that cause."""
    api, unconnected = cloud.tenant("ebba", "edges"), cloud.external()
    network, subnet = network_with_subnet(api, "inside", "10.3.0.0/24")
    router = api.create(f"{NET}/routers", name="edge", external_gateway_info={"network_id": unconnected})
    api("PUT", f"{NET}/routers/{router}/add_router_interface", {"subnet_id": subnet})
    server = api.server("web", networks=[{"uuid": network}])
    api.reaches(server, "ACTIVE")
    me.logs_in("ebba")
    me.open(f"/routers/{router}")
    me.sees("No node has confirmed this router")

    cloud.operator("config", "set", "network.physnets", "physnet1:br-ex")
    me.logs_in_as_operator()
    me.open(f"/routers/{router}")
    me.sees("The gateway's network public has no physical network")
    me.picture("router-without-physical-network")
    me.presses("public")
    me.sees("This external network has no physical network")
    me.picture("network-without-physical-network")
    provider = {"Type": "External", "Physical network": "physnet1", "VLAN": "1207"}
    me.does("New network", {"Name": "uplink", **provider, "Subnet CIDR": "198.51.100.0/24"})
    [uplink] = listed(cloud.admin, "networks?name=uplink")
    me.open(f"/networks/{uplink['id']}")
    me.sees("physnet1", "1207")
    me.sees_no("has no physical network")
    me.open(f"/routers/{router}")
    me.does("Change gateway", {"External network": "uplink"})
    until("an active router", lambda: listed(api, "routers")[0]["status"] == "ACTIVE", 30)
    me.sees("uplink", "Active")
    me.sees_no("has no physical network")

    shared = {"Type": "Shared", "Physical network": "physnet1"}
    me.open("/networks")
    addresses = {"Subnet CIDR": "192.0.2.0/24", "Gateway": "192.0.2.254"}
    me.does("New network", {"Name": "office", **shared, "VLAN": "20", **addresses})
    me.does("New network", {"Name": "leased", **shared, "VLAN": "21", "Addresses": "From the site's DHCP server"})
    [office] = listed(cloud.admin, "subnets?name=office")
    assert (office["gateway_ip"], office["enable_dhcp"]) == ("192.0.2.254", True)
    assert not listed(cloud.admin, f"ports?network_id={office['network_id']}"), "no router takes the site's address"
    [leased] = listed(cloud.admin, "networks?name=leased")
    assert (leased["provider:segmentation_id"], leased["subnets"]) == (21, [])
    for created in (office["network_id"], leased["id"]):
        cloud.admin("DELETE", f"{NET}/networks/{created}")

    # The other parts expect a single external network.
    api("PUT", f"{NET}/routers/{router}", {"router": {"external_gateway_info": None}})
    cloud.admin("DELETE", f"{NET}/networks/{uplink['id']}")
    api("DELETE", f"/compute/v2.1/servers/{server}")


def floating_ips(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("flo", "afloat")
    cloud.external()
    network, subnet = network_with_subnet(api, "inner", "10.3.0.0/24")
    server = api.server("front", networks=[{"uuid": network}])
    balancers = "/load-balancer/v2/lbaas/loadbalancers"
    balancer = api("POST", balancers, {"loadbalancer": {"name": "shop", "vip_subnet_id": subnet}})["loadbalancer"]
    api.reaches(server, "ACTIVE")
    [port] = listed(api, f"ports?device_id={server}")
    me.logs_in("flo")
    me.goes("Floating IPs")
    me.does("Allocate floating IP", {"External network": "public"})
    address = listed(api, "floatingips")[0]["floating_ip_address"]

    # The project has no router: the error offers one, and the association is then repeated.
    me.opens("Associate", row=address)
    me.sends({"Server or load balancer": "front"})
    assert port["id"][:8] not in me.sees_error("has no router", "public")
    me.presses("Connect to a router")
    me.finds("Connect to a router", "h2")
    me.submits()
    me.sees_row(address, "front", port["fixed_ips"][0]["ip_address"])
    assert listed(api, "floatingips")[0]["port_id"] == port["id"]

    me.goes("Routers")
    me.opens("Delete", row="inner-router")
    me.sends()
    me.sees_error("serves floating IP", address)
    assert interfaces(api, listed(api, "routers")[0]["id"]) == ["10.3.0.1"]
    me.presses("Show floating IPs")
    me.sees_row(address, "front")
    me.goes("Floating IPs")
    me.does("Disassociate", row=address)
    me.sees_row(address, "None")
    assert listed(api, "floatingips")[0]["port_id"] is None
    me.does("Associate", {"Server or load balancer": "shop"}, row=address)
    me.sees_row(address, "shop", balancer["vip_address"])
    assert listed(api, "floatingips")[0]["port_id"] == balancer["vip_port_id"]
    me.does("Release", row=address)
    me.sees("No floating IPs yet")
    assert not listed(api, "floatingips")


def security_groups(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("sid", "guarded")
    me.logs_in("sid")
    me.goes("Security groups")
    me.does("New security group", {"Name": "closed"})
    group = listed(api, "security-groups?name=closed")[0]["id"]
    web, db = api.server("web"), api.server("db", security_groups=[{"name": "closed"}])

    def ingress() -> set[tuple[Json, ...]]:
        keys = ("protocol", "port_range_min", "port_range_max", "remote_ip_prefix", "ethertype")
        rules = listed(api, f"security-group-rules?security_group_id={group}&direction=ingress")
        return {tuple(rule[key] for key in keys) for rule in rules}

    me.sees_row("db", "private")
    me.does("Add rule")
    ssh = ("tcp", 22, 22, "0.0.0.0/0", "IPv4")
    assert ingress() == {ssh}
    me.opens("Add rule")
    me.sends()
    assert me.sees_error("already has this rule").endswith("Nothing was changed.")
    me.fills({"Type": "Custom UDP", "Ports": "90-80", "Addresses": "10.0.0.0/33"})
    assert "90-80" in me.rejection("Ports")
    assert "10.0.0.0/33" in me.rejection("Addresses")
    me.submits({"Ports": "53, 8000 \N{EN DASH} 8100", "Addresses": "192.0.2.7 2001:DB8:: / 32"})
    remotes = (("192.0.2.7/32", "IPv4"), ("2001:db8::/32", "IPv6"))
    custom = {("udp", *ports, *remote) for ports in ((53, 53), (8000, 8100)) for remote in remotes}
    assert ingress() == {ssh, *custom}
    me.does("Add rule", {"Type": "ICMP", "Remote": "Security group", "Security group": "default", "IP version": "IPv6"})
    me.sees_row("ICMP", "default", "IPv6")
    me.does("Remove", row="ICMP")
    assert ingress() == {ssh, *custom}
    me.opens("Delete")
    me.sends()
    me.sees_error("closed is in use")

    for server in (web, db):
        api.reaches(server, "ACTIVE")
    with cloud.connected():
        # The URL of the first release.
        me.open(f"/networks?to={db}")
        me.fills({"From": "web", "Protocol": "TCP", "Port": "5432"})
        me.sees("web does not reach db", "5432", "to security group closed")
        me.does("Add rule")
        me.sees("web reaches db")
    source = listed(api, f"ports?device_id={web}")[0]["fixed_ips"]
    [added] = ingress() - {ssh, *custom}
    assert added[:3] == ("tcp", 5432, 5432)
    assert added[3].split("/")[0] in [it["ip_address"] for it in source]


def topology(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("tove", "drawn")
    front, subnet = network_with_subnet(api, "front", "10.1.0.0/24")
    back, inner = network_with_subnet(api, "back", "10.2.0.0/24")
    edge = api.create(f"{NET}/routers", name="edge", external_gateway_info={"network_id": cloud.external()})
    core = api.create(f"{NET}/routers", name="core")
    second = api.create(f"{NET}/ports", network_id=front)
    for router, by in ((edge, {"subnet_id": subnet}), (core, {"subnet_id": inner}), (core, {"port_id": second})):
        api("PUT", f"{NET}/routers/{router}/add_router_interface", by)
    api("POST", "/load-balancer/v2/lbaas/loadbalancers", {"loadbalancer": {"name": "shop", "vip_subnet_id": subnet}})
    cloud.admin("PUT", f"/compute/v2.1/os-quota-sets/{api.project}", {"quota_set": {"instances": 20}})
    me.logs_in("tove")
    me.goes("Topology")
    db = api.server("db", networks=[{"uuid": back}])
    servers = [db, *(api.server(f"web-{number}", networks=[{"uuid": front}]) for number in range(13))]
    me.sees("13 servers", "and 2 more", "shop")
    assert me.script("return [...document.querySelectorAll('.topology .box')].map((it) => it.ariaLabel)") == [
        "External network public",
        "Router edge, connected to public",
        "Private network front, connected to core, edge",
        "Router core",
        "Private network back, connected to core",
    ]
    api.reaches(db, "ACTIVE")
    api.act(db, {"os-stop": None})
    until("the new state", lambda: "Stopped" in me.finds("db", ".topology a").text, 30)

    def is_laid_out() -> bool:
        boxes, width = me.script(BOXES)
        return all(x + w <= width for x, _, w, _ in boxes) and not any(
            x < left + across and left < x + w and y < top + down and top < y + h
            for at, (x, y, w, h) in enumerate(boxes)
            for left, top, across, down in boxes[:at]
        )

    for width in (390, 1440):
        me.screen(width)
        until(f"boxes that fit in {width} pixels without overlaps", is_laid_out)
        me.picture(f"topology-{width}")
    me.presses("db")
    until("the server's page", lambda: me.driver.current_url.endswith(f"/servers/{db}"))
    for server in servers:
        api("DELETE", f"/compute/v2.1/servers/{server}")


PARTS = {
    "networks": networks,
    "routers": routers,
    "external-networks": external_networks,
    "floating-ips": floating_ips,
    "security-groups": security_groups,
    "topology": topology,
}

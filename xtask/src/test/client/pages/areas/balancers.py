"""Load balancers."""

from chromium import until
from cloud import Api, Cloud, Json
from look import TWO_SCREENS, look
from person import Person
from sample import Sample

LBAAS = "/load-balancer/v2/lbaas"
NETWORK = "/network/v2.0"
PAGES = ("/load-balancers", "/load-balancers/{balancer}", "/load-balancers/{balancer}/status")


def populate(_cloud: Cloud, api: Api, sample: Sample) -> None:
    name, subnet = sample["name"], sample["subnet"]
    ports = api("GET", f"{NETWORK}/ports?device_id={sample['server']}&network_id={sample['network']}")["ports"]
    addresses = (ports[0]["fixed_ips"][0]["ip_address"], "192.0.2.200")
    pool = {
        "name": name,
        "protocol": "HTTP",
        "lb_algorithm": "ROUND_ROBIN",
        "members": [{"name": name, "address": it, "protocol_port": 8080} for it in addresses],
        "healthmonitor": {"type": "HTTP", "delay": 5, "timeout": 3, "max_retries": 1},
    }
    listeners = [{"name": name, "protocol": "HTTP", "protocol_port": 80, "default_pool": pool}]
    created = api.create(
        f"{LBAAS}/loadbalancers", name=name, description=name, vip_subnet_id=subnet, listeners=listeners
    )
    api.has_status(f"{LBAAS}/loadbalancers/{created}", "ACTIVE", "provisioning_status")
    sample["balancer"] = created


def balancers(cloud: Cloud, me: Person) -> None:
    api = cloud.tenant("lea", "shop")
    cloud.external()
    network = api.create(f"{NETWORK}/networks", name="shop")
    subnet = api.create(f"{NETWORK}/subnets", name="shop", network_id=network, cidr="10.7.0.0/24", ip_version=4)
    for number in (1, 2, 3):
        networks = [{"uuid": network, "fixed_ip": f"10.7.0.1{number}"}]
        api.reaches(api.server(f"web-{number}", networks=networks), "ACTIVE")

    def listed(path: str) -> Json:
        return api("GET", f"{LBAAS}/{path}")[path.rsplit("/", 1)[-1]]

    def opened_ports() -> list[int]:
        rules = api("GET", f"{NETWORK}/security-group-rules?remote_ip_prefix=10.7.0.0/24")["security_group_rules"]
        return sorted(it["port_range_min"] for it in rules)

    def floating_port() -> Json:
        (address,) = api("GET", f"{NETWORK}/floatingips")["floatingips"]
        return address["port_id"]

    me.logs_in("lea")
    me.goes("Load balancers")
    me.opens("New load balancer")
    members = ["web-1 · 10.7.0.11", "web-2 · 10.7.0.12"]
    me.fills({"Name": "front", "Members": members, "Member port": "8080", "Path to check": "health"})
    me.fills({"Floating IP": "New address from public"})
    me.sees("TCP 8080 from 10.7.0.0/24 in default")
    look(me, "new-load-balancer", TWO_SCREENS)
    me.submits()
    me.is_in_state("Online")
    me.sees("203.0.113.", "Open connections", "HTTP /health every 5 s")
    me.sees_row("10.7.0.12:8080", "web-2", "Online")
    (balancer,), (pool,) = listed("loadbalancers"), listed("pools")
    assert (balancer["vip_subnet_id"], floating_port(), opened_ports()) == (subnet, balancer["vip_port_id"], [8080])

    def states() -> list[tuple[str, int, bool]]:
        return sorted(
            (it["address"], it["weight"], it["admin_state_up"]) for it in listed(f"pools/{pool['id']}/members")
        )

    me.opens("Add members")
    me.fills({"Members": ["web-3 · 10.7.0.13"], "Other addresses": "10.7.0.99,", "Member port": "81"})
    me.submits({"Add missing security group rules": False})
    me.sees("Security groups block the load balancer at 10.7.0.13:81.")
    me.does("Add rule")
    me.sees_no("Security groups block")
    assert opened_ports() == [81, 8080]
    me.does("Set weight", {"Weight": "0"}, row="10.7.0.11")
    me.sees_row("10.7.0.11", "Draining")
    me.does("Disable", row="10.7.0.12")
    me.sees_row("10.7.0.12", "Disabled")
    # The second removal arrives while the first is pending.
    me.selects("10.7.0.13", "10.7.0.99")
    me.presses_for_selection("Remove")
    me.submits()
    assert states() == [("10.7.0.11", 0, True), ("10.7.0.12", 1, False)]

    me.does("Remove monitor", row="Round robin")
    me.sees_row("10.7.0.11", "No monitor")
    me.does("Add monitor", {"Health monitor": "TCP"}, row="Round robin")
    assert [it["type"] for it in listed("healthmonitors")] == ["TCP"]
    me.does("Edit", {"Algorithm": "Least connections"}, row="Round robin")
    assert listed("pools")[0]["lb_algorithm"] == "LEAST_CONNECTIONS"
    me.does("Edit", {"Allowed sources": "192.0.2.0/24; 198.51.100.7"}, row="HTTP 80")
    assert listed("listeners")[0]["allowed_cidrs"] == ["192.0.2.0/24", "198.51.100.7/32"]

    me.opens("Add listener")
    me.fills({"Protocol": "UDP", "Port": "53", "Members": members})
    until("a monitor for UDP", lambda: me.value("Health monitor") == "UDP-CONNECT")
    me.submits()
    assert opened_ports() == [53, 81, 8080]
    me.does("Delete", row="UDP-CONNECT")
    me.does("Add pool", row="UDP 53")
    assert all(it["default_pool_id"] for it in listed("listeners"))
    me.does("Delete", row="UDP 53")
    assert [it["protocol_port"] for it in listed("listeners")] == [80]
    me.presses("Status tree")
    me.sees("Health monitor TCP", "Member 10.7.0.11:8080")

    me.does("Remove floating IP")
    assert floating_port() is None
    me.does("Add floating IP", {"Floating IP": "203.0.113."})
    assert floating_port() == balancer["vip_port_id"]
    me.does("Delete")
    me.sees("A load balancer spreads")
    assert not listed("loadbalancers")


PARTS = {"balancers": balancers}

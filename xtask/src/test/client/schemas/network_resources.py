"""The collections of the network API, valid values of their attributes, and the resources that requests refer to."""

import dataclasses
from typing import Any

from originals import Json

UNKNOWN = "00000000-0000-4000-8000-000000000001"


@dataclasses.dataclass(frozen=True)
class Step:
    """A request. The resource that it creates is `{NAME}` in later ones."""

    line: str
    body: object = None
    name: str = "new"


@dataclasses.dataclass(frozen=True)
class Collection:
    path: str
    one: str
    # The least that a POST needs, and the changes with which a second resource can exist beside that one.
    base: Json
    second: Json = dataclasses.field(default_factory=dict)

    @property
    def many(self) -> str:
        return self.one.replace("policy", "policie") + "s"

    def post(self, label: str = "new", /, **members: object) -> Step:
        return Step(f"POST {self.path}", {self.one: {**self.base, **members}}, label)

    def put(self, label: str = "new", /, **members: object) -> Step:
        return Step(f"PUT {self.path}/{{{label}}}", {self.one: members})

    def act(self, label: str, action: str, /, **members: object) -> Step:
        return Step(f"PUT {self.path}/{{{label}}}/{action}", members)

    def delete(self, label: str) -> Step:
        return Step(f"DELETE {self.path}/{{{label}}}")


NETWORK = Collection("/networks", "network", {})
SUBNET = Collection(
    "/subnets", "subnet", {"network_id": "{empty}", "ip_version": 4, "cidr": "10.1.0.0/24"}, {"cidr": "10.2.0.0/24"}
)
POOL = Collection("/subnetpools", "subnetpool", {"name": "pool", "prefixes": ["10.1.0.0/16"]})
SCOPE = Collection("/address-scopes", "address_scope", {"ip_version": 4})
PORT = Collection("/ports", "port", {"network_id": "{network}"})
ROUTER = Collection("/routers", "router", {})
FLOATING = Collection("/floatingips", "floatingip", {"floating_network_id": "{external}"})
GROUP = Collection("/security-groups", "security_group", {})
RULE = Collection(
    "/security-group-rules",
    "security_group_rule",
    {"security_group_id": "{group}", "direction": "ingress", "protocol": "icmp"},
    {"protocol": "udp"},
)
ADDRESSES = Collection("/address-groups", "address_group", {})
TRUNK = Collection("/trunks", "trunk", {"port_id": "{port}"}, {"port_id": "{port2}"})
QOS = Collection("/qos/policies", "policy", {})
LIMIT = Collection(
    "/qos/policies/{qos}/bandwidth_limit_rules", "bandwidth_limit_rule", {"max_kbps": 1000}, {"direction": "ingress"}
)
MINIMUM = Collection(
    "/qos/policies/{qos}/minimum_bandwidth_rules",
    "minimum_bandwidth_rule",
    {"min_kbps": 2000},
    {"direction": "ingress"},
)
PACKETS = Collection(
    "/qos/policies/{qos}/packet_rate_limit_rules", "packet_rate_limit_rule", {"max_kpps": 10}, {"direction": "ingress"}
)
DSCP = Collection("/qos/policies/{qos}/dscp_marking_rules", "dscp_marking_rule", {"dscp_mark": 8})
RBAC = Collection(
    "/rbac-policies",
    "rbac_policy",
    {"object_type": "network", "object_id": "{empty}", "action": "access_as_shared", "target_tenant": "a" * 32},
    {"target_tenant": "b" * 32},
)
FORWARDING = Collection(
    "/floatingips/{floating}/port_forwardings",
    "port_forwarding",
    {
        "protocol": "tcp",
        "external_port": 80,
        "internal_port": 80,
        "internal_port_id": "{port}",
        "internal_ip_address": "10.0.0.5",
    },
    {"protocol": "udp"},
)
COLLECTIONS = [
    NETWORK,
    SUBNET,
    POOL,
    SCOPE,
    PORT,
    ROUTER,
    FLOATING,
    GROUP,
    RULE,
    ADDRESSES,
    TRUNK,
    QOS,
    LIMIT,
    MINIMUM,
    PACKETS,
    DSCP,
    RBAC,
    FORWARDING,
]


def span(start: str, end: str) -> Json:
    return {"start": start, "end": end}


def route(destination: str, nexthop: str) -> Json:
    return {"destination": destination, "nexthop": nexthop}


def segment(kind: str, physical: str | None = None, number: int | None = None) -> Json:
    named = {"provider:network_type": kind, "provider:physical_network": physical, "provider:segmentation_id": number}
    return {name: value for name, value in named.items() if value is not None}


def subport(port: str, vlan: int = 7, kind: str = "vlan") -> Json:
    return {"port_id": port, "segmentation_type": kind, "segmentation_id": vlan}


# Addresses that a server chooses end in 200 to 249, so that they can be told from requested ones.
PERMANENT = [
    NETWORK.post("empty"),
    NETWORK.post("network"),
    SUBNET.post(
        "subnet", network_id="{network}", cidr="10.0.0.0/24", allocation_pools=[span("10.0.0.200", "10.0.0.249")]
    ),
    NETWORK.post("external", **{"router:external": True}, **segment("flat", "schemas")),
    SUBNET.post(
        "public", network_id="{external}", cidr="192.0.2.0/24", allocation_pools=[span("192.0.2.200", "192.0.2.249")]
    ),
    ROUTER.post("router", external_gateway_info={"network_id": "{external}"}),
    ROUTER.act("router", "add_router_interface", subnet_id="{subnet}"),
    PORT.post("port", fixed_ips=[{"ip_address": "10.0.0.5"}], mac_address="02:00:00:00:00:05"),
    PORT.post("port2", fixed_ips=[{"ip_address": "10.0.0.6"}]),
    FLOATING.post("floating"),
    GROUP.post("group"),
    ADDRESSES.post("addresses", addresses=["10.9.0.0/24"]),
    SCOPE.post("scope"),
    POOL.post("pool", min_prefixlen=20, max_prefixlen=28),
    QOS.post("qos"),
]

MACS = ["02:ab:00:00:00:0c", "02-ab-00-00-00-0c", "02ab.0000.000c", "02ab0000000c", "2:ab:0:0:0:c", "02ab00-00000c"]
FLAGS = (
    "admin_state_up shared router:external port_security_enabled is_default enable_dhcp stateful use_default_subnetpool"
)
# Values by attribute. The variants are derived from the first one.
SAMPLES: dict[str, list[Any]] = {
    **{name: [False] for name in FLAGS.split()},
    **{name: [24, 33, 129] for name in ("prefixlen", "default_prefixlen", "min_prefixlen", "max_prefixlen")},
    **{name: [500, 2**31] for name in ("max_kbps", "max_burst_kbps", "min_kbps", "max_kpps", "max_burst_kpps")},
    **{name: [8, 256, 65536] for name in ("port_range_min", "port_range_max", "external_port", "internal_port")},
    **{name: ["80:80", 80, "81:80"] for name in ("external_port_range", "internal_port_range")},
    **{name: [" pâdded "] for name in ("name", "description", "device_id", "device_owner", "binding:host_id")},
    **{name: ["{project}"] for name in ("project_id", "tenant_id", "target_tenant")},
    **{name: ["{port}"] for name in ("port_id", "internal_port_id")},
    **{name: ["10.0.0.5"] for name in ("fixed_ip_address", "internal_ip_address")},
    **{name: ["slaac"] for name in ("ipv6_ra_mode", "ipv6_address_mode")},
    **{name: ["{group}"] for name in ("security_group_id", "remote_group_id")},
    "action": ["access_as_shared"],
    "address_scope_id": ["{scope}"],
    "addresses": [["10.8.0.0/24"], ["10.8.0.1/24"], ["10.8.0.1"], ["2001:DB8:0::/64"]],
    "allocation_pools": [[span("10.1.0.10", "10.1.0.20")]],
    "allowed_address_pairs": [
        [{"ip_address": "10.7.0.1", "mac_address": MACS[0]}],
        *([{"ip_address": it}] for it in ("10.7.0.1/24", "0.0.0.0/0", "224.0.0.18")),
    ],
    "availability_zone_hints": [["nowhere"]],
    "binding:profile": [{"key": "value"}],
    "binding:vnic_type": ["normal", "macvtap"],
    "cidr": [
        "10.1.0.0/24",
        "10.1.0.9/24",
        "10.1.0.0/255.255.255.0",
        "10.1.0.0",
        "10.1.0.0/31",
        "0.0.0.0/0",
        "224.0.0.0/24",
        "127.0.0.0/24",
        "2001:db8::/64",
    ],
    "default_quota": [256],
    "direction": ["ingress"],
    "dns_domain": ["example.org.", "example.org", "-a.org."],
    "dns_name": ["host", "a_b", "a.b", "123", "host.example.org."],
    "dns_nameservers": [["10.6.0.1"], ["2001:db8::1"], ["0.0.0.0"], [f"10.6.0.{it}" for it in range(1, 40)]],
    "dscp_mark": [10, 11, 58, 64],
    "ethertype": ["IPv6"],
    "external_gateway_info": [
        {"network_id": "{external}", "enable_snat": False, "external_fixed_ips": [{"ip_address": "192.0.2.9"}]}
    ],
    "extra_dhcp_opts": [
        [{"opt_name": "bootfile-name", "opt_value": "boot", "ip_version": 4}],
        [{"opt_name": "router", "opt_value": ""}],
    ],
    "fixed_ips": [[{"subnet_id": "{subnet}", "ip_address": "10.0.0.9"}]],
    "floating_ip_address": ["192.0.2.9", "192.0.2.1", "10.5.0.1", "2001:db8::1"],
    "floating_network_id": ["{external}", "{network}"],
    "gateway_ip": ["10.1.0.1", "10.1.0.0", "10.1.0.255", "10.5.0.1", "010.1.0.1", "2001:db8::1"],
    "host_routes": [
        [route("10.5.0.0/24", "10.1.0.9")],
        [route("10.5.0.1/24", "10.1.0.9")],
        [route("::/0", "2001:db8::1")],
        [route(f"10.5.{it}.0/24", "10.1.0.9") for it in range(99)],
    ],
    "ip_version": [4, 5],
    "mac_address": [*MACS, "00:00:00:00:00:00", "ff:ff:ff:ff:ff:ff"],
    "mtu": [1400, 67, 68, 99999],
    "network_id": ["{empty}"],
    "object_id": ["{empty}"],
    "object_type": ["network"],
    "prefixes": [["10.1.0.0/16"], ["10.1.0.1/16"], ["10.1.0.0/16", "2001:db8::/48"]],
    "protocol": ["tcp", 6, "6", 256, "any", "ip", "icmpv6", "ipv6-frag", "vrrp", "hopopt", "ipip"],
    "provider:network_type": ["vxlan"],
    "provider:physical_network": ["schemas"],
    "provider:segmentation_id": [1999],
    "qos_policy_id": ["{qos}"],
    "remote_address_group_id": ["{addresses}"],
    "remote_ip_prefix": ["10.5.0.0/24", "10.5.0.1/24", "10.5.0.1", "10.5.0.0/255.255.0.0", "0.0.0.0/0", "::/0"],
    "router_id": ["{router}"],
    "routes": [[route("10.5.0.0/24", "10.0.0.9")]],
    "security_groups": [["{group}"]],
    "segments": [[segment("vlan", "schemas", 9)]],
    "service_types": [["compute:nova"]],
    "sub_ports": [[subport("{port2}")]],
    "subnet_id": ["{public}", "{subnet}"],
    "subnetpool_id": ["{pool}", "prefix_delegation"],
    "tags": [["red"]],
}

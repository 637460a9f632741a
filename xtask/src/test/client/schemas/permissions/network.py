"""The probes for Neutron's rules. The rules for attributes follow from a request's body, as in Neutron."""

import dataclasses
from collections.abc import Iterator
from typing import Any

from cloud import Cloud, Scope
from fixtures import FIXTURES, fixture
from originals import Json
from permissions.policy import load_policy
from permissions.probe import Probe

RULES = load_policy("network").requests


def prepare(cloud: Cloud, permanent: Json) -> None:
    for project in ("project", "other_project", "third_project"):
        path = f"/quotas/{permanent[project]}"
        cloud.ok("network", f"PUT {path}", {"quota": dict.fromkeys(cloud.ok("network", f"GET {path}")["quota"], -1)})


def find_attribute_rules(prefix: str, value: object) -> Iterator[str]:
    for item in value if isinstance(value, list) else [value]:
        for name, inner in item.items() if isinstance(item, dict) else ():
            if (rule := f"{prefix}:{name}") in RULES:
                yield rule
                yield from find_attribute_rules(rule, inner)


@dataclasses.dataclass
class Resource:
    """A fixture of the name `name`, and the probes of its routes."""

    name: str
    collection: str
    kind: str
    attributes: Json
    change: Json | None = dataclasses.field(default_factory=lambda: {"name": "other"})
    target: Json = dataclasses.field(default_factory=dict)
    # The prefix of `kind` in the names of rules.
    parent: str = ""

    def __post_init__(self) -> None:
        self.path = f"{self.collection}/{{{self.name}}}"
        FIXTURES[self.name] = lambda cloud, scope: cloud.create(
            "network", scope.fill(self.collection), self.kind, scope.fill(self.attributes)
        )

    def vary(self, name: str, attributes: Json, target: Json) -> Resource:
        return dataclasses.replace(self, name=name, attributes=self.attributes | attributes, target=target)

    def probe(self, line: str, verb: str, attributes: Json | None = None, **more: Any) -> Probe:
        rule = f"{verb}_{self.parent}{self.kind}"
        base = " ".join([rule, *find_attribute_rules(rule, attributes)])
        inspected = {
            key: it for key, it in (attributes or {}).items() if key in ("device_owner", "target_tenant", "project_id")
        }
        body = None if attributes is None else {self.kind: attributes}
        return Probe(line, body, base=base, target=self.target | inspected, **more)

    def create(self, attributes: Json, **more: Any) -> Probe:
        return self.probe(f"POST {self.collection}", "create", self.attributes | attributes, **more)

    def update(self, attributes: Json, **more: Any) -> Probe:
        return self.probe(f"PUT {self.path}", "update", attributes, **more)

    def set_each(self, attributes: Json, **more: Any) -> list[Probe]:
        """A creation and an update with each attribute."""
        return [send({name: it}, **more) for name, it in attributes.items() for send in (self.create, self.update)]

    def show_each(self, fields: str, **more: Any) -> list[Probe]:
        return [
            self.probe(f"GET {path}", "get", rules=f"get_{self.kind}:{field}", shows=f'"{field}"', **more)
            for field in fields.split()
            for path in (self.path, f"{self.collection}?id={{{self.name}}}")
        ]

    def access(self) -> Iterator[Probe]:
        """All requests for the existing resource."""
        yield self.probe(f"GET {self.collection}", "get", shows=f'"id": "{{{self.name}}}"')
        yield self.probe(f"GET {self.path}", "get")
        yield self.probe(f"DELETE {self.path}", "delete")
        if self.change:
            yield self.update(self.change)
        if f"get_{self.kind}:tags" in RULES:
            yield from self.tag(
                self.path, {verb: f"{verb}_{self.kind}:tags" for verb in ("get", "create", "update", "delete")}
            )

    def tag(self, path: str, rules: dict[str, str]) -> Iterator[Probe]:
        tagged = f"tagged_{self.name}"
        FIXTURES[tagged] = lambda cloud, scope: cloud.ok("network", scope.fill(f"PUT {self.path}/tags/tag"))
        for method, verb in {"GET": "get", "POST": "create", "PUT": "update", "DELETE": "delete"}.items():
            body = {"tags": ["other"]} if verb in ("create", "update") else None
            probe = Probe(f"{method} {path}/tags", body, base=rules[verb], target=self.target, needs=tagged)
            yield probe
            if method != "POST":
                yield dataclasses.replace(probe, line=probe.line + ("/other" if body else "/tag"), body=None)


@fixture
def next_vlan(cloud: Cloud, scope: Scope) -> object:
    return next(scope.numbers) + 1


@fixture
def next_mac(cloud: Cloud, scope: Scope) -> object:
    return "02:00:00:00:" + next(scope.numbers).to_bytes(2).hex(":")


@fixture
def external_address(cloud: Cloud, scope: Scope) -> object:
    used = {
        ip["ip_address"]
        for it in cloud.ok("network", scope.fill("GET /ports?network_id={public}"))["ports"]
        for ip in it["fixed_ips"]
    }
    return min({f"198.18.1.{it}" for it in range(256)} - used)


@fixture
def interface(cloud: Cloud, scope: Scope) -> object:
    cloud.ok("network", scope.fill("PUT /routers/{router}/add_router_interface"), {"subnet_id": scope["subnet"]})
    return scope["subnet"]


@fixture
def port_address(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("network", scope.fill("GET /ports/{port}"))["port"]["fixed_ips"][0]["ip_address"]


@fixture
def agent(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("network", "GET /agents")["agents"][0]["id"]


SHARED = {"shared": True}
THIRD = {"project_id": "{third_project}"}
EXTERNAL = {"router:external": True}
PROVIDER = {
    "provider:network_type": "vlan",
    "provider:physical_network": "schemas",
    "provider:segmentation_id": "{next_vlan}",
}
POOLS = [{"start": "10.60.0.100", "end": "10.60.0.200"}]

NETWORK = Resource("own_network", "/networks", "network", {})
SUBNET = Resource(
    "subnet",
    "/subnets",
    "subnet",
    {"network_id": "{own_network}", "cidr": "10.60.0.0/24", "ip_version": 4, "allocation_pools": POOLS},
)
PORT = Resource("own_port", "/ports", "port", {"network_id": "{own_network}", "security_groups": []})
ROUTER = Resource("router", "/routers", "router", {})
FLOATING_IP = Resource(
    "floating_ip", "/floatingips", "floatingip", {"floating_network_id": "{public}"}, {"description": "text"}
)
GROUP = Resource("security_group", "/security-groups", "security_group", {"name": "{unique}"})
GROUP_RULE = Resource(
    "rule",
    "/security-group-rules",
    "security_group_rule",
    {"security_group_id": "{security_group}", "direction": "ingress"},
    None,
)
ADDRESS_GROUP = Resource("address_group", "/address-groups", "address_group", {"addresses": ["192.0.2.0/24"]})
SCOPE = Resource("address_scope", "/address-scopes", "address_scope", {"name": "scope", "ip_version": 4})
POOL = Resource("pool", "/subnetpools", "subnetpool", {"name": "pool", "prefixes": ["10.70.0.0/16", "10.72.0.0/16"]})
QOS = Resource("qos_policy", "/qos/policies", "policy", {"name": "policy"})
SUBPORT = {"port_id": "{own_port}", "segmentation_type": "vlan", "segmentation_id": 5}
TRUNK = Resource("trunk", "/trunks", "trunk", {"port_id": "{port}"})
FULL_TRUNK = TRUNK.vary("full_trunk", {"sub_ports": [SUBPORT]}, {})
GRANT = {"object_type": "network", "object_id": "{own_network}", "action": "access_as_shared"}
RBAC = Resource(
    "rbac",
    "/rbac-policies",
    "rbac_policy",
    GRANT | {"target_tenant": "{third_project}"},
    {"target_tenant": "{other_project}"},
)
FORWARDING = Resource(
    "forwarding",
    "/floatingips/{floating_ip}/port_forwardings",
    "port_forwarding",
    {
        "internal_port_id": "{port}",
        "internal_ip_address": "{port_address}",
        "internal_port": 80,
        "external_port": 80,
        "protocol": "tcp",
    },
    {"external_port": 81},
    parent="floatingip_",
)
QOS_RULES = [
    Resource(kind, f"{QOS.path}/{kind}s", kind, values, values, parent="policy_")
    for kind, values in {
        "bandwidth_limit_rule": {"max_kbps": 1000},
        "dscp_marking_rule": {"dscp_mark": 8},
        "minimum_bandwidth_rule": {"min_kbps": 1000},
    }.items()
]
OWNED = [
    NETWORK,
    SUBNET,
    PORT,
    ROUTER,
    FLOATING_IP,
    GROUP,
    GROUP_RULE,
    ADDRESS_GROUP,
    SCOPE,
    POOL,
    QOS,
    TRUNK,
    RBAC,
    FORWARDING,
    *QOS_RULES,
]

# The project's resources that all projects see.
OFFERED = [it.vary(f"offered_{it.kind}", SHARED, SHARED) for it in (NETWORK, SCOPE, POOL, QOS)]
OFFERED_SUBNET = SUBNET.vary("offered_subnet", {"network_id": "{offered_network}"}, SHARED)
UPLINK = NETWORK.vary("uplink", EXTERNAL | PROVIDER, EXTERNAL)
UPLINK_SUBNET = SUBNET.vary("uplink_subnet", {"network_id": "{uplink}"}, EXTERNAL)
# Another project's port on the project's network.
GUEST_PORT = PORT.vary("guest_port", {"network_id": "{offered_network}"} | THIRD, SHARED | THIRD)
# The project's port on another project's network.
SHARED_NETWORK = NETWORK.vary("shared_network", SHARED | THIRD, SHARED | THIRD)
SHARED_SUBNET = SUBNET.vary("shared_subnet", {"network_id": "{shared_network}"} | THIRD, SHARED | THIRD)
HOSTED_PORT = PORT.vary(
    "hosted_port", {"network_id": "{shared_network}"}, SHARED | {"network:project_id": "{third_project}"}
)

PORT_ATTRIBUTES: Json = {
    "device_id": "device",
    "device_owner": "network:dhcp",
    "mac_address": "{next_mac}",
    "fixed_ips": [{"ip_address": "10.60.0.9"}],
    "port_security_enabled": False,
    "allowed_address_pairs": [{"ip_address": "10.60.0.8", "mac_address": "{next_mac}"}],
    "binding:host_id": "{host}",
    "binding:profile": {"key": "value"},
    "binding:vnic_type": "normal",
}
GATEWAYS: list[Json] = [{}, {"enable_snat": False}, {"external_fixed_ips": [{"ip_address": "{external_address}"}]}]
ROUTES = {"router": {"routes": [{"destination": "192.0.2.0/24", "nexthop": "10.60.0.9"}]}}


def list_attribute_probes() -> Iterator[Probe]:
    yield from NETWORK.set_each(SHARED | {"port_security_enabled": False})
    yield from (NETWORK.create(it) for it in (PROVIDER, EXTERNAL | PROVIDER, {"segments": [PROVIDER]}))
    yield UPLINK.vary("default_uplink", {"is_default": True}, EXTERNAL).update({"is_default": False})
    yield NETWORK.create(EXTERNAL | PROVIDER | {"is_default": True})
    yield UPLINK.update({"router:external": False})
    yield from UPLINK.show_each(" ".join(PROVIDER))
    yield from SUBNET.set_each({"service_types": ["compute:nova"]})
    yield from (it.create({}) for it in (OFFERED_SUBNET, UPLINK_SUBNET))
    for port, subnet in ((PORT, SUBNET), (HOSTED_PORT, SHARED_SUBNET)):
        yield from port.set_each(PORT_ATTRIBUTES, needs=subnet.name)
        yield from port.set_each({"fixed_ips": [{"subnet_id": f"{{{subnet.name}}}"}], "device_owner": "other"})
    yield PORT.create({"network_id": "{uplink}"}, needs="uplink_subnet")
    yield PORT.vary("bound_port", {}, {"device_owner": "compute:nova"}).probe("DELETE /ports/{server_port}", "delete")
    yield from PORT.show_each("binding:vif_type binding:vif_details binding:host_id binding:profile")
    for gateway in GATEWAYS:
        yield from ROUTER.set_each({"external_gateway_info": {"network_id": "{public}"} | gateway})
    yield FLOATING_IP.create({"floating_ip_address": "{external_address}"})
    yield from SCOPE.set_each(SHARED)
    yield from QOS.set_each(SHARED)
    yield from (POOL.create(it) for it in (SHARED, {"is_default": True, "prefixes": ["2001:db8::/48"]}))
    yield POOL.update({"is_default": True})
    yield from RBAC.set_each({"target_tenant": "*"})
    yield from (
        it.create(THIRD, refusal=400) for it in (NETWORK, ROUTER, FLOATING_IP, GROUP, ADDRESS_GROUP, SCOPE, POOL, QOS)
    )


def list_unsupported_probes() -> Iterator[Probe]:
    """The attributes of extensions that the cell does not announce."""
    router = dict.fromkeys(["distributed", "ha", "enable_default_route_bfd", "enable_default_route_ecmp"], True)
    port = {"hints": {"openvswitch": {}}, "trusted": True, "pvlan_type": "isolated", "pvlan_community": "name"}
    yield from NETWORK.set_each({"pvlan": True})
    yield from (NETWORK.update(it) for it in (PROVIDER, {"segments": [PROVIDER]}))
    yield from UPLINK.show_each("pvlan segments")
    yield from SUBNET.set_each({"segment_id": "{network}", "leak_routes": True})
    yield from SUBNET.show_each("segment_id")
    yield from PORT.set_each(port | {"data_plane_status": "ACTIVE"})
    yield from PORT.show_each(" ".join([*port, "resource_request"]))
    yield from ROUTER.set_each(router | {"evpn_vni": 5})
    yield from ROUTER.show_each("distributed ha evpn_vni")
    yield from FLOATING_IP.set_each({"router_id": "{router}"})
    yield from RBAC.set_each({"target_project": "*"})


def list_other_probes() -> Iterator[Probe]:
    yield from QOS.tag(
        "/policies/{qos_policy}", {it: f"{it}_policy:tags" for it in ("get", "create", "update", "delete")}
    )
    # Neutron has no tags on rules.
    changes = dict.fromkeys(["create", "update", "delete"], "create_security_group_rule")
    yield from GROUP_RULE.tag(GROUP_RULE.path, changes | {"get": "get_security_group_rule"})
    for rule in QOS_RULES:
        path = f"/qos/alias-{rule.kind.replace('_', '-')}s/{{{rule.name}}}"
        yield from (Probe(f"{method} {path}") for method in ("GET", "DELETE"))
        yield Probe(f"PUT {path}", {f"alias_{rule.kind}": rule.change})
    yield Probe(f"PUT {ADDRESS_GROUP.path}/add_addresses", {"addresses": ["198.51.100.0/24"]})
    yield Probe(f"PUT {ADDRESS_GROUP.path}/remove_addresses", ADDRESS_GROUP.attributes)
    yield Probe(f"PUT {POOL.path}/add_prefixes", {"prefixes": ["10.74.0.0/16"]})
    yield Probe(f"PUT {POOL.path}/remove_prefixes", {"prefixes": ["10.72.0.0/16"]})
    yield Probe(f"PUT {ROUTER.path}/add_router_interface", {"subnet_id": "{subnet}"})
    yield Probe(f"PUT {ROUTER.path}/remove_router_interface", {"subnet_id": "{interface}"})
    yield from (Probe(f"PUT {ROUTER.path}/{it}_extraroutes", ROUTES, needs="interface") for it in ("add", "remove"))
    yield Probe(f"GET {TRUNK.path}/get_subports")
    yield Probe(f"PUT {TRUNK.path}/add_subports", {"sub_ports": [SUBPORT]})
    yield Probe(f"PUT {FULL_TRUNK.path}/remove_subports", {"sub_ports": [SUBPORT]})
    yield Probe("GET /agents", shows="{agent}")
    yield Probe("GET /network-ip-availabilities", shows="{network}")
    for path in [
        "/agents/{agent}",
        "/agents/{agent}/l3-routers",
        "/agents/{agent}/dhcp-networks",
        "/networks/{network}/dhcp-agents",
        "/routers/{router}/l3-agents",
        "/network-ip-availabilities/{network}",
        "/availability_zones",
        "/service-providers",
        "/qos/rule-types",
        "/extensions",
    ]:
        yield Probe(f"GET {path}")
    yield Probe("PUT /agents/{agent}", {"agent": {"admin_state_up": True}})
    yield Probe("DELETE /agents/{agent}", is_unsupported=True)
    # Neutron's handlers demand an administrator for a rule type's details, and skip `get_quota` for the own project.
    yield Probe("GET /qos/rule-types/bandwidth_limit", rules="admin_only")
    yield Probe("GET /quotas", target=THIRD)
    yield from (
        Probe(f"GET /quotas/{{project}}{it}", base="admin_or_owner")
        for it in ("", "/default", "/details", "/details.json")
    )
    yield Probe("PUT /quotas/{project}", {"quota": {"network": -1}})
    # It restores the limits, so it is the last probe.
    yield Probe("DELETE /quotas/{project}")


PROBES = [
    *(it.create({}) for it in [*OWNED, HOSTED_PORT]),
    *(
        probe
        for it in [*OWNED, *OFFERED, OFFERED_SUBNET, UPLINK, UPLINK_SUBNET, GUEST_PORT, HOSTED_PORT]
        for probe in it.access()
    ),
    *list_attribute_probes(),
    *(dataclasses.replace(it, is_unsupported=True) for it in list_unsupported_probes()),
    *list_other_probes(),
]

"""The requests that the network API and Neutron both get. A case is a list of steps, of which the last is compared."""

from collections.abc import Iterator
from typing import Any

from network_resources import (
    ADDRESSES,
    DSCP,
    FLOATING,
    FORWARDING,
    GROUP,
    LIMIT,
    MINIMUM,
    NETWORK,
    POOL,
    PORT,
    QOS,
    RBAC,
    ROUTER,
    RULE,
    SAMPLES,
    SCOPE,
    SUBNET,
    TRUNK,
    UNKNOWN,
    Collection,
    Step,
    route,
    segment,
    span,
    subport,
)
from originals import Json

Case = list[Step]

# Each filter selects the same entries on both servers.
READ_ONLY = {
    "/agents?host=none": "agents",
    "/availability_zones?name=none": "availability_zones",
    "/network-ip-availabilities?network_id={empty}": "network_ip_availabilities",
}
QUERIES = """limit=0 limit=-1 limit=x limit=+1 limit=1 limit=2 limit=3 limit=1&page_reverse=True limit=3&page_reverse=True
    limit=1&marker={new} limit=1&marker={second} limit=1&marker={new}&page_reverse=True
    limit=1&marker={second}&page_reverse=True limit=1&marker= limit=1&marker={unknown}
    sort_key=id&sort_dir=up sort_dir=asc sort_key=&sort_dir= sort_key=colour&sort_dir=asc colour=red fields= fields=id
    fields=colour fields=id&fields=colour tags=red tags-any=red not-tags=red not-tags-any=red tags=
    changed_since=2001-01-01T00:00:00 changed_since=2999-01-01T00:00:00Z changed_since=x
    sort_key=id&sort_dir=desc&limit=1 sort_key=id&sort_dir=desc&limit=1&marker={second}"""


def vary(value: Any) -> Iterator[Any]:
    """Empty values, values of other types, and other spellings of `value`; the same for each of its parts."""
    yield from (None, "", 0, "x", [], {})
    if isinstance(value, bool):
        yield from (True, " No ")
    elif isinstance(value, int):
        yield from (f" {value}", value + 0.5, -1, True)
    elif isinstance(value, str):
        yield from (UNKNOWN if value.startswith("{") else value.upper(), "x" * 256)
    elif isinstance(value, list):
        yield from (False, value[0], value * 2)
        yield from ([it] for it in vary(value[0]))
    else:
        yield {**value, "colour": "red"}
        for name, member in value.items():
            yield {key: it for key, it in value.items() if key != name}
            yield from ({**value, name: it} for it in vary(member))


def derive(collection: Collection, attributes: dict[str, Json]) -> Iterator[Case]:
    """The cases that follow from the definitions of a collection's attributes."""
    path = collection.path
    create = collection.post()
    for name, rules in {**attributes, "colour": {}}.items():
        if name in ("tags-any", "not-tags", "not-tags-any"):
            continue
        is_writable = rules.get("allow_post") or rules.get("allow_put")
        values = [*SAMPLES[name], *vary(SAMPLES[name][0])] if is_writable else ["x"]
        for value in values if rules.get("allow_post") else values[:1]:
            yield [collection.post(**{name: value})]
        # Neutron has definitions for updates of rules, but no implementation.
        if collection is RULE:
            continue
        for value in values if rules.get("allow_put") else values[:1]:
            yield [create, collection.put(**{name: value})]
    for name in collection.base:
        yield [Step(create.line, {collection.one: {key: it for key, it in collection.base.items() if key != name}})]
    second = {**collection.base, **collection.second}
    bodies: list[object] = [
        [],
        {collection.one: None},
        {collection.one: []},
        {collection.one: collection.base, "colour": "red"},
        {collection.many: []},
        {collection.many: [collection.base, second]},
        {collection.many: [collection.base, collection.base]},
        {collection.many: [{collection.one: collection.base}]},
    ]
    yield from ([Step(create.line, body)] for body in bodies)
    yield from ([create, step] for step in (collection.put(), collection.put("unknown"), collection.delete("unknown")))
    yield from ([create, Step(f"GET {path}/{it}")] for it in ("{new}", "{new}?fields=id", "{unknown}", "x"))
    yield [create, collection.delete("new")]
    # A policy has at most one rule of this type.
    if collection is DSCP:
        return
    queries = QUERIES.split()
    for name, rules in attributes.items():
        if rules.get("is_filter"):
            queries += [f"{name}={{new.{name}}}", f"{name}=", f"{name}=x"]
        if rules.get("is_sort_key"):
            queries.append(f"sort_key={name}&sort_dir=desc")
    both = [create, collection.post("second", **collection.second)]
    yield from ([*both, Step(f"GET {path}?id={{new}}&id={{second}}&{query}")] for query in queries)


def list_reads(attributes: dict[str, dict[str, Json]]) -> Iterator[Case]:
    """The filters and sort keys of the collections in which nothing can be created."""
    for path, name in READ_ONLY.items():
        for attribute, rules in attributes[name].items():
            if rules.get("is_filter"):
                yield [Step(f"GET {path}&{attribute}=1")]
            if rules.get("is_sort_key"):
                yield [Step(f"GET {path}&sort_key={attribute}&sort_dir=asc")]


def list_actions() -> Iterator[Case]:
    """Variants of the bodies that have no definition."""
    routed = [SUBNET.post("inner"), ROUTER.post(), ROUTER.act("new", "add_router_interface", subnet_id="{inner}")]
    routes = {"routes": [route("10.5.0.0/24", "10.1.0.9")]}
    quota = "/quotas/" + "c" * 32
    for *setup, last in [
        routed,
        [*routed, ROUTER.act("new", "remove_router_interface", subnet_id="{inner}")],
        [*routed, ROUTER.act("new", "add_extraroutes", router=routes)],
        [POOL.post(), POOL.act("new", "add_prefixes", prefixes=["10.3.0.0/16"])],
        [POOL.post(), POOL.act("new", "remove_prefixes", prefixes=["10.1.0.0/17"])],
        [ADDRESSES.post(), ADDRESSES.act("new", "add_addresses", addresses=["10.3.0.0/16"])],
        [TRUNK.post(), TRUNK.act("new", "add_subports", sub_ports=[subport("{port2}")])],
        [
            TRUNK.post(sub_ports=[subport("{port2}")]),
            TRUNK.act("new", "remove_subports", sub_ports=[subport("{port2}")]),
        ],
        [POOL.post(), POOL.act("new", "tags", tags=["red"])],
        [Step(f"PUT {quota}", {"quota": {"network": 5, "force": False}})],
    ]:
        yield from ([*setup, Step(last.line, it)] for it in [last.body, *vary(last.body)] if isinstance(it, dict))


def attach(router: str = "new", **members: object) -> Step:
    return ROUTER.act(router, "add_router_interface", **members)


def detach(router: str = "router", **members: object) -> Step:
    return ROUTER.act(router, "remove_router_interface", **members)


def allocate(**members: object) -> Step:
    return Step("POST /subnets", {"subnet": {"network_id": "{empty}", "ip_version": 4, **members}})


V6: Json = {"ip_version": 6, "cidr": "2001:db8::/64"}
SLAAC: Json = {**V6, "ipv6_ra_mode": "slaac", "ipv6_address_mode": "slaac"}
ASSOCIATE = FLOATING.post(port_id="{port}")
TRUNKED = TRUNK.post(sub_ports=[subport("{port2}")])

# Combinations of attributes, and conflicts with other resources.
SCENARIOS: list[Case] = [
    *(
        [NETWORK.post(**it)]
        for it in (
            segment("flat", "schemas"),
            segment("flat"),
            segment("flat", "other"),
            segment("vlan", "schemas", 5000),
            segment("vxlan", None, 1999),
        )
    ),
    [NETWORK.post(**segment("vlan", "schemas", 9))] * 2,
    [NETWORK.post(**segment("vlan", "schemas", 9)), NETWORK.put(**segment("vlan", "schemas", 9))],
    [NETWORK.post(project_id="a" * 32, tenant_id="b" * 32)],
    [NETWORK.put("external", **{"router:external": False})],
    [NETWORK.delete("network")],
    [NETWORK.post(mtu=1000), SUBNET.post("inner", network_id="{new}", **V6)],
    [Step("GET /networks/{network}/tags/none")],
    [POOL.post(), POOL.act("new", "tags", tags=[str(it) for it in range(99)])],
    [Step("GET /extensions/none")],
    [SUBNET.post(), SUBNET.post(cidr="10.1.0.0/25")],
    *(
        [SUBNET.post(allocation_pools=it)]
        for it in (
            [span("10.1.0.9", "10.1.0.5")],
            [span("10.1.0.9", "10.1.1.5")],
            [span("10.1.0.9", "10.1.0.255")],
            [span("10.1.0.1", "10.1.0.5")],
            [span("10.1.0.2", "10.1.0.5"), span("10.1.0.4", "10.1.0.9")],
            [span("2001:db8::2", "2001:db8::5")],
        )
    ),
    *([SUBNET.post(cidr=it, enable_dhcp=False)] for it in ("10.1.0.0/31", "10.1.0.0/32", "10.1.0.1")),
    *(
        [SUBNET.post(**{**SLAAC, **it})]
        for it in list[Json](
            [
                {},
                {"cidr": "2001:db8::/80"},
                {"enable_dhcp": False},
                {"ipv6_ra_mode": "dhcpv6-stateful"},
                {"gateway_ip": "fe80::1"},
            ]
        )
    ),
    [SUBNET.post(**V6)],
    [SUBNET.put("subnet", gateway_ip="10.0.0.2")],
    [SUBNET.delete("subnet")],
    *([allocate(subnetpool_id="{pool}", prefixlen=it)] for it in (19, "24", 29)),
    [allocate(subnetpool_id="{pool}", ip_version=6)],
    [allocate(subnetpool_id="{pool}", use_default_subnetpool=True)],
    [allocate(subnetpool_id="{pool}", allocation_pools=[span("10.1.0.2", "10.1.0.5")])],
    [allocate(subnetpool_id="{pool}", network_id="{network}")],
    [allocate(subnetpool_id="{pool}"), POOL.delete("pool")],
    [allocate(subnetpool_id="{pool}"), POOL.act("pool", "remove_prefixes", prefixes=["10.1.0.0/16"])],
    [POOL.post("small", default_quota=4), allocate(subnetpool_id="{small}", prefixlen=24)],
    [POOL.post(min_prefixlen=24, max_prefixlen=20)],
    [POOL.post(is_default=True)] * 2,
    [POOL.post(address_scope_id="{scope}")] * 2,
    [POOL.post(address_scope_id="{scope}", prefixes=["2001:db8::/48"])],
    [POOL.post(address_scope_id="{scope}"), SCOPE.delete("scope")],
    [POOL.put("pool", prefixes=["10.3.0.0/16"])],
    [SCOPE.post(shared=True), SCOPE.put(shared=False)],
    *([PORT.post(fixed_ips=[{"ip_address": it}])] for it in ("10.0.0.5", "10.0.0.0", "10.0.0.255", "10.5.0.1")),
    [PORT.post(fixed_ips=[{"subnet_id": "{subnet}", "ip_address": "10.5.0.1"}])],
    [PORT.post(fixed_ips=[{"subnet_id": "{public}"}])],
    [PORT.post(mac_address="02:00:00:00:00:05")],
    [PORT.post(port_security_enabled=False, security_groups=["{group}"])],
    [PORT.post(port_security_enabled=False, allowed_address_pairs=[{"ip_address": "10.7.0.1"}])],
    [PORT.post(allowed_address_pairs=[{"ip_address": f"10.7.0.{it}"} for it in range(200)])],
    [PORT.put("port", port_security_enabled=False)],
    [PORT.post(port_security_enabled=False), PORT.put(security_groups=["{group}"])],
    [SUBNET.post(**SLAAC), PORT.post(network_id="{empty}", fixed_ips=[{"ip_address": "2001:db8::9"}])],
    [SUBNET.post(cidr="10.1.0.0/30", enable_dhcp=False), *[PORT.post(network_id="{empty}")] * 2],
    [SUBNET.post(service_types=["compute:nova"]), PORT.post(network_id="{empty}")],
    [GROUP.post(stateful=False), PORT.post(security_groups=["{new}", "{group}"])],
    [PORT.post(security_groups=["{group}"]), GROUP.delete("group")],
    [PORT.post(security_groups=["{group}"]), GROUP.put("group", stateful=False)],
    [GROUP.post(name="Default")],
    [GROUP.post(), GROUP.put(name="default")],
    [RULE.post()] * 2,
    *(
        [RULE.post(protocol=protocol, port_range_min=low, port_range_max=high)]
        for protocol in (None, "tcp", "icmp", "gre", "sctp")
        for low, high in ((0, 0), (0, 80), (90, 80), (80, None), (None, 80), (1, 65535))
    ),
    [RULE.post(remote_group_id="{group}", remote_ip_prefix="10.5.0.0/24")],
    [RULE.post(remote_group_id="{group}", remote_ip_prefix="")],
    [RULE.post(remote_address_group_id="{addresses}"), ADDRESSES.delete("addresses")],
    [ADDRESSES.act("addresses", "add_addresses", addresses=["10.9.0.0/24"])],
    [ADDRESSES.act("addresses", "remove_addresses", addresses=["10.3.0.0/24"])],
    [ROUTER.delete("router")],
    [ROUTER.post(external_gateway_info={"network_id": "{network}"})],
    [attach("router", subnet_id="{subnet}")],
    [attach("router", subnet_id="{subnet}", port_id="{port}")],
    [ROUTER.post(), attach(subnet_id="{subnet}")],
    [SUBNET.post(gateway_ip=None), attach("router", subnet_id="{new}")],
    [SUBNET.post(cidr="10.0.0.0/25"), attach("router", subnet_id="{new}")],
    [SUBNET.post("inner", **V6, ipv6_address_mode="slaac"), ROUTER.post(), attach(subnet_id="{inner}")],
    [PORT.post(fixed_ips=[]), attach("router", port_id="{new}")],
    [PORT.post("used", device_id="x", device_owner="x"), ROUTER.post(), attach(port_id="{used}")],
    [PORT.post("used"), ROUTER.post(), attach(port_id="{used}"), PORT.delete("used")],
    [PORT.post("used"), ROUTER.post(), attach(port_id="{used}"), detach("new", port_id="{used}", subnet_id="{public}")],
    [PORT.post("used"), ROUTER.post(), attach(port_id="{used}"), detach("new", port_id="{used}", subnet_id=None)],
    [
        PORT.post("used"),
        ROUTER.post(),
        attach(port_id="{used}"),
        ROUTER.put(routes=SAMPLES["routes"][0]),
        detach("new", port_id="{used}"),
    ],
    [ROUTER.put("router", routes=[route(f"10.5.{it}.0/24", "10.0.0.9") for it in range(250)])],
    [detach(port_id="{port}")],
    [detach(subnet_id="{public}")],
    *(
        [ASSOCIATE, it]
        for it in (
            ASSOCIATE,
            detach(subnet_id="{subnet}"),
            ROUTER.put("router", external_gateway_info={}),
            FORWARDING.post(),
            FLOATING.put(),
        )
    ),
    [FLOATING.post(port_id="{port}", fixed_ip_address="10.0.0.6")],
    [SUBNET.post(), PORT.post(network_id="{empty}"), FLOATING.post(port_id="{new}")],
    [
        NETWORK.post(**{"router:external": True}, **segment("vlan", "schemas", 9)),
        FLOATING.post(floating_network_id="{new}"),
    ],
    *([FORWARDING.post(), it] for it in (FORWARDING.post(), FLOATING.put("floating", port_id="{port2}"), ASSOCIATE)),
    *([TRUNKED, it] for it in (TRUNK.post(), TRUNK.post(port_id="{port2}"), PORT.delete("port"), PORT.delete("port2"))),
    [PORT.post("third"), TRUNKED, TRUNK.act("new", "add_subports", sub_ports=[subport("{third}")])],
    [PORT.post("third"), TRUNKED, TRUNK.post(port_id="{third}", sub_ports=[subport("{port2}")])],
    [TRUNK.post(admin_state_up=False), TRUNK.act("new", "add_subports", sub_ports=[subport("{port2}")])],
    [QOS.post(is_default=True)] * 2,
    [NETWORK.post(qos_policy_id="{qos}"), QOS.delete("qos")],
    [LIMIT.post()] * 2,
    [LIMIT.post(), MINIMUM.post()],
    [RBAC.post()] * 2,
    [RBAC.post("grant"), PORT.post(network_id="{empty}", project_id="a" * 32), RBAC.delete("grant")],
    [Step("PUT /quotas/{project}", {"quota": {"network": 1, "check_limit": True}})],
    [Step("PUT /quotas/" + "d" * 32, {"quota": {"network": 0}}), NETWORK.post(project_id="d" * 32)],
]

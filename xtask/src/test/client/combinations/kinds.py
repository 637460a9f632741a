"""The API of each kind in the cell's registry. A kind that is missing here fails the suite."""

from collections.abc import Callable
from dataclasses import dataclass

from lab import COMPUTE, IMAGES, NETWORK, VOLUME, Json, User
from turn import Turn


@dataclass(frozen=True)
class Kind:
    path: str
    # The member of a request that has the attributes, if they are not at its top.
    envelope: str
    describe: Callable[[Turn], Json]


def label(turn: Turn) -> Json:
    return {"name": turn.name, "description": "déjà vu"}


def describe_server(turn: Turn) -> Json:
    server = label(turn) | {
        "flavorRef": turn.choose(["plain"] * 8 + ["ephemeral"] * 2 + ["oversized"]),
        "imageRef": turn.lab.image,
        "networks": [
            (turn.choose([{}, turn.maybe("port", "port")]) or {"uuid": turn.pick_network()}) | {"tag": "first"}
        ],
        "metadata": {"tier": "web"},
        "tags": ["walk"],
        "config_drive": turn.flip(),
        "user_data": "IyEvYmluL3No",
        "hostname": "guest",
        "accessIPv4": "198.51.100.7",
    }
    if turn.flip():
        root = {"source_type": "image", "uuid": server.pop("imageRef"), "destination_type": "volume", "volume_size": 1}
        server["block_device_mapping_v2"] = [root | {"boot_index": 0, "delete_on_termination": turn.flip()}]
    return server


def describe_volume(turn: Turn) -> Json:
    sources = [
        ("snapshot_id", "snapshot"),
        ("source_volid", "volume"),
        ("imageRef", "image"),
        ("backup_id", "volume backup"),
    ]
    return label(turn) | {"size": 1, "metadata": {"tier": "db"}} | turn.maybe(*turn.choose(sources))


def describe_copy(turn: Turn) -> Json:
    return label(turn) | {"volume_id": turn.pick("volume"), "force": True, "metadata": {"tier": "copy"}}


def describe_subnet(turn: Turn) -> Json:
    addresses = turn.maybe("subnetpool_id", "subnet pool") or {"cidr": f"10.1.{turn.random.randrange(250)}.0/24"}
    return (
        label(turn)
        | addresses
        | {
            "network_id": turn.pick("network"),
            "ip_version": 4,
            "dns_nameservers": ["192.0.2.53"],
            "host_routes": [{"destination": "198.51.100.0/24", "nexthop": "10.1.0.9"}],
        }
    )


def describe_port(turn: Turn) -> Json:
    return (
        label(turn)
        | turn.maybe("qos_policy_id", "QoS policy")
        | {
            "network_id": turn.pick_network(),
            "security_groups": list(turn.maybe("id", "security group").values()),
            "extra_dhcp_opts": [{"opt_name": "ntp-server", "opt_value": "192.0.2.123"}],
        }
    )


def describe_pool(turn: Turn) -> Json:
    prefixes = {"prefixes": [f"10.{turn.random.randrange(100, 250)}.0.0/16"], "default_prefixlen": 26}
    return label(turn) | prefixes | turn.maybe("address_scope_id", "address scope")


def describe_policy(turn: Turn) -> Json:
    kind = turn.choose(["network", "security group", "address group", "address scope"])
    shared = {"object_type": kind.replace(" ", "_"), "object_id": turn.pick(kind)}
    return shared | {"action": "access_as_shared", "target_tenant": turn.other.project}


def describe_balancer(turn: Turn) -> Json:
    pool = {"protocol": "TCP", "lb_algorithm": "ROUND_ROBIN", "members": [{"address": "10.1.0.9", "protocol_port": 80}]}
    listener = {"protocol": "TCP", "protocol_port": 80, "default_pool": pool | {"name": "pool"}}
    return label(turn) | {"vip_subnet_id": turn.pick("subnet"), "tags": ["walk"], "listeners": [listener]}


KINDS = {
    "load balancer": Kind("/load-balancer/v2/lbaas/loadbalancers", "loadbalancer", describe_balancer),
    "server": Kind(f"{COMPUTE}/servers", "server", describe_server),
    "server group": Kind(
        f"{COMPUTE}/os-server-groups", "server_group", lambda it: {"name": it.name, "policy": "anti-affinity"}
    ),
    "snapshot": Kind(f"{VOLUME}/snapshots", "snapshot", describe_copy),
    "volume": Kind(f"{VOLUME}/volumes", "volume", describe_volume),
    "image": Kind(
        IMAGES, "", lambda it: label(it) | {"tags": ["walk"], "visibility": it.choose(["private", "community"])}
    ),
    "volume backup": Kind(f"{VOLUME}/backups", "backup", describe_copy),
    "floating IP": Kind(
        f"{NETWORK}/floatingips",
        "floatingip",
        lambda it: {"floating_network_id": it.lab.external} | it.maybe("port_id", "port"),
    ),
    "trunk": Kind(f"{NETWORK}/trunks", "trunk", lambda it: label(it) | {"port_id": it.pick("port")}),
    "router": Kind(
        f"{NETWORK}/routers",
        "router",
        lambda it: label(it) | {"external_gateway_info": {"network_id": it.lab.external}},
    ),
    "port": Kind(f"{NETWORK}/ports", "port", describe_port),
    "network": Kind(
        f"{NETWORK}/networks", "network", lambda it: label(it) | {"mtu": 1300, "dns_domain": "example.org."}
    ),
    "subnet": Kind(f"{NETWORK}/subnets", "subnet", describe_subnet),
    "security group": Kind(f"{NETWORK}/security-groups", "security_group", label),
    "address group": Kind(
        f"{NETWORK}/address-groups", "address_group", lambda it: label(it) | {"addresses": ["198.51.100.0/24"]}
    ),
    "subnet pool": Kind(f"{NETWORK}/subnetpools", "subnetpool", describe_pool),
    "address scope": Kind(f"{NETWORK}/address-scopes", "address_scope", lambda it: {"name": it.name, "ip_version": 4}),
    "QoS policy": Kind(f"{NETWORK}/qos/policies", "policy", lambda it: label(it) | {"project_id": it.user.project}),
    "RBAC policy": Kind(f"{NETWORK}/rbac-policies", "rbac_policy", describe_policy),
    "secret container": Kind("/key-manager/v1/containers", "", lambda it: {"name": it.name, "type": "generic"}),
    "secret": Kind("/key-manager/v1/secrets", "", lambda it: {"name": it.name}),
}


def select_user(turn: Turn, kind: str) -> User:
    return turn.lab.admin if kind == "QoS policy" else turn.user


def to_path(resource: Json) -> str:
    return f"{KINDS[resource['kind']].path}/{resource['id']}"


def create(turn: Turn) -> None:
    kind = KINDS[turn.subject]
    attributes = kind.describe(turn)
    if turn.subject == "image":
        turn.lab.upload_image(turn.user, attributes)
        return
    body = {kind.envelope: attributes} if kind.envelope else attributes
    if turn.subject == "server":
        body["os:scheduler_hints"] = turn.maybe("group", "server group")
    created = select_user(turn, turn.subject).call("POST", kind.path, body)
    turn.lab.settle()
    if kind.envelope:
        shown = turn.lab.admin.call("GET", f"{kind.path}/{created['id']}")
        status = shown.get("provisioning_status") or shown.get("status", "")
        assert status.lower() != "error" or "No valid host" in str(shown), f"an accepted create has failed: {shown}"

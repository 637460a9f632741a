"""One resource of each kind with all of its attributes, which each round trip must return.

An attribute that is empty in all responses fails the step unless `UNSET` names it. So a new attribute has to be filled here.
"""

from kinds import KINDS, describe_balancer, describe_server, label, select_user, to_path
from lab import COMPUTE, NETWORK, Json, RefusedError
from turn import Turn

PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB"
# The attributes that stay empty: they exclude one that is set, need another service, or have no other value here.
UNSET = {
    "floating IP": "qos_network_policy_id",
    "load balancer": "additional_vips availability_zone flavor_id vip_sg_ids",
    "server": "OS-EXT-STS:task_state OS-SRV-USG:terminated_at locked_reason trusted_image_certificates",
    "snapshot": "group_snapshot_id",
    "volume": "consistencygroup_id group_id migration_status replication_status service_uuid",
    "volume backup": "fail_reason",
}


class Project:
    """Creates the resources, each after those that it names."""

    def __init__(self, turn: Turn) -> None:
        self.turn = turn
        # The latest of each kind.
        self.ids: dict[str, str] = {}

    def create(self, kind: str, attributes: Json, hints: Json = None) -> str:
        declared = KINDS[kind]
        body = {declared.envelope: attributes} if declared.envelope else attributes
        user = select_user(self.turn, kind)
        created = user.call("POST", declared.path, body | ({"os:scheduler_hints": hints} if hints else {}))
        self.turn.lab.settle()
        self.turn.forget_resources()
        self.ids[kind] = created["id"] if isinstance(created, dict) else created.rpartition("/")[2]
        if declared.path.startswith(NETWORK) and kind not in ("address scope", "address group", "RBAC policy"):
            user.call("PUT", f"{declared.path}/{self.ids[kind]}/tags", {"tags": ["filled"]})
        return self.ids[kind]

    def create_networks(self) -> None:
        turn = self.turn
        named = label(turn)
        qos = self.create("QoS policy", named | {"project_id": turn.user.project})
        limit = {"bandwidth_limit_rule": {"max_kbps": 9000, "max_burst_kbps": 900}}
        turn.lab.admin.call("POST", f"{NETWORK}/qos/policies/{qos}/bandwidth_limit_rules", limit)
        scope = self.create("address scope", {"name": turn.name, "ip_version": 4})
        lengths = {"min_prefixlen": 20, "default_prefixlen": 24, "max_prefixlen": 28, "default_quota": 4096}
        pool = self.create("subnet pool", named | lengths | {"prefixes": ["10.1.0.0/16"], "address_scope_id": scope})
        zones = {"availability_zone_hints": ["nova"]}
        network = self.create(
            "network", named | zones | {"mtu": 1300, "dns_domain": "a.example.", "qos_policy_id": qos}
        )
        addresses = {"network_id": network, "ip_version": 4, "subnetpool_id": pool, "cidr": "10.1.0.0/24"}
        routes = [{"destination": "198.51.100.0/24", "nexthop": "10.1.0.9"}]
        options = {"dns_nameservers": ["192.0.2.53"], "host_routes": routes}
        subnet = self.create("subnet", named | addresses | options)
        peers = self.create("address group", named | {"addresses": ["198.51.100.0/24"]})
        group = self.create("security group", named)
        rule = {"security_group_id": group, "direction": "ingress", "remote_address_group_id": peers}
        turn.user.call("POST", f"{NETWORK}/security-group-rules", {"security_group_rule": rule})
        share = {"object_type": "address_group", "object_id": peers, "action": "access_as_shared"}
        self.create("RBAC policy", share | {"target_tenant": turn.other.project})

        gateway = {"external_gateway_info": {"network_id": turn.lab.external}}
        router = f"{NETWORK}/routers/{self.create('router', named | zones | gateway)}"
        turn.user.call("PUT", f"{router}/add_router_interface", {"subnet_id": subnet})
        turn.user.call("PUT", router, {"router": {"routes": routes}})
        subport = {"port_id": self.create("port", named | {"network_id": network}), "segmentation_id": 7}
        # No server uses the trunk: a subport needs a kernel with VLAN devices.
        trunk = named | {"port_id": self.create("port", named | {"network_id": network})}
        self.create("trunk", trunk | {"sub_ports": [subport | {"segmentation_type": "vlan"}]})
        port = named | {"network_id": network, "security_groups": [group], "qos_policy_id": qos}
        port |= {"dns_name": "guest", "dns_domain": "b.example.", "allowed_address_pairs": [{"ip_address": "10.9.0.1"}]}
        nic = self.create("port", port | {"extra_dhcp_opts": [{"opt_name": "mtu", "opt_value": "1200"}]})
        target = {"floating_network_id": turn.lab.external, "port_id": subport["port_id"], "qos_policy_id": qos}
        self.create("floating IP", target | {"description": "filled", "dns_name": "www", "dns_domain": "c.example."})
        forwarder = self.create("floating IP", {"floating_network_id": turn.lab.external})
        forwarding = {"internal_port_id": nic, "protocol": "tcp", "internal_port": 22, "external_port": 2222}
        forwarding["internal_ip_address"] = turn.user.call("GET", f"{NETWORK}/ports/{nic}")["fixed_ips"][0][
            "ip_address"
        ]
        turn.user.call("POST", f"{NETWORK}/floatingips/{forwarder}/port_forwardings", {"port_forwarding": forwarding})
        self.create("load balancer", describe_balancer(turn) | {"vip_qos_policy_id": qos})

    def create_ipv6_network(self) -> None:
        named = label(self.turn)
        scope = self.create("address scope", {"name": self.turn.name, "ip_version": 6})
        pool = self.create("subnet pool", named | {"prefixes": ["fd00::/48"], "address_scope_id": scope})
        subnet = named | {"network_id": self.create("network", named), "ip_version": 6, "subnetpool_id": pool}
        modes = {"ipv6_address_mode": "slaac", "ipv6_ra_mode": "slaac", "service_types": ["compute:nova"]}
        self.create("subnet", subnet | modes | {"prefixlen": 64})
        # As after its detachment from a server, it has an address that its owner could not get.
        port = {"network_id": self.ids["network"], "device_owner": "compute:nova"}
        created = self.turn.user.call("POST", f"{NETWORK}/ports", {"port": port})
        self.turn.user.call("PUT", f"{NETWORK}/ports/{created['id']}", {"port": {"device_owner": ""}})

    def create_servers(self) -> None:
        turn = self.turn
        named = label(turn)
        image = named | {"tags": ["filled"], "min_disk": 1, "min_ram": 32, "os_distro": "debian"}
        self.ids["image"] = turn.lab.upload_image(turn.user, image)
        tagged = named | {"metadata": {"tier": "db"}}
        volume = self.create("volume", tagged | {"size": 1, "imageRef": self.ids["image"], "availability_zone": "nova"})
        group = self.create(
            "server group", {"name": turn.name, "policy": "anti-affinity", "rules": {"max_server_per_host": 2}}
        )
        turn.user.call("POST", f"{COMPUTE}/os-keypairs", {"keypair": {"name": turn.name, "public_key": PUBLIC_KEY}})
        server = describe_server(turn) | {"flavorRef": "ephemeral", "imageRef": self.ids["image"]}
        server |= {
            "networks": [{"port": self.ids["port"], "tag": "first"}],
            "key_name": turn.name,
            "config_drive": True,
        }
        server |= {"availability_zone": "nova", "accessIPv6": "2001:db8::7", "OS-DCF:diskConfig": "AUTO"}
        mapping = {"source_type": "volume", "destination_type": "volume", "uuid": volume, "tag": "data"}
        created = self.create("server", server | {"block_device_mapping_v2": [mapping]}, {"group": group})
        fault = turn.lab.admin.call("GET", f"{COMPUTE}/servers/{created}").get("fault")
        assert not fault, f"a server with all attributes has failed: {fault}"
        snapshot = self.create("snapshot", tagged | {"volume_id": volume, "force": True})
        self.create("volume backup", tagged | {"volume_id": volume, "snapshot_id": snapshot, "container": "nightly"})
        self.create("volume", {"size": 1, "source_volid": self.create("volume", {"size": 1, "snapshot_id": snapshot})})


def fill(turn: Turn) -> None:
    project = Project(turn)
    try:
        project.create_networks()
        project.create_ipv6_network()
        project.create_servers()
    except RefusedError as refusal:
        raise AssertionError(f"an attribute was refused: {refusal}") from refusal
    restorable = {it["kind"] for it in turn.resources if it["has_undo"]}
    # Secrets and their containers have no undo.
    assert restorable == KINDS.keys() - {"secret", "secret container"}, f"only these kinds were filled: {restorable}"
    for kind in restorable:
        bodies = [turn.user.call("GET", to_path(it)) for it in turn.resources if it["kind"] == kind]
        empty = {name for name in bodies[0] if all(body.get(name) in (None, "", [], {}) for body in bodies)}
        assert empty == set(UNSET.get(kind, "").split()), f"other attributes are empty: {kind}: {empty}"

"""The resources that requests name as `{name}`. A fixture may use others through its scope."""

from typing import Any

from cloud import Cloud, Fixture, Scope, wait
from originals import Json

FIXTURES: dict[str, Fixture] = {}


def fixture(function: Fixture) -> Fixture:
    FIXTURES[function.__name__] = function
    return function


def permanent(cloud: Cloud) -> Json:
    """Creates the resources that all requests share, and lifts the quotas."""
    scope = Scope(cloud, FIXTURES, {})
    project, name = cloud.project, scope["unique"] + "-" + cloud.token[-8:]
    for service, resources in [
        ("compute", "instances cores ram key_pairs server_groups server_group_members metadata_items"),
        ("compute", "injected_files injected_file_content_bytes injected_file_path_bytes"),
        ("volume", "volumes gigabytes snapshots backups backup_gigabytes"),
    ]:
        cloud.ok(service, f"PUT /os-quota-sets/{project}", {"quota_set": dict.fromkeys(resources.split(), -1)})
    unlimited = dict.fromkeys(
        ["port", "floatingip", "security_group", "security_group_rule", "network", "subnet", "router"], -1
    )
    cloud.ok("network", f"PUT /quotas/{project}", {"quota": unlimited})

    def network(cidr: str, **more: object) -> tuple[str, str]:
        network = cloud.create("network", "/networks", "network", {"name": "schemas", **more})
        return network, cloud.create(
            "network", "/subnets", "subnet", {"network_id": network, "cidr": cidr, "ip_version": 4}
        )

    private, subnet = network("10.50.0.0/20")
    # Addresses are allocated at random, so those of `free_address` must be outside the pool.
    pool = {"start": "10.50.0.2", "end": "10.50.14.254"}
    cloud.ok("network", f"PUT /subnets/{subnet}", {"subnet": {"allocation_pools": [pool]}})
    other_project = cloud.create("identity", "/projects", "project", {"name": name})
    provider = {"provider:network_type": "flat", "provider:physical_network": "schemas", "router:external": True}
    public = network("198.18.0.0/22", **provider)[0]
    router = cloud.create("network", "/routers", "router", {"external_gateway_info": {"network_id": public}})
    cloud.ok("network", f"PUT /routers/{router}/add_router_interface", {"subnet_id": subnet})

    member = cloud.create("identity", "/users", "user", {"name": name, "password": name})
    role = cloud.ok("identity", "GET /roles?name=member")["roles"][0]["id"]
    cloud.ok("identity", f"PUT /projects/{project}/users/{member}/roles/{role}")
    host = cloud.ok("compute", "GET /os-hypervisors")["hypervisors"][0]["hypervisor_hostname"]
    sizes = {"vcpus": 1, "disk": 1, "swap": 1, "OS-FLV-EXT-DATA:ephemeral": 1}
    small, large = (
        cloud.create("compute", "/flavors", "flavor", {"name": f"{name}-{ram}", "ram": ram, **sizes})
        for ram in (128, 192)
    )
    return {
        "project": project,
        "user": cloud.user,
        "member_token": cloud.login(name, name, "admin")[0],
        "other_project": other_project,
        "network": private,
        "public": public,
        "image": cloud.ok("image", "GET /images?name=tiny")["images"][0]["id"],
        "flavor": small,
        "large_flavor": large,
        "host": host,
    }


def request_server(cloud: Cloud, scope: Scope, **more: object) -> str:
    server = {
        "name": "web",
        "imageRef": "{image}",
        "flavorRef": "{flavor}",
        "networks": [{"uuid": "{network}"}],
        **more,
    }
    return cloud.create(
        "compute", "/servers", "server", scope.fill({**server, "metadata": {"key": "value"}, "tags": ["tag"]}), (2, 74)
    )


def boot(cloud: Cloud, scope: Scope, status: str = "ACTIVE", **more: object) -> str:
    return str(cloud.reaches("compute", f"/servers/{request_server(cloud, scope, **more)}", status)["id"])


def run_action(cloud: Cloud, scope: Scope, server: str, action: Json, status: str) -> None:
    cloud.ok("compute", f"POST /servers/{server}/action", scope.fill(action))
    cloud.reaches("compute", f"/servers/{server}", status)


FIXTURES["server"] = boot
LIVE_MIGRATION = {"os-migrateLive": {"host": None, "block_migration": "auto"}}


def after(action: Json, status: str) -> Fixture:
    """A fixture for a new server that has completed `action`."""

    def create(cloud: Cloud, scope: Scope) -> str:
        server = boot(cloud, scope)
        run_action(cloud, scope, server, action, status)
        return server

    return create


FIXTURES["stopped"] = after({"os-stop": None}, "SHUTOFF")
FIXTURES["rescued"] = after({"rescue": None}, "RESCUE")
FIXTURES["shelved"] = after({"shelve": None}, "SHELVED_OFFLOADED")
FIXTURES["locked"] = after({"lock": None}, "ACTIVE")
FIXTURES["resized"] = after({"resize": {"flavorRef": "{large_flavor}"}}, "VERIFY_RESIZE")
FIXTURES["migrated"] = after(LIVE_MIGRATION, "ACTIVE")

# For each status: the action that an active server needs to get it, and the action that ends it.
TRANSITIONS: dict[str, tuple[Json, Json]] = {
    "SHUTOFF": ({"os-stop": None}, {"os-start": None}),
    "PAUSED": ({"pause": None}, {"unpause": None}),
    "SUSPENDED": ({"suspend": None}, {"resume": None}),
    "RESCUE": ({"rescue": None}, {"unrescue": None}),
    "SHELVED_OFFLOADED": ({"shelve": None}, {"unshelve": None}),
    "VERIFY_RESIZE": ({"resize": {"flavorRef": "{other_flavor}"}}, {"confirmResize": None}),
    "ERROR": ({"os-resetState": {"state": "error"}}, {"os-resetState": {"state": "active"}}),
}


def reused(status: str) -> Fixture:
    """A fixture for the one server that changes share, which is cheaper than a new one. It becomes the scope's `server`."""

    def prepare(cloud: Cloud, scope: Scope) -> str:
        server = scope.known["server"] = cloud.reused = cloud.reused or request_server(cloud, scope)
        shown = cloud.reaches("compute", f"/servers/{server}")
        if shown["status"] not in (status, "ACTIVE"):
            run_action(cloud, scope, server, TRANSITIONS[shown["status"]][1], "ACTIVE")
        if status not in (shown["status"], "ACTIVE"):
            run_action(cloud, scope, server, TRANSITIONS[status][0], status)
        if "key" not in shown["metadata"]:
            cloud.ok("compute", f"PUT /servers/{server}/metadata", {"metadata": {"key": "value"}})
        if shown["tags"] != ["tag"]:
            cloud.ok("compute", f"PUT /servers/{server}/tags", {"tags": ["tag"]})
        return server

    return prepare


FIXTURES.update({status: reused(status) for status in ["ACTIVE", *TRANSITIONS]})


@fixture
def other_flavor(cloud: Cloud, scope: Scope) -> object:
    current = cloud.ok("compute", scope.fill("GET /servers/{server}"))["server"]["flavor"]["id"]
    return scope["large_flavor" if current == scope["flavor"] else "flavor"]


@fixture
def deleted(cloud: Cloud, scope: Scope) -> object:
    server = boot(cloud, scope)
    cloud.ok("compute", f"DELETE /servers/{server}")
    wait("a deletion", lambda: cloud.send("compute", f"GET /servers/{server}")[0] == 404)
    return server


# The number of servers on each node that is stopped.
STRANDED_BATCH = 40


@fixture
def stranded(cloud: Cloud, scope: Scope) -> object:
    """An active server whose node is down. It cannot be deleted."""
    if not cloud.stranded:
        node = scope["unique"] + "-" + scope["other_project"][:8]
        with cloud.start_node(node):
            cloud.stranded = [request_server(cloud, scope, host=node, networks="none") for _ in range(STRANDED_BATCH)]
            for server in cloud.stranded:
                cloud.reaches("compute", f"/servers/{server}", "ACTIVE")
        cloud.await_node(node, "down")
    return cloud.stranded.pop()


@fixture
def migration(cloud: Cloud, scope: Scope) -> object:
    """The number of a live migration that waits for its source, and fails after a few seconds."""
    cloud.ok("compute", scope.fill("POST /servers/{stranded}/action"), LIVE_MIGRATION)
    return cloud.ok("compute", scope.fill("GET /os-migrations?instance_uuid={stranded}"))["migrations"][0]["id"]


def discard_ended_migration(cloud: Cloud, scope: Scope) -> bool:
    """Whether the scope's `migration` has ended. Its next use then starts another."""
    has_ended = not cloud.ok("compute", scope.fill("GET /servers/{stranded}/migrations"))["migrations"]
    if has_ended:
        del scope.known["stranded"], scope.known["migration"]
    return has_ended


@fixture
def finished_migration(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", scope.fill("GET /os-migrations?instance_uuid={migrated}"), version=(2, 59))[
        "migrations"
    ][0]["uuid"]


@fixture
def failed(cloud: Cloud, scope: Scope) -> object:
    flavor = cloud.create(
        "compute", "/flavors", "flavor", {"name": scope["unique"], "ram": 1 << 24, "vcpus": 1, "disk": 1}
    )
    return boot(cloud, scope, "ERROR", flavorRef=flavor)


@fixture
def volume_backed(cloud: Cloud, scope: Scope) -> object:
    root = {"source_type": "image", "destination_type": "volume", "uuid": "{image}", "volume_size": 1, "boot_index": 0}
    return boot(cloud, scope, imageRef="", block_device_mapping_v2=[root], key_name="{key_pair}", config_drive=True)


@fixture
def server_host(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", scope.fill("GET /servers/{server}"))["server"]["OS-EXT-SRV-ATTR:host"]


@fixture
def other_host(cloud: Cloud, scope: Scope) -> object:
    hosts = [it["hypervisor_hostname"] for it in cloud.ok("compute", "GET /os-hypervisors")["hypervisors"]]
    return next(host for host in hosts if host != scope["server_host"])


@fixture
def fixed_address(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("network", scope.fill("GET /ports/{server_port}"))["port"]["fixed_ips"][0]["ip_address"]


@fixture
def server_port(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("network", scope.fill("GET /ports?device_id={server}"))["ports"][0]["id"]


@fixture
def second_address(cloud: Cloud, scope: Scope) -> object:
    cloud.ok("compute", scope.fill("POST /servers/{server}/action"), {"addFixedIp": {"networkId": scope["network"]}})
    return cloud.ok("network", scope.fill("GET /ports/{server_port}"))["port"]["fixed_ips"][-1]["ip_address"]


@fixture
def free_address(cloud: Cloud, scope: Scope) -> object:
    return f"10.50.15.{next(scope.numbers) % 250 + 1}"


@fixture
def request(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", scope.fill("GET /servers/{server}/os-instance-actions"))["instanceActions"][-1][
        "request_id"
    ]


@fixture
def port(cloud: Cloud, scope: Scope) -> object:
    return cloud.create("network", "/ports", "port", {"network_id": scope["network"]})


@fixture
def floating_ip(cloud: Cloud, scope: Scope) -> object:
    return cloud.create("network", "/floatingips", "floatingip", {"floating_network_id": scope["public"]})


@fixture
def floating_address(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("network", scope.fill("GET /floatingips/{floating_ip}"))["floatingip"]["floating_ip_address"]


@fixture
def associated_address(cloud: Cloud, scope: Scope) -> object:
    cloud.ok("network", scope.fill("PUT /floatingips/{floating_ip}"), {"floatingip": {"port_id": scope["server_port"]}})
    return scope["floating_address"]


@fixture
def security_group(cloud: Cloud, scope: Scope) -> object:
    return cloud.create("network", "/security-groups", "security_group", {"name": scope["unique"]})


@fixture
def added_group(cloud: Cloud, scope: Scope) -> object:
    cloud.ok("compute", scope.fill("POST /servers/{server}/action"), {"addSecurityGroup": {"name": "default"}})
    return "default"


@fixture
def rule(cloud: Cloud, scope: Scope) -> object:
    rule = {"security_group_id": scope["security_group"], "direction": "ingress", "protocol": "tcp"}
    return cloud.create(
        "network", "/security-group-rules", "security_group_rule", {**rule, "port_range_min": 1, "port_range_max": 2}
    )


@fixture
def key_pair(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", "POST /os-keypairs", {"keypair": {"name": scope["unique"], "public_key": PUBLIC_KEY}})[
        "keypair"
    ]["name"]


PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB"
CERTIFICATE = """-----BEGIN CERTIFICATE-----
MIIBbjCCARSgAwIBAgITQZOm0wqOzt/3B/eiJ7hdHzQM0jAKBggqhkjOPQQDAjAM
MQowCAYDVQQDDAFzMCAXDTI2MTIyOTAyMTMyOVoYDzIxMjYxMjA1MDIxMzI5WjAM
MQowCAYDVQQDDAFzMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEKWjtegWdNFIn
IDCKUSvl2BOeLpG6hmC251YMeqYzVpTUF1LOxxB8I6u+OxX8FDgyEuQ2oJr0QDkD
LFfJlCJ5SqNTMFEwHQYDVR0OBBYEFD4oriZbLrm0Y5xkHep9fXxzpP1tMB8GA1Ud
IwQYMBaAFD4oriZbLrm0Y5xkHep9fXxzpP1tMA8GA1UdEwEB/wQFMAMBAf8wCgYI
KoZIzj0EAwIDSAAwRQIgGp01SnLYevhxj/K2U2O7FD487ExxSd4imjzKhoRYtd8C
IQCOqrWR7JBxGfImACEo8YiIbGP/10JwjRcg9TlR097aOw==
-----END CERTIFICATE-----
"""


@fixture
def server_group(cloud: Cloud, scope: Scope) -> object:
    return cloud.create("compute", "/os-server-groups", "server_group", {"name": "group", "policies": ["affinity"]})


@fixture
def own_flavor(cloud: Cloud, scope: Scope) -> object:
    attributes = {"name": scope["unique"], "ram": 128, "vcpus": 1, "disk": 1, "os-flavor-access:is_public": False}
    flavor = cloud.create("compute", "/flavors", "flavor", attributes)
    cloud.ok("compute", f"POST /flavors/{flavor}/os-extra_specs", {"extra_specs": {"key": "value"}})
    cloud.ok("compute", f"POST /flavors/{flavor}/action", {"addTenantAccess": {"tenant": scope["project"]}})
    return flavor


@fixture
def aggregate(cloud: Cloud, scope: Scope) -> object:
    aggregate = cloud.create("compute", "/os-aggregates", "aggregate", {"name": scope["unique"]})
    cloud.ok("compute", f"POST /os-aggregates/{aggregate}/action", {"set_metadata": {"metadata": {"key": "value"}}})
    return aggregate


@fixture
def aggregate_host(cloud: Cloud, scope: Scope) -> object:
    cloud.ok("compute", scope.fill("POST /os-aggregates/{aggregate}/action"), {"add_host": {"host": scope["host"]}})
    return scope["host"]


@fixture
def hypervisor_number(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", "GET /os-hypervisors")["hypervisors"][0]["id"]


@fixture
def hypervisor(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", "GET /os-hypervisors", version=(2, 53))["hypervisors"][0]["id"]


@fixture
def service(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", "GET /os-services?binary=nova-compute", version=(2, 53))["services"][0]["id"]


@fixture
def own_image(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("image", "POST /images", {"name": "own", "key": "value"})["id"]


def create_volume(cloud: Cloud, scope: Scope, **more: object) -> str:
    volume = cloud.create("volume", "/volumes", "volume", scope.fill({"size": 1, "metadata": {"key": "value"}, **more}))
    cloud.reaches("volume", f"/volumes/{volume}", "available")
    return volume


FIXTURES["volume"] = create_volume
FIXTURES["bootable"] = lambda cloud, scope: create_volume(
    cloud, scope, name="root", description="text", imageRef="{image}"
)
FIXTURES["encrypted"] = lambda cloud, scope: create_volume(cloud, scope, volume_type="{encrypted_type}")


@fixture
def attached(cloud: Cloud, scope: Scope) -> object:
    volume = create_volume(cloud, scope)
    cloud.ok(
        "compute",
        scope.fill("POST /servers/{server}/os-volume_attachments"),
        {"volumeAttachment": {"volumeId": volume}},
    )
    cloud.reaches("volume", f"/volumes/{volume}", "in-use")
    return volume


@fixture
def attachment(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("volume", scope.fill("GET /volumes/{attached}"))["volume"]["attachments"][0]["attachment_id"]


@fixture
def snapshot(cloud: Cloud, scope: Scope) -> object:
    snapshot = cloud.create(
        "volume", "/snapshots", "snapshot", {"volume_id": scope["volume"], "metadata": {"key": "value"}}
    )
    cloud.reaches("volume", f"/snapshots/{snapshot}", "available")
    return snapshot


@fixture
def backup(cloud: Cloud, scope: Scope) -> object:
    backup = cloud.create("volume", "/backups", "backup", {"volume_id": scope["volume"]})
    cloud.reaches("volume", f"/backups/{backup}", "available")
    cloud.reaches("volume", scope.fill("/volumes/{volume}"), "available")
    return backup


@fixture
def transfer(cloud: Cloud, scope: Scope) -> object:
    transfer = cloud.ok("volume", "POST /volume-transfers", {"transfer": {"volume_id": create_volume(cloud, scope)}})[
        "transfer"
    ]
    scope.known["transfer_key"] = transfer["auth_key"]
    return transfer["id"]


@fixture
def volume_type(cloud: Cloud, scope: Scope) -> object:
    private = {"name": scope["unique"], "os-volume-type-access:is_public": False, "extra_specs": {"key": "value"}}
    volume_type = cloud.create("volume", "/types", "volume_type", private)
    cloud.ok("volume", f"POST /types/{volume_type}/action", {"addProjectAccess": {"project": scope["project"]}})
    return volume_type


@fixture
def plain_type(cloud: Cloud, scope: Scope) -> object:
    return cloud.create("volume", "/types", "volume_type", {"name": scope["unique"]})


@fixture
def encrypted_type(cloud: Cloud, scope: Scope) -> object:
    volume_type = plain_type(cloud, scope)
    encryption = {"encryption": {"provider": "luks", "control_location": "front-end"}}
    scope.known["encryption"] = cloud.ok("volume", f"POST /types/{volume_type}/encryption", encryption)["encryption"][
        "encryption_id"
    ]
    return volume_type


@fixture
def qos(cloud: Cloud, scope: Scope) -> object:
    return cloud.create(
        "volume", "/qos-specs", "qos_specs", {"name": scope["unique"], "consumer": "front-end", "total_iops_sec": "100"}
    )


@fixture
def associated_qos(cloud: Cloud, scope: Scope) -> object:
    specs = qos(cloud, scope)
    cloud.ok("volume", f"GET /qos-specs/{specs}/associate?vol_type_id={plain_type(cloud, scope)}")
    return specs


@fixture
def backend(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("volume", "GET /os-services?binary=cinder-volume")["services"][0]["host"]


@fixture
def message(cloud: Cloud, scope: Scope) -> object:
    """The message about an extension that the volume's host has no capacity for."""
    volume = attached(cloud, scope)
    cloud.ok("volume", f"POST /volumes/{volume}/action", {"os-extend": {"new_size": 1 << 30}})

    def messages() -> Any:
        return cloud.ok("volume", f"GET /messages?resource_uuid={volume}")["messages"]

    wait("a message", messages)
    return messages()[0]["id"]

"""The resources that requests name as `{name}`. A fixture may use others through its scope."""
from cloud import Cloud, Scope, wait

FIXTURES = {}


def fixture(function):
    FIXTURES[function.__name__] = function
    return function


def permanent(cloud: Cloud) -> dict:
    """Creates the resources that all requests share, and lifts the quotas."""
    scope = Scope(cloud, FIXTURES, {})
    project, name = cloud.project, scope["unique"] + "-" + cloud.token[-8:]
    for service, resources in [
        ("compute", "instances cores ram key_pairs server_groups server_group_members metadata_items"),
        ("compute", "injected_files injected_file_content_bytes injected_file_path_bytes"),
        ("volume", "volumes gigabytes snapshots backups backup_gigabytes"),
    ]:
        cloud.ok(service, f"PUT /os-quota-sets/{project}", {"quota_set": dict.fromkeys(resources.split(), -1)})
    unlimited = dict.fromkeys("port floatingip security_group security_group_rule network subnet router".split(), -1)
    cloud.ok("network", f"PUT /quotas/{project}", {"quota": unlimited})

    def network(cidr, **more):
        network = cloud.create("network", "/networks", "network", {"name": "schemas", **more})
        return network, cloud.create("network", "/subnets", "subnet", {"network_id": network, "cidr": cidr, "ip_version": 4})

    private, subnet = network("10.50.0.0/20")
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
    small, large = (cloud.create("compute", "/flavors", "flavor", {"name": f"{name}-{ram}", "ram": ram, **sizes}) for ram in (128, 192))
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


def request_server(cloud: Cloud, scope: Scope, **more) -> str:
    server = {"name": "web", "imageRef": "{image}", "flavorRef": "{flavor}", "networks": [{"uuid": "{network}"}], **more}
    return cloud.create("compute", "/servers", "server", scope.fill({**server, "metadata": {"key": "value"}, "tags": ["tag"]}), (2, 74))


def boot(cloud: Cloud, scope: Scope, status: str = "ACTIVE", **more) -> str:
    return cloud.reaches("compute", f"/servers/{request_server(cloud, scope, **more)}", status)["id"]


def run_action(cloud: Cloud, scope: Scope, server: str, action: dict, status: str) -> None:
    cloud.ok("compute", f"POST /servers/{server}/action", scope.fill(action))
    cloud.reaches("compute", f"/servers/{server}", status)


FIXTURES["server"] = boot
LIVE_MIGRATION = {"os-migrateLive": {"host": None, "block_migration": "auto"}}


def after(action: dict, status: str):
    """A fixture for a new server that has completed `action`."""

    def create(cloud, scope):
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
TRANSITIONS = {
    "SHUTOFF": ({"os-stop": None}, {"os-start": None}),
    "PAUSED": ({"pause": None}, {"unpause": None}),
    "SUSPENDED": ({"suspend": None}, {"resume": None}),
    "RESCUE": ({"rescue": None}, {"unrescue": None}),
    "SHELVED_OFFLOADED": ({"shelve": None}, {"unshelve": None}),
    "VERIFY_RESIZE": ({"resize": {"flavorRef": "{other_flavor}"}}, {"confirmResize": None}),
    "ERROR": ({"os-resetState": {"state": "error"}}, {"os-resetState": {"state": "active"}}),
}


def reused(status: str):
    """A fixture for the one server that changes share, which is cheaper than a new one. It becomes the scope's `server`."""

    def prepare(cloud, scope):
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
def other_flavor(cloud, scope):
    current = cloud.ok("compute", scope.fill("GET /servers/{server}"))["server"]["flavor"]["id"]
    return scope["large_flavor" if current == scope["flavor"] else "flavor"]


@fixture
def deleted(cloud, scope):
    server = boot(cloud, scope)
    cloud.ok("compute", f"DELETE /servers/{server}")
    wait("a deletion", lambda: cloud.send("compute", f"GET /servers/{server}")[0] == 404)
    return server


# The number of servers on each node that is stopped.
STRANDED_BATCH = 40


@fixture
def stranded(cloud, scope):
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
def migration(cloud, scope):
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
def finished_migration(cloud, scope):
    return cloud.ok("compute", scope.fill("GET /os-migrations?instance_uuid={migrated}"), version=(2, 59))["migrations"][0]["uuid"]


@fixture
def failed(cloud, scope):
    flavor = cloud.create("compute", "/flavors", "flavor", {"name": scope["unique"], "ram": 1 << 24, "vcpus": 1, "disk": 1})
    return boot(cloud, scope, "ERROR", flavorRef=flavor)


@fixture
def volume_backed(cloud, scope):
    root = {"source_type": "image", "destination_type": "volume", "uuid": "{image}", "volume_size": 1, "boot_index": 0}
    return boot(cloud, scope, imageRef="", block_device_mapping_v2=[root], key_name="{key_pair}", config_drive=True)


@fixture
def server_host(cloud, scope):
    return cloud.ok("compute", scope.fill("GET /servers/{server}"))["server"]["OS-EXT-SRV-ATTR:host"]


@fixture
def other_host(cloud, scope):
    hosts = [it["hypervisor_hostname"] for it in cloud.ok("compute", "GET /os-hypervisors")["hypervisors"]]
    return next(host for host in hosts if host != scope["server_host"])


@fixture
def fixed_address(cloud, scope):
    return cloud.ok("network", scope.fill("GET /ports/{server_port}"))["port"]["fixed_ips"][0]["ip_address"]


@fixture
def server_port(cloud, scope):
    return cloud.ok("network", scope.fill("GET /ports?device_id={server}"))["ports"][0]["id"]


@fixture
def second_address(cloud, scope):
    cloud.ok("compute", scope.fill("POST /servers/{server}/action"), {"addFixedIp": {"networkId": scope["network"]}})
    return cloud.ok("network", scope.fill("GET /ports/{server_port}"))["port"]["fixed_ips"][-1]["ip_address"]


@fixture
def free_address(cloud, scope):
    return f"10.50.15.{next(scope.numbers) % 250 + 1}"


@fixture
def request(cloud, scope):
    return cloud.ok("compute", scope.fill("GET /servers/{server}/os-instance-actions"))["instanceActions"][-1]["request_id"]


@fixture
def port(cloud, scope):
    return cloud.create("network", "/ports", "port", {"network_id": scope["network"]})


@fixture
def floating_ip(cloud, scope):
    return cloud.create("network", "/floatingips", "floatingip", {"floating_network_id": scope["public"]})


@fixture
def floating_address(cloud, scope):
    return cloud.ok("network", scope.fill("GET /floatingips/{floating_ip}"))["floatingip"]["floating_ip_address"]


@fixture
def associated_address(cloud, scope):
    cloud.ok("network", scope.fill("PUT /floatingips/{floating_ip}"), {"floatingip": {"port_id": scope["server_port"]}})
    return scope["floating_address"]


@fixture
def security_group(cloud, scope):
    return cloud.create("network", "/security-groups", "security_group", {"name": scope["unique"]})


@fixture
def added_group(cloud, scope):
    cloud.ok("compute", scope.fill("POST /servers/{server}/action"), {"addSecurityGroup": {"name": "default"}})
    return "default"


@fixture
def rule(cloud, scope):
    rule = {"security_group_id": scope["security_group"], "direction": "ingress", "protocol": "tcp"}
    return cloud.create("network", "/security-group-rules", "security_group_rule", {**rule, "port_range_min": 1, "port_range_max": 2})


@fixture
def key_pair(cloud, scope):
    return cloud.ok("compute", "POST /os-keypairs", {"keypair": {"name": scope["unique"], "public_key": PUBLIC_KEY}})["keypair"]["name"]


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
def server_group(cloud, scope):
    return cloud.create("compute", "/os-server-groups", "server_group", {"name": "group", "policies": ["affinity"]})


@fixture
def own_flavor(cloud, scope):
    flavor = {"name": scope["unique"], "ram": 128, "vcpus": 1, "disk": 1, "os-flavor-access:is_public": False}
    flavor = cloud.create("compute", "/flavors", "flavor", flavor)
    cloud.ok("compute", f"POST /flavors/{flavor}/os-extra_specs", {"extra_specs": {"key": "value"}})
    cloud.ok("compute", f"POST /flavors/{flavor}/action", {"addTenantAccess": {"tenant": scope["project"]}})
    return flavor


@fixture
def aggregate(cloud, scope):
    aggregate = cloud.create("compute", "/os-aggregates", "aggregate", {"name": scope["unique"]})
    cloud.ok("compute", f"POST /os-aggregates/{aggregate}/action", {"set_metadata": {"metadata": {"key": "value"}}})
    return aggregate


@fixture
def aggregate_host(cloud, scope):
    cloud.ok("compute", scope.fill("POST /os-aggregates/{aggregate}/action"), {"add_host": {"host": scope["host"]}})
    return scope["host"]


@fixture
def hypervisor_number(cloud, scope):
    return cloud.ok("compute", "GET /os-hypervisors")["hypervisors"][0]["id"]


@fixture
def hypervisor(cloud, scope):
    return cloud.ok("compute", "GET /os-hypervisors", version=(2, 53))["hypervisors"][0]["id"]


@fixture
def service(cloud, scope):
    return cloud.ok("compute", "GET /os-services?binary=nova-compute", version=(2, 53))["services"][0]["id"]


@fixture
def own_image(cloud, scope):
    return cloud.ok("image", "POST /images", {"name": "own", "key": "value"})["id"]


def create_volume(cloud: Cloud, scope: Scope, **more) -> str:
    volume = cloud.create("volume", "/volumes", "volume", scope.fill({"size": 1, "metadata": {"key": "value"}, **more}))
    cloud.reaches("volume", f"/volumes/{volume}", "available")
    return volume


FIXTURES["volume"] = create_volume
FIXTURES["bootable"] = lambda cloud, scope: create_volume(cloud, scope, name="root", description="text", imageRef="{image}")
FIXTURES["encrypted"] = lambda cloud, scope: create_volume(cloud, scope, volume_type="{encrypted_type}")


@fixture
def attached(cloud, scope):
    volume = create_volume(cloud, scope)
    cloud.ok("compute", scope.fill("POST /servers/{server}/os-volume_attachments"), {"volumeAttachment": {"volumeId": volume}})
    cloud.reaches("volume", f"/volumes/{volume}", "in-use")
    return volume


@fixture
def attachment(cloud, scope):
    return cloud.ok("volume", scope.fill("GET /volumes/{attached}"))["volume"]["attachments"][0]["attachment_id"]


@fixture
def snapshot(cloud, scope):
    snapshot = cloud.create("volume", "/snapshots", "snapshot", {"volume_id": scope["volume"], "metadata": {"key": "value"}})
    cloud.reaches("volume", f"/snapshots/{snapshot}", "available")
    return snapshot


@fixture
def backup(cloud, scope):
    backup = cloud.create("volume", "/backups", "backup", {"volume_id": scope["volume"]})
    cloud.reaches("volume", f"/backups/{backup}", "available")
    cloud.reaches("volume", scope.fill("/volumes/{volume}"), "available")
    return backup


@fixture
def transfer(cloud, scope):
    transfer = cloud.ok("volume", "POST /volume-transfers", {"transfer": {"volume_id": create_volume(cloud, scope)}})["transfer"]
    scope.known["transfer_key"] = transfer["auth_key"]
    return transfer["id"]


@fixture
def volume_type(cloud, scope):
    private = {"name": scope["unique"], "os-volume-type-access:is_public": False, "extra_specs": {"key": "value"}}
    volume_type = cloud.create("volume", "/types", "volume_type", private)
    cloud.ok("volume", f"POST /types/{volume_type}/action", {"addProjectAccess": {"project": scope["project"]}})
    return volume_type


@fixture
def plain_type(cloud, scope):
    return cloud.create("volume", "/types", "volume_type", {"name": scope["unique"]})


@fixture
def encrypted_type(cloud, scope):
    volume_type = plain_type(cloud, scope)
    encryption = {"encryption": {"provider": "luks", "control_location": "front-end"}}
    scope.known["encryption"] = cloud.ok("volume", f"POST /types/{volume_type}/encryption", encryption)["encryption"]["encryption_id"]
    return volume_type


@fixture
def qos(cloud, scope):
    return cloud.create("volume", "/qos-specs", "qos_specs", {"name": scope["unique"], "consumer": "front-end", "total_iops_sec": "100"})


@fixture
def associated_qos(cloud, scope):
    specs = qos(cloud, scope)
    cloud.ok("volume", f"GET /qos-specs/{specs}/associate?vol_type_id={plain_type(cloud, scope)}")
    return specs


@fixture
def backend(cloud, scope):
    return cloud.ok("volume", "GET /os-services?binary=cinder-volume")["services"][0]["host"]


@fixture
def message(cloud, scope):
    """The message about an extension that the volume's host has no capacity for."""
    volume = attached(cloud, scope)
    cloud.ok("volume", f"POST /volumes/{volume}/action", {"os-extend": {"new_size": 1 << 30}})
    messages = lambda: cloud.ok("volume", f"GET /messages?resource_uuid={volume}")["messages"]
    wait("a message", messages)
    return messages()[0]["id"]

"""The probes for Nova's rules: the cases of the suite `schemas`, and those for attributes, parameters and fields."""

import re
from typing import Any

import cases
from cloud import Cloud, Scope
from fixtures import LIVE_MIGRATION, PUBLIC_KEY, boot, fixture
from originals import Json, Version
from permissions.probe import Probe, from_case

NEWEST = (2, 96)
# The cases that need an older microversion.
OLDER = {
    r"Console\"|evacuate|os-migrateLive": (2, 5),
    r" /(images|os-(floating|hosts|networks|tenant-n|security|snapshots|volumes))|F(ixed|loating)Ip": (2, 35),
    r"/(statistics|search)|}/servers": (2, 52),
    r"/uptime": (2, 87),
}
CHANGES: dict[str, Json] = {
    "GET /images(/detail)?$": {"base": "image/get_images"},
    "GET /images/{": {"base": "image/get_image"},
    "GET /images/{image}": {"target": {"visibility": "public"}},
    "(POST|PUT|DELETE) /images/.*/metadata": {"base": "image/modify_image"},
    "DELETE /images/{own_image}$": {"base": "image/delete_image"},
    "GET /flavors/.*/os-extra_specs$": {"rules": "os-flavor-extra-specs:index"},
    "POST /os-server-groups": {"body": {"server_group": {"name": "group", "policy": "affinity"}}},
    "PUT /os-services/{service}": {"body": {"status": "enabled"}},
    "GET /os-migrations": {"rules": "os-migrations:index:all_projects"},
    "/os-keypairs": {"target": {"user_id": "{caller}"}},
}
# A private flavor is hidden by its access list, and not by a rule. Key pairs have probes of their own.
OMITTED = re.compile(r"GET /flavors/{own_flavor}$|{key_pair}")


def choose_version(case: cases.Case) -> Version:
    text = str(Probe(case.line, case.body))
    return min([NEWEST, (2, case.until), *(version for pattern, version in OLDER.items() if re.search(pattern, text))])


def prepare(cloud: Cloud, permanent: Json) -> None:
    """Creates an external network of a third project."""
    network = {"router:external": True, "project_id": permanent["third_project"]}
    provider = {"provider:network_type": "vlan", "provider:physical_network": "schemas", "provider:segmentation_id": 7}
    permanent["external_network"] = cloud.create("network", "/networks", "network", network | provider)
    subnet = {"network_id": permanent["external_network"], "cidr": "198.19.0.0/24", "ip_version": 4}
    cloud.create("network", "/subnets", "subnet", subnet)


@fixture
def diskless_flavor(cloud: Cloud, scope: Scope) -> object:
    return cloud.create("compute", "/flavors", "flavor", {"name": scope["unique"], "ram": 128, "vcpus": 1, "disk": 0})


@fixture
def locked_by_admin(cloud: Cloud, scope: Scope) -> object:
    """A lock counts as an administrator's if it is set from another project."""
    server = boot(cloud, scope)
    status, answer = cloud.send("compute", f"POST /servers/{server}/action", {"lock": None}, token=scope["third_token"])
    assert status == 202, answer
    return server


@fixture
def third_server_group(cloud: Cloud, scope: Scope) -> object:
    group = {"server_group": {"name": "of-third", "policies": ["affinity"]}}
    return cloud.send("compute", "POST /os-server-groups", group, token=scope["third_token"])[0]


@fixture
def foreign_server(cloud: Cloud, scope: Scope) -> object:
    """Without a server, the other project's list would be empty whether or not a filter is ignored."""
    body = scope.fill({"server": cases.SERVER | {"networks": "none"}})
    return cloud.send("compute", "POST /servers", body, NEWEST, scope["foreign_token"])[0]


@fixture
def failed_request(cloud: Cloud, scope: Scope) -> object:
    return cloud.ok("compute", scope.fill("GET /servers/{failed}/os-instance-actions"))["instanceActions"][0][
        "request_id"
    ]


def probe(line: str, rules: str, body: object = None, **more: Any) -> Probe:
    return Probe(line, body, rules, version=NEWEST, **more)


def creation(rules: str, attributes: Json, **more: Any) -> Probe:
    return probe("POST /servers", rules, {"server": cases.SERVER | attributes}, **more)


def action(server: str, rules: str, body: Json, **more: Any) -> Probe:
    return probe(f"POST /servers/{{{server}}}/action", rules, body, **more)


SERVER_FIELDS = {
    '"OS-EXT-SRV-ATTR:(?!hostname)': "os-extended-server-attributes",
    '"host_status"': "servers:show:host_status:unknown-only servers:show:host_status",
    '"extra_specs"': "servers:show:flavor-extra-specs",
}
SERVER_VIEWS: dict[str, Json | None] = {
    "GET /servers/{server}": None,
    "GET /servers/detail": None,
    "PUT /servers/{ACTIVE}": {"server": {"name": "other"}},
    "POST /servers/{ACTIVE}/action": {"rebuild": {"imageRef": "{image}"}},
}
IN_PROJECT = {"project_id": "{project}"}
HOSTS = '"(source|dest)_(compute|node|host)": "'
EVENTS = "GET /servers/{failed}/os-instance-actions/{failed_request}"
CERTIFICATES = {"trusted_image_certificates": ["certificate"]}
VOLUME = {"source_type": "volume", "destination_type": "volume", "uuid": "{volume}"}
KEY_PAIR = {"name": "{unique}", "public_key": PUBLIC_KEY, "user_id": "{user}"}

PROBES = [
    *(from_case(it, choose_version(it), CHANGES) for it in cases.COMPUTE if not OMITTED.search(it.line)),
    *(
        probe(line, rules, body, shows=field, needs="server" if body is None else "", target=IN_PROJECT)
        for field, rules in SERVER_FIELDS.items()
        for line, body in SERVER_VIEWS.items()
    ),
    *(
        probe(f"GET /flavors/{it}", "os-flavor-extra-specs:index", shows='"extra_specs"')
        for it in ("{flavor}", "detail")
    ),
    probe("GET /servers/{server}/mainstay-protection", "", base="servers:show"),
    action("ACTIVE", "", {"restore": None}, fails_with=409),
    probe("GET /servers?all_tenants=1", "servers:index:get_all_tenants"),
    probe("GET /servers/detail?all_tenants=1", "servers:detail:get_all_tenants"),
    probe(
        "GET /servers?host=none", "servers:allow_all_filters", shows=r'"servers": \[\]', needs="server foreign_server"
    ),
    probe("GET /limits?tenant_id={third_project}", "limits:other_project"),
    probe(
        "GET /os-server-groups?all_projects=1",
        "os-server-groups:index:all_projects",
        shows="of-third",
        needs="third_server_group",
    ),
    probe(EVENTS, "os-instance-actions:events", shows='"(traceback|host)"'),
    probe(EVENTS, "os-instance-actions:events:details", shows='"details"'),
    probe("GET /os-migrations?project_id={project}", "", shows="{migrated}"),
    probe("GET /os-migrations?project_id={project}", "os-migrations:index:host", shows=HOSTS, needs="migrated"),
    probe("GET /os-migrations?project_id={third_project}", "os-migrations:index:all_projects"),
    probe("GET /servers/{stranded}/migrations", "servers:migrations:index:host", shows=HOSTS, needs="migration"),
    probe("GET /os-keypairs?user_id={user}", ""),
    probe("GET /os-keypairs/{key_pair}?user_id={user}", ""),
    probe("POST /os-keypairs", "", {"keypair": KEY_PAIR}),
    probe("DELETE /os-keypairs/{key_pair}?user_id={user}", ""),
    creation("servers:create:attach_network", {"networks": [{"port": "{port}"}]}),
    creation("servers:create:attach_volume", {"block_device_mapping_v2": [VOLUME]}),
    creation("servers:create:forced_host", {"availability_zone": "nova:{host}"}),
    creation("compute:servers:create:requested_destination", {"host": "{host}"}),
    creation("compute:servers:create:requested_destination", {"hypervisor_hostname": "{host}"}),
    creation("servers:create:zero_disk_flavor", {"flavorRef": "{diskless_flavor}"}),
    creation("servers:create:trusted_certs", CERTIFICATES, is_unsupported=True),
    creation("network:attach_external_network", {"networks": [{"uuid": "{external_network}"}]}),
    probe(
        "POST /servers/{server}/os-interface",
        "network:attach_external_network",
        {"interfaceAttachment": {"net_id": "{external_network}"}},
    ),
    probe(
        "PUT /servers/{server}/os-volume_attachments/{attached}",
        "os-volumes-attachments:swap",
        {"volumeAttachment": {"volumeId": "{volume}"}},
        is_unsupported=True,
    ),
    action(
        "ACTIVE",
        "servers:rebuild:trusted_certs",
        {"rebuild": {"imageRef": "{image}", **CERTIFICATES}},
        is_unsupported=True,
    ),
    action("volume_backed", "servers:create_image:allow_volume_backed", {"createImage": {"name": "image"}}),
    action("locked_by_admin", "os-lock-server:unlock:unlock_override", {"unlock": None}),
    action("server", "os-migrate-server:migrate:host", {"migrate": {"host": "{other_host}"}}),
    action("server", "", LIVE_MIGRATION),
    action(
        "server",
        "os-migrate-server:migrate_live:host",
        {"os-migrateLive": {"host": "{other_host}", "block_migration": "auto"}},
    ),
    action("shelved", "os-shelve:unshelve_to_host", {"unshelve": {"host": "{host}"}}),
]

"""One valid request or more for each route and action, and values for the properties that must name real things.

A body has the properties of all microversions. Those that the original does not know at a microversion are removed.
"""

import dataclasses
from typing import Any

from fixtures import CERTIFICATE, PUBLIC_KEY
from originals import Json


@dataclasses.dataclass
class Case:
    line: str
    body: Json | None = None
    # Fixtures that the request needs without naming them.
    needs: str = ""
    # The first and the last minor version for which the request is meaningful.
    since: int = 0
    until: int = 1000
    # An entry of the list, for the parameter `marker`.
    marker: str = ""
    # Whether it takes turns with the previous case, whose effect it reverts.
    follows: bool = False

    @property
    def is_repeatable(self) -> bool:
        """Whether it can be sent again with the same resources."""
        is_update = self.line.startswith("PUT") and not self.line.endswith("delete_keys")
        return is_update or self.line.endswith(("metadata", "extra_specs")) or "{migration}" in self.line


def reads(paths: str, needs: str = "", **more: Any) -> list[Case]:
    return [Case(f"GET {path}", needs=needs, **more) for path in paths.split()]


def deletes(paths: str) -> list[Case]:
    return [Case(f"DELETE {path}") for path in paths.split()]


def actions(path: str, bodies: Json) -> list[Case]:
    return [Case(f"POST {path}/action", {name: body}) for name, body in bodies.items()]


def in_turns(*cases: Case) -> list[Case]:
    return [dataclasses.replace(case, follows=case is not cases[0]) for case in cases]


def there_and_back(action: Json, status: str, reverse: str) -> list[Case]:
    """An action that gives an active server `status`, and the action that ends it."""
    return in_turns(
        *actions("/servers/{ACTIVE}", action), *actions(f"/servers/{{{status}}}", dict.fromkeys(reverse.split()))
    )


def metadata(path: str) -> list[Case]:
    items = {"key": "other"}
    changes = [Case(f"{method} {path}/metadata", {"metadata": items}) for method in ("POST", "PUT")]
    changes += [Case(f"PUT {path}/metadata/key", {"meta": items}), Case(f"DELETE {path}/metadata/key")]
    return reads(f"{path}/metadata {path}/metadata/key".replace("ACTIVE", "server")) + changes


SERVER = {"name": "web", "imageRef": "{image}", "flavorRef": "{flavor}", "networks": [{"uuid": "{network}"}]}
MAPPING = {"source_type": "blank", "destination_type": "volume", "volume_size": 1}
PERIOD = "?start=2020-01-01T00:00:00&end=2100-01-01T00:00:00"
ALL_SERVERS = (
    "server stopped shelved rescued resized migrated locked failed volume_backed attached associated_address deleted"
)

COMPUTE = [
    *reads(
        "/ /versions/v2.1 /extensions /extensions/os-keypairs /limits /os-availability-zone /os-availability-zone/detail"
    ),
    *reads("/flavors /flavors/detail", "own_flavor", marker="{flavor}"),
    *reads("/flavors/{flavor} /flavors/{own_flavor} /flavors/{own_flavor}/os-flavor-access", "own_flavor"),
    *reads("/flavors/{own_flavor}/os-extra_specs /flavors/{own_flavor}/os-extra_specs/key"),
    Case("POST /flavors", {"flavor": {"name": "{unique}", "ram": 128, "vcpus": 1, "disk": 1}}),
    Case("PUT /flavors/{own_flavor}", {"flavor": {"description": "text"}}),
    *actions(
        "/flavors/{own_flavor}",
        {"addTenantAccess": {"tenant": "{other_project}"}, "removeTenantAccess": {"tenant": "{project}"}},
    ),
    Case("POST /flavors/{own_flavor}/os-extra_specs", {"extra_specs": {"key": "other"}}),
    Case("PUT /flavors/{own_flavor}/os-extra_specs/key", {"key": "other"}),
    *deletes("/flavors/{own_flavor} /flavors/{own_flavor}/os-extra_specs/key"),
    *reads("/images /images/detail /images/{image} /images/{own_image}", "own_image shelved", marker="{image}"),
    *metadata("/images/{own_image}"),
    *deletes("/images/{own_image}"),
    *reads("/os-aggregates /os-aggregates/{aggregate}", "aggregate_host"),
    Case("POST /os-aggregates", {"aggregate": {"name": "{unique}"}}),
    Case("PUT /os-aggregates/{aggregate}", {"aggregate": {"name": "{unique}"}}),
    Case("POST /os-aggregates/{aggregate}/images", {"cache": [{"id": "{image}"}]}),
    *actions(
        "/os-aggregates/{aggregate}", {"add_host": {"host": "{host}"}, "remove_host": {"host": "{aggregate_host}"}}
    ),
    *actions("/os-aggregates/{aggregate}", {"set_metadata": {"metadata": {"key": "other"}}}),
    *deletes("/os-aggregates/{aggregate}"),
    *reads("/os-floating-ip-pools /os-floating-ips /os-floating-ips/{floating_ip}", "associated_address"),
    Case("POST /os-floating-ips", {"pool": "{public}"}),
    *deletes("/os-floating-ips/{floating_ip}"),
    *reads("/os-hosts /os-hosts/{server_host} /os-hosts/{host}/reboot"),
    Case("PUT /os-hosts/{host}", {"status": "enable"}),
    *reads("/os-hypervisors /os-hypervisors/detail", "server", until=52, marker="{hypervisor_number}"),
    *reads("/os-hypervisors /os-hypervisors/detail", "server", since=53, marker="{hypervisor}"),
    *reads("/os-hypervisors/statistics", "server"),
    *reads("/os-hypervisors/{hypervisor_number} /os-hypervisors/{hypervisor_number}/uptime", until=52),
    *reads("/os-hypervisors/{server_host}/search /os-hypervisors/{server_host}/servers"),
    *reads("/os-hypervisors/{hypervisor} /os-hypervisors/{hypervisor}/uptime", since=53),
    *reads("/os-hypervisors?with_servers=true /os-hypervisors/detail?with_servers=true", "server", since=53),
    *reads("/os-instance_usage_audit_log /os-instance_usage_audit_log/2020-01-01%2000:00:00"),
    *reads("/os-keypairs /os-keypairs/{key_pair}", "key_pair", marker="{key_pair}"),
    Case("POST /os-keypairs", {"keypair": {"name": "{unique}", "public_key": PUBLIC_KEY}}),
    *deletes("/os-keypairs/{key_pair}"),
    *reads("/os-migrations", "resized migrated", marker="{finished_migration}"),
    *reads("/servers/{stranded}/migrations /servers/{stranded}/migrations/{migration}", "migration"),
    Case("POST /servers/{stranded}/migrations/{migration}/action", {"force_complete": None}),
    *deletes("/servers/{stranded}/migrations/{migration}"),
    *actions("/servers/{stranded}", {"evacuate": {"onSharedStorage": False}}),
    *reads("/os-networks /os-networks/{network} /os-tenant-networks /os-tenant-networks/{network}"),
    *reads(
        "/os-quota-class-sets/default /os-quota-sets/{project} /os-quota-sets/{project}/defaults /os-quota-sets/{project}/detail"
    ),
    Case("PUT /os-quota-class-sets/default", {"quota_class_set": {"cores": 1000}}),
    Case("PUT /os-quota-sets/{other_project}", {"quota_set": {"cores": 1000}}),
    *deletes("/os-quota-sets/{other_project}"),
    *reads("/os-security-groups /os-security-groups/{security_group}", "rule"),
    Case("POST /os-security-groups", {"security_group": {"name": "{unique}", "description": "text"}}),
    Case("PUT /os-security-groups/{security_group}", {"security_group": {"name": "{unique}", "description": "text"}}),
    Case(
        "POST /os-security-group-rules",
        {
            "security_group_rule": {
                "parent_group_id": "{security_group}",
                "ip_protocol": "tcp",
                "from_port": 1,
                "to_port": 1000,
            }
        },
    ),
    *deletes("/os-security-groups/{security_group} /os-security-group-rules/{rule}"),
    *reads("/os-server-groups /os-server-groups/{server_group}", "server_group"),
    Case(
        "POST /os-server-groups",
        {"server_group": {"name": "group", "policies": ["anti-affinity"], "policy": "anti-affinity"}},
    ),
    *deletes("/os-server-groups/{server_group}"),
    *reads("/os-services"),
    Case("PUT /os-services/disable", {"host": "{host}", "binary": "nova-compute"}, until=52),
    Case(
        "PUT /os-services/disable-log-reason",
        {"host": "{host}", "binary": "nova-compute", "disabled_reason": "text"},
        until=52,
    ),
    Case(
        "PUT /os-services/force-down",
        {"host": "{host}", "binary": "nova-compute", "forced_down": False},
        since=11,
        until=52,
    ),
    Case("PUT /os-services/enable", {"host": "{host}", "binary": "nova-compute"}, until=52),
    Case("PUT /os-services/{service}", {"status": "disabled"}, since=53),
    *deletes("/os-services/{service}"),
    *reads(
        f"/os-simple-tenant-usage{PERIOD}&detailed=1 /os-simple-tenant-usage/{{project}}{PERIOD}",
        "server deleted",
        marker="{server}",
    ),
    *reads("/os-snapshots /os-snapshots/detail /os-snapshots/{snapshot}", "snapshot"),
    *reads("/os-volumes /os-volumes/detail /os-volumes/{volume} /os-volumes/{attached}", "attached"),
    Case("POST /os-snapshots", {"snapshot": {"volume_id": "{volume}"}}),
    Case("POST /os-volumes", {"volume": {"size": 1}}),
    *deletes("/os-snapshots/{snapshot} /os-volumes/{volume}"),
    *reads("/servers /servers/detail /servers?limit=1 /servers/detail?deleted=true", ALL_SERVERS, marker="{server}"),
    *reads("/servers/{server} /servers/{failed} /servers/{volume_backed} /servers/{shelved}", ALL_SERVERS),
    *reads("/servers/{server}/diagnostics /servers/{server}/ips /servers/{server}/ips/schemas", "associated_address"),
    *reads("/servers/{server}/os-instance-actions /servers/{server}/os-instance-actions/{request}", marker="{request}"),
    *reads("/servers/{server}/os-interface /servers/{server}/os-interface/{server_port}"),
    *reads(
        "/servers/{server}/os-security-groups /servers/{server}/os-server-password /servers/{server}/tags /servers/{server}/tags/tag"
    ),
    *reads("/servers/{server}/os-volume_attachments /servers/{server}/os-volume_attachments/{attached}", "attached"),
    Case("POST /servers", {"server": SERVER}),
    Case("POST /servers", {"server": {**SERVER, "return_reservation_id": True}}),
    Case("PUT /servers/{ACTIVE}", {"server": {"name": "other"}}),
    *metadata("/servers/{ACTIVE}"),
    Case("PUT /servers/{ACTIVE}/tags", {"tags": ["other"]}),
    Case("PUT /servers/{ACTIVE}/tags/other"),
    Case("POST /servers/{server}/os-interface", {"interfaceAttachment": {"net_id": "{network}"}}),
    Case("POST /servers/{server}/os-volume_attachments", {"volumeAttachment": {"volumeId": "{volume}"}}),
    Case("PUT /servers/{server}/os-volume_attachments/{attached}", {"volumeAttachment": {"volumeId": "{attached}"}}),
    Case("POST /servers/{ACTIVE}/remote-consoles", {"remote_console": {"protocol": "vnc", "type": "novnc"}}),
    *deletes(
        "/servers/{server} /servers/{ACTIVE}/tags /servers/{ACTIVE}/tags/tag /servers/{ACTIVE}/os-server-password"
    ),
    *deletes("/servers/{server}/os-interface/{server_port} /servers/{server}/os-volume_attachments/{attached}"),
    *actions(
        "/servers/{server}",
        {
            "addFixedIp": {"networkId": "{network}"},
            "addFloatingIp": {"address": "{floating_address}"},
            "forceDelete": None,
        },
    ),
    *actions("/servers/{deleted}", {"restore": None}),
    *actions(
        "/servers/{ACTIVE}",
        {
            **dict.fromkeys(["injectNetworkInfo", "migrate", "trigger_crash_dump"]),
            "changePassword": {"adminPass": "secret"},
            "createBackup": {"name": "backup", "backup_type": "daily", "rotation": 1},
            "createImage": {"name": "image"},
            "os-getConsoleOutput": {},
            "os-getSPICEConsole": {"type": "spice-html5"},
            "os-getSerialConsole": {"type": "serial"},
            "os-getVNCConsole": {"type": "novnc"},
            "os-migrateLive": {"host": None, "block_migration": True, "disk_over_commit": False},
            "os-resetState": {"state": "error"},
            "reboot": {"type": "HARD"},
            "rebuild": {"imageRef": "{image}"},
            "removeFixedIp": {"address": "{second_address}"},
            "removeFloatingIp": {"address": "{associated_address}"},
        },
    ),
    *in_turns(
        *actions(
            "/servers/{ACTIVE}",
            {"removeSecurityGroup": {"name": "{added_group}"}, "addSecurityGroup": {"name": "default"}},
        )
    ),
    *there_and_back({"lock": None}, "ACTIVE", "unlock"),
    *there_and_back({"os-stop": None}, "SHUTOFF", "os-start"),
    *there_and_back({"pause": None}, "PAUSED", "unpause"),
    *there_and_back({"suspend": None}, "SUSPENDED", "resume"),
    *there_and_back({"rescue": None}, "RESCUE", "unrescue"),
    *there_and_back({"shelve": None}, "SHELVED_OFFLOADED", "shelveOffload unshelve"),
    *there_and_back({"resize": {"flavorRef": "{other_flavor}"}}, "VERIFY_RESIZE", "confirmResize"),
    *actions("/servers/{VERIFY_RESIZE}", {"revertResize": None}),
]

ALL_VOLUMES = "volume bootable attached encrypted"
CONNECTOR: Json = {"connector": {}}

VOLUME = [
    *reads(
        "/ /extensions /extensions/backups /limits /os-availability-zone /os-hosts /os-hosts/{backend} /os-services /resource_filters"
    ),
    *reads("/capabilities/{backend} /scheduler-stats/get_pools /scheduler-stats/get_pools?detail=true"),
    *reads("/attachments /attachments/detail /attachments/{attachment}", "attached"),
    Case("POST /attachments", {"attachment": {"volume_uuid": "{volume}"}}),
    *reads(
        "/clusters /clusters/none /consistencygroups /consistencygroups/detail /default-types /default-types/{project} /group_types"
    ),
    *reads(
        "/groups /groups/detail /group_snapshots /group_snapshots/detail /cgsnapshots /cgsnapshots/detail /clusters/detail"
    ),
    *reads("/backups /backups/detail /backups/{backup}", "backup"),
    Case("POST /backups", {"backup": {"volume_id": "{volume}"}}),
    Case("PUT /backups/{backup}", {"backup": {"name": "other"}}),
    Case("POST /backups/{backup}/restore", {"restore": {}}),
    *actions("/backups/{backup}", {"os-force_delete": {}, "os-reset_status": {"status": "available"}}),
    *deletes("/backups/{backup}"),
    *reads("/messages /messages/{message}", "message"),
    *deletes("/messages/{message}"),
    *reads(
        "/os-quota-class-sets/default /os-quota-sets/{project} /os-quota-sets/{project}?usage=true /os-quota-sets/{project}/defaults"
    ),
    Case("PUT /os-quota-class-sets/default", {"quota_class_set": {"volumes": 1000}}),
    Case("PUT /os-quota-sets/{other_project}", {"quota_set": {"volumes": 1000}}),
    *deletes("/os-quota-sets/{other_project}"),
    *(
        case
        for path in ("/os-volume-transfer", "/volume-transfers")
        for case in [
            *reads(f"{path} {path}/detail {path}/{{transfer}}", "transfer"),
            Case(f"POST {path}", {"transfer": {"volume_id": "{volume}"}}),
            Case(f"POST {path}/{{transfer}}/accept", {"accept": {"auth_key": "{transfer_key}"}}),
            Case(f"DELETE {path}/{{transfer}}"),
        ]
    ),
    *reads(
        "/qos-specs /qos-specs/{qos} /qos-specs/{qos}/associate?vol_type_id={volume_type} /qos-specs/{associated_qos}/associations",
        "qos",
    ),
    *reads("/qos-specs/{qos}/disassociate?vol_type_id={volume_type} /qos-specs/{qos}/disassociate_all"),
    Case("POST /qos-specs", {"qos_specs": {"name": "{unique}", "consumer": "front-end"}}),
    Case("PUT /qos-specs/{qos}", {"qos_specs": {"total_iops_sec": "200"}}),
    Case("PUT /qos-specs/{qos}/delete_keys", {"keys": ["total_iops_sec"]}),
    *deletes("/qos-specs/{qos}"),
    *reads("/snapshots /snapshots/detail /snapshots/{snapshot}", "snapshot"),
    Case("POST /snapshots", {"snapshot": {"volume_id": "{volume}"}}),
    Case("PUT /snapshots/{snapshot}", {"snapshot": {"name": "other"}}),
    *metadata("/snapshots/{snapshot}"),
    *actions(
        "/snapshots/{snapshot}",
        {"os-force_delete": {}, "os-reset_status": {"status": "available"}, "os-unmanage": None},
    ),
    *actions("/snapshots/{snapshot}", {"os-update_snapshot_status": {"status": "available"}}),
    *deletes("/snapshots/{snapshot}"),
    *reads("/types /types/default /types/{volume_type} /types/{volume_type}/os-volume-type-access", "volume_type"),
    *reads("/types/{volume_type}/extra_specs /types/{volume_type}/extra_specs/key"),
    *reads("/types/{encrypted_type}/encryption /types/{encrypted_type}/encryption/provider"),
    Case("POST /types", {"volume_type": {"name": "{unique}"}}),
    Case("PUT /types/{volume_type}", {"volume_type": {"name": "{unique}", "description": "text"}}),
    *actions(
        "/types/{volume_type}",
        {"addProjectAccess": {"project": "{other_project}"}, "removeProjectAccess": {"project": "{project}"}},
    ),
    Case("POST /types/{volume_type}/extra_specs", {"extra_specs": {"key": "other"}}),
    Case("PUT /types/{volume_type}/extra_specs/key", {"key": "other"}),
    Case("POST /types/{volume_type}/encryption", {"encryption": {"provider": "luks", "control_location": "front-end"}}),
    Case("PUT /types/{encrypted_type}/encryption/{encryption}", {"encryption": {"provider": "luks"}}),
    *deletes(
        "/types/{volume_type} /types/{volume_type}/extra_specs/key /types/{encrypted_type}/encryption/{encryption}"
    ),
    *reads(
        "/volumes /volumes/detail /volumes/summary /volumes?limit=1 /volumes/{attached} /volumes/{bootable}",
        ALL_VOLUMES,
    ),
    *reads("/volumes/{encrypted} /volumes/{encrypted}/encryption /volumes/{encrypted}/encryption/provider"),
    Case("POST /volumes", {"volume": {"size": 1}}),
    Case("PUT /volumes/{volume}", {"volume": {"name": "other"}}),
    *metadata("/volumes/{volume}"),
    *deletes("/volumes/{volume}"),
    *actions(
        "/volumes/{volume}",
        {
            **dict.fromkeys(
                [
                    "os-force_delete",
                    "os-reserve",
                    "os-unreserve",
                    "os-begin_detaching",
                    "os-roll_detaching",
                    "os-unmanage",
                ],
                {},
            ),
            "os-attach": {"instance_uuid": "{server}", "mountpoint": "/dev/vdb"},
            "os-detach": {},
            "os-extend": {"new_size": 2},
            "os-extend_volume_completion": {"error": False},
            "os-initialize_connection": CONNECTOR,
            "os-migrate_volume": {"host": "{backend}"},
            "os-migrate_volume_completion": {"new_volume": "{bootable}"},
            "os-reimage": {"image_id": "{image}"},
            "os-reset_status": {"status": "available"},
            "os-retype": {"new_type": "{plain_type}"},
            "os-set_bootable": {"bootable": True},
            "os-set_image_metadata": {"metadata": {"key": "value"}},
            "os-terminate_connection": CONNECTOR,
            "os-update_readonly_flag": {"readonly": True},
            "os-volume_upload_image": {"image_name": "image"},
            "revert": {"snapshot_id": "{snapshot}"},
        },
    ),
    *actions("/volumes/{bootable}", {"os-show_image_metadata": {}, "os-unset_image_metadata": {"key": "image_name"}}),
    *actions("/volumes/{attached}", {"os-force_detach": {}}),
]

# Removes a sibling.
ABSENT = object()


@dataclasses.dataclass
class Together:
    """A value that is only valid with these changes to the property's siblings."""

    value: object
    siblings: Json = dataclasses.field(repr=False)

    def __str__(self) -> str:
        return str(self.value)


HINTS = ("os:scheduler_hints", "OS-SCH-HNT:scheduler_hints")

# A first item for the lists that a case lacks. Variants change its properties.
ITEMS: dict[str | int, object] = {
    "block_device_mapping": {"volume_id": "{volume}", "device_name": "vdb"},
    "block_device_mapping_v2": MAPPING,
}

VOLUME_QUOTAS = ["volumes", "snapshots", "gigabytes", "backups", "backup_gigabytes", "per_volume_gigabytes", "groups"]
TIME = "2020-01-01T00:00:00Z"

# Values by the end of a property's path. They replace the generated values, apart from null. `?name` is a
# query parameter.
SAMPLES: dict[str, list[Any]] = {
    **dict.fromkeys(["imageRef", "image_id", "image_ref", "rescue_image_ref", "image"], ["{image}"]),
    **dict.fromkeys(["changes-since", "changes-before", "created_at", "launched_at", "terminated_at", "start"], [TIME]),
    **dict.fromkeys(["tenant_id", "project_id"], ["{project}"]),
    **dict.fromkeys(["fixed_ip", "ip_address"], ["{free_address}"]),
    **dict.fromkeys(["host", "hypervisor_hostname"], ["{host}"]),
    **dict.fromkeys(["same_host", "different_host"], [["{server}"], "{server}"]),
    **dict.fromkeys(["accessIPv4", "access_ip_v4"], ["192.0.2.1"]),
    **dict.fromkeys(["accessIPv6", "access_ip_v6"], ["2001:db8::1"]),
    **dict.fromkeys(["metadata", "extra_specs", "meta"], [{"key": "value"}]),
    "?sort_dir": ["asc"],
    "?sort_key": ["created_at"],
    "?status": ["ACTIVE"],
    "?hypervisor_hostname_pattern": ["{host}"],
    **dict.fromkeys(["migrate.host", "os-migrateLive.host"], ["{other_host}"]),
    "fixed_address": ["{fixed_address}"],
    **dict.fromkeys(["quota_set.security_groups", "quota_class_set.security_groups"], [1, "1"]),
    **dict.fromkeys(["quota_set", "quota_class_set"], [dict.fromkeys(VOLUME_QUOTAS, 1000)]),
    "os-reset_status.status": ["available", "error", "Error", "deleting"],
    "os-reset_status.attach_status": ["detached"],
    "os-reset_status.migration_status": ["none"],
    "os-force_detach.attachment_id": ["{attachment}"],
    "consistencygroup_id": ["{project}"],
    **dict.fromkeys(["volume_id", "volume_uuid", "source_volid"], ["{volume}"]),
    "backup_id": ["{backup}"],
    "flavor.id": ["{unique}", 12345, ""],
    "os-unset_image_metadata.key": ["image_name"],
    "volumeAttachment.id": ["{attached}"],
    "volumeAttachment.serverId": ["{server}"],
    "binary": ["nova-compute"],
    "pool": ["{public}"],
    "new_size": [2, "2"],
    "keys": [["total_iops_sec"]],
    "keypair.public_key": [PUBLIC_KEY],
    "keypair.type": ["ssh", Together("x509", {"public_key": CERTIFICATE})],
    "security_groups": [[{"name": "default"}]],
    "security_groups.name": [],
    "addSecurityGroup.name": ["{security_group}"],
    "security_group_rule.cidr": ["192.0.2.0/24"],
    "security_group_rule.group_id": ["{security_group}"],
    "ip_protocol": ["udp"],
    **dict.fromkeys(["from_port", "to_port"], [22, "22"]),
    "personality": [[{"path": "/etc/motd", "contents": "dGV4dA=="}]],
    **dict.fromkeys(["personality.path", "personality.contents"], []),
    "networks.port": [Together("{port}", {"uuid": ABSENT})],
    "port_id": [Together("{port}", {"net_id": ABSENT})],
    "hostname": ["a", "web", "web.example.org", "web_1"],
    **{f"{hints}.group": ["{server_group}"] for hints in HINTS},
    **{f"{hints}.build_near_host_ip": ["127.0.0.1"] for hints in HINTS},
    **{f"{hints}.cidr": [Together("/8", {"build_near_host_ip": "127.0.0.1"})] for hints in HINTS},
    "block_device_mapping.volume_id": ["{volume}"],
    "block_device_mapping.virtual_name": [Together(name, {"volume_id": ABSENT}) for name in ("swap", "ephemeral0")],
    "block_device_mapping.snapshot_id": [Together("{snapshot}", {"volume_id": ABSENT})],
    **{
        f"block_device_mapping_v2.{source}_id": [Together(f"{{{source}}}", {"source_type": source})]
        for source in ("volume", "snapshot", "image")
    },
    "block_device_mapping_v2.uuid": [Together("{image}", {"source_type": "image"})],
    "source_type": [Together(source, {"uuid": f"{{{source}}}"}) for source in ("volume", "snapshot", "image")],
    "device_type": ["disk"],
    "disk_bus": ["virtio", "scsi"],
    "boot_index": [1, "1", -1],
    "new_type": ["{plain_type}"],
    "availability_zone": ["nova"],
    "user_id": ["{user}"],
    "key_name": ["{key_pair}"],
    "snapshot_id": ["{snapshot}"],
    ".volume_type": ["{plain_type}"],
    "user_data": ["dGV4dA=="],
    "device": ["/dev/vdb"],
    "device_name": ["/dev/vdb", "vdb"],
}

# The API reference lists these properties as refused for some values only. All other values must be accepted.
REFUSED_VALUES: dict[str, list[Any]] = {
    "hostname": ["web_1"],
    "preserve_ephemeral": [True, "1"],
    "forced_down": [True, "1"],
    "multiattach": [True, "1"],
    "volume.volume_type": [],
    "disk_format": ["ploop"],
    "control_location": ["back-end"],
    "os-reset_status.status": ["deleting"],
}

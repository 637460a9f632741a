"""The probes for Cinder's rules: the cases of the suite `schemas`, and those for attributes, parameters and fields."""

from typing import Any

import cases
from cloud import USUAL, Cloud, Scope
from fixtures import fixture, plain_type
from originals import Json
from permissions.probe import Probe, from_case

CHANGES: dict[str, Json] = {
    # Cinder checks these rules without documenting it.
    "GET /attachments(/detail)?$": {"base": "volume:get_all"},
    "GET /attachments/{": {"base": "volume:get"},
    "GET /consistencygroups": {"base": "group:get_all"},
    "GET /cgsnapshots": {"base": "group:get_all_group_snapshots"},
    "PUT /snapshots/.*/metadata": {"base": "volume:update_snapshot_metadata"},
    "GET /(clusters/none|default-types/)": {"fails_with": 404},
    "GET /types/.*/extra_specs/key": {"rules": "types_extra_specs:read_sensitive", "refusal": 404},
    "GET /limits": {"shows": "totalVolumesUsed"},
    # The key authorizes a member of any project.
    "/accept": {"target": {"project_id": "{caller_project}"}},
}


@fixture
def described_type(cloud: Cloud, scope: Scope) -> object:
    """A public type with one extra spec that Cinder shows to users, and one that it hides."""
    volume_type = plain_type(cloud, scope)
    specs = {"multiattach": "<is> False", "hidden": "value"}
    cloud.ok("volume", f"POST /types/{volume_type}/extra_specs", {"extra_specs": specs})
    return volume_type


def fields(collection: str, resource: str, rules: dict[str, str], **more: Any) -> list[Probe]:
    """Probes for the fields in `rules`, in a resource and in its list."""
    paths = [collection, f"{collection.removesuffix('/detail')}/{{{resource}}}"]
    return [
        Probe(f"GET {path}", rules=rule, shows=f'"{field}"', needs=resource, **more)
        for field, rule in rules.items()
        for path in paths
    ]


IN_PROJECT = {"project_id": "{project}"}
VOLUME_FIELDS = {
    "os-vol-host-attr:host": "volume_host_attribute",
    "os-vol-tenant-attr:tenant_id": "volume_tenant_attribute",
    "os-vol-mig-status-attr:migstat": "volume_mig_status_attribute",
    "volume_image_metadata": "volume_image_metadata:show",
}
TYPE_FIELDS = {
    "multiattach": "access_types_extra_specs",
    "hidden": "types_extra_specs:read_sensitive",
    "qos_specs_id": "access_types_qos_specs_id",
    "os-volume-type-access:is_public": "volume_type_access",
}
LISTS = {
    "volumes": "volume",
    "snapshots": "snapshot",
    "backups": "backup",
    "attachments": "attachment",
    "volume-transfers": "transfer",
}

PROBES = [
    *(from_case(it, USUAL["volume"], CHANGES) for it in cases.VOLUME),
    *fields("/volumes/detail", "bootable", VOLUME_FIELDS, target=IN_PROJECT),
    *fields(
        "/snapshots/detail",
        "snapshot",
        {"os-extended-snapshot-attributes:project_id": "extended_snapshot_attributes"},
        target=IN_PROJECT,
    ),
    *fields(
        "/backups/detail",
        "backup",
        {"os-backup-project-attr:project_id": "backup:backup_project_attribute"},
        target=IN_PROJECT,
    ),
    *fields("/types", "described_type", TYPE_FIELDS),
    *(Probe(f"GET /{path}?all_tenants=1", base="volume:get_all", shows=f"{{{it}}}") for path, it in LISTS.items()),
    Probe("GET /types/{described_type}/extra_specs", rules="types_extra_specs:read_sensitive", shows="hidden"),
    Probe("GET /types/{described_type}/extra_specs/multiattach"),
    Probe("GET /groups/detail", rules="group:group_project_attribute", shows="project_id", is_unsupported=True),
    Probe(
        "GET /group_snapshots/detail",
        rules="group:group_snapshot_project_attribute",
        shows="project_id",
        is_unsupported=True,
    ),
    Probe("POST /volumes", {"volume": {"size": 1, "imageRef": "{image}"}}, "volume:create_from_image"),
    Probe("POST /volumes", {"volume": {"size": 1, "multiattach": True}}, "volume:multiattach", is_unsupported=True),
    *(
        Probe("POST /volumes", {"volume": {"size": 1, name: it}})
        for name, it in {"source_volid": "{volume}", "snapshot_id": "{snapshot}", "backup_id": "{backup}"}.items()
    ),
    Probe("DELETE /volumes/{volume}?force=true", rules="volume:force_delete"),
    Probe("POST /volumes/{attached}/action", {"os-extend": {"new_size": 2}}, "volume:extend_attached_volume"),
    Probe(
        "POST /volumes/{volume}/action",
        {"os-reimage": {"image_id": "{image}", "reimage_reserved": True}},
        "volume:reimage_reserved",
    ),
    Probe(
        "POST /volumes/{volume}/action",
        {"os-volume_upload_image": {"image_name": "image", "visibility": "public"}},
        "volume_actions:upload_public",
    ),
]

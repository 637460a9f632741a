//! Volumes, snapshots and backups as JSON.

use api::RequestCx;
use api::time::iso_micro;
use auth::Caller;
use images::verify::Condition;
use node_spec::Failure;
use serde_json::{Value, json};
use volumes::{Backup, CopyOf, Phase, Resource, Snapshot, Volume, VolumeStatus};

use crate::hosts::{BACKEND, SHARED};
use crate::info::VolumeInfo;

/// The representation in lists without details.
pub(crate) fn brief(cx: &RequestCx, info: &VolumeInfo) -> Value {
    let collection = match &info.volume.resource {
        Resource::Volume(_) => "volumes",
        Resource::Backup(_) => "backups",
        Resource::Snapshot(it) => return without_extensions(snapshot(cx, info, it)),
    };
    let id = info.volume.id.to_string();
    json!({ "id": id, "name": info.volume.name, "links": links(cx, collection, &id) })
}

fn links(cx: &RequestCx, collection: &str, id: &str) -> Value {
    let url = &cx.platform.public_url;
    json!([
        { "rel": "self", "href": format!("{url}/volume/v3/{collection}/{id}") },
        { "rel": "bookmark", "href": format!("{url}/volume/{collection}/{id}") },
    ])
}

/// A boolean as a string, for attributes that are strings in Cinder.
pub(crate) fn bool_text(flag: bool) -> &'static str {
    if flag { "true" } else { "false" }
}

/// Removes Cinder's extension attributes, which create and update responses omit.
pub(crate) fn without_extensions(mut resource: Value) -> Value {
    if let Some(members) = resource.as_object_mut() {
        members.retain(|name, _| !name.contains(':') && name != "volume_image_metadata");
    }
    resource
}

/// Cinder's `host@backend#pool` name for a node's local storage.
pub(crate) fn host_name_of_node(node: &str) -> String {
    format!("{node}@{BACKEND}#{BACKEND}")
}

/// The same for a pool that many hosts reach.
pub(crate) fn host_name_of_pool(pool: &str) -> String {
    let name = node_spec::pool::display_name(pool);
    format!("{SHARED}@{name}#{name}")
}

/// The detailed representation of a volume, a snapshot or a backup for the caller.
pub(crate) fn detail(cx: &RequestCx, caller: &Caller, info: &VolumeInfo) -> Value {
    match &info.volume.resource {
        Resource::Volume(it) => volume(cx, caller, info, it),
        Resource::Snapshot(it) => snapshot(cx, info, it),
        Resource::Backup(it) => backup(cx, caller, info, it),
    }
}

fn backup(cx: &RequestCx, caller: &Caller, info: &VolumeInfo, backup: &Backup) -> Value {
    let (record, version) = (&info.volume, cx.microversion);
    let loss = (info.condition == Some(Condition::Lost)).then(|| volumes::content::CONTENT_LOST.to_owned());
    let fail_reason =
        |reason: &Failure| if caller.is_admin() { reason.to_string() } else { user_error::explain(reason).to_string() };
    let mut out = json!({
        "id": record.id.to_string(),
        "name": record.name,
        "description": record.description,
        "volume_id": backup.volume.to_string(),
        "snapshot_id": backup.snapshot.map(|id| id.to_string()),
        "status": info.status.as_str(),
        "size": record.gib,
        "availability_zone": backup.location.zone.as_ref().unwrap_or(&info.zone),
        "container": backup.location.container,
        "object_count": 1,
        "is_incremental": info.is_incremental,
        // Any backup can be deleted at any time.
        "has_dependent_backups": false,
        "fail_reason": record.fault.as_ref().map(fail_reason).or(loss),
        "created_at": iso_micro(record.created),
        "updated_at": iso_micro(record.updated),
        "data_timestamp": iso_micro(backup.snapshot_created.unwrap_or(record.created)),
        "links": links(cx, "backups", &record.id.to_string()),
    });
    if version.at_least(3, 18) && caller.is_admin() {
        out["os-backup-project-attr:project_id"] = json!(record.project.as_str());
    }
    if version.at_least(3, 43) {
        out["metadata"] = json!(record.metadata);
    }
    if version.at_least(3, 56) {
        out["user_id"] = json!(record.user.as_str());
    }
    // Cinder lacks this member, and Tempest refuses unknown ones at the earlier microversions that it requests.
    if let Some(time) = info.condition.and_then(Condition::verified_at).filter(|_| version.at_least(3, 60)) {
        out["verified_at"] = json!(iso_micro(time));
    }
    out
}

fn snapshot(cx: &RequestCx, info: &VolumeInfo, snapshot: &Snapshot) -> Value {
    let (record, version) = (&info.volume, cx.microversion);
    let mut out = json!({
        "id": record.id.to_string(),
        "name": record.name,
        "description": record.description,
        "volume_id": snapshot.volume.to_string(),
        "status": info.status.as_str(),
        "size": record.gib,
        "metadata": record.metadata,
        "created_at": iso_micro(record.created),
        "updated_at": iso_micro(record.updated),
        "os-extended-snapshot-attributes:project_id": record.project.as_str(),
        "os-extended-snapshot-attributes:progress": if info.status == VolumeStatus::Creating { "0%" } else { "100%" },
    });
    if version.at_least(3, 14) {
        out["group_snapshot_id"] = Value::Null;
    }
    if version.at_least(3, 41) {
        out["user_id"] = json!(record.user.as_str());
    }
    if version.at_least(3, 65) {
        out["consumes_quota"] = Value::Bool(true);
    }
    out
}

/// The detailed representation of a volume. Times have no zone: some clients cannot parse them otherwise.
fn volume(cx: &RequestCx, caller: &Caller, info: &VolumeInfo, volume: &Volume) -> Value {
    let (record, version) = (&info.volume, cx.microversion);
    let mut out = json!({
        "id": record.id.to_string(),
        "name": record.name,
        "description": record.description,
        "status": info.status.as_str(),
        "size": record.gib,
        "volume_type": info.volume_type.name,
        "availability_zone": info.zone,
        "bootable": bool_text(record.bootable),
        "encrypted": is_encrypted(info),
        "multiattach": false,
        "metadata": record.metadata,
        "snapshot_id": volume.copy_of.and_then(CopyOf::snapshot).map(|id| id.to_string()),
        "source_volid": volume.copy_of.and_then(CopyOf::volume).map(|id| id.to_string()),
        "consistencygroup_id": null,
        "replication_status": null,
        "migration_status": null,
        "user_id": record.user.as_str(),
        "created_at": iso_micro(record.created),
        "updated_at": iso_micro(record.updated),
        "attachments": attachments(caller, info),
        "links": links(cx, "volumes", &record.id.to_string()),
        "os-vol-tenant-attr:tenant_id": record.project.as_str(),
    });
    let image_metadata = record.image_metadata();
    if !image_metadata.is_empty() {
        out["volume_image_metadata"] = json!(image_metadata);
    }
    if let Some(is_read_only) = volume.is_read_only {
        out["metadata"]["readonly"] = json!(if is_read_only { "True" } else { "False" });
    }
    if version.at_least(3, 13) {
        out["group_id"] = Value::Null;
    }
    if version.at_least(3, 48) {
        out["shared_targets"] = Value::Bool(false);
        out["service_uuid"] = Value::Null;
    }
    if version.at_least(3, 63) {
        out["volume_type_id"] = json!(info.volume_type.id.to_string());
    }
    if version.at_least(3, 65) {
        out["consumes_quota"] = Value::Bool(true);
    }
    if caller.is_admin() {
        out["os-vol-host-attr:host"] =
            json!(record.host().map(host_name_of_node).or_else(|| record.pool.as_deref().map(host_name_of_pool)));
        out["migration_status"] = json!(info.migration_status());
        out["os-vol-mig-status-attr:migstat"] = json!(info.migration_status());
        out["os-vol-mig-status-attr:name_id"] = Value::Null;
        if version.at_least(3, 21) {
            out["provider_id"] = Value::Null;
        }
        if version.at_least(3, 61) {
            out["cluster_name"] = Value::Null;
        }
    }
    out
}

/// Whether its data is encrypted, or will be.
pub(crate) fn is_encrypted(info: &VolumeInfo) -> bool {
    info.volume.encryption.is_some() || (info.volume.node.is_none() && info.volume_type.encryption.is_some())
}

/// The volume's `attachments` list, empty while it is still attaching. An entry's `id` is the volume's.
fn attachments(caller: &Caller, info: &VolumeInfo) -> Vec<Value> {
    let attached = info.attachment.iter().filter(|attachment| match attachment.phase {
        Phase::Attaching => false,
        Phase::Attached | Phase::Detaching => true,
    });
    let shown = attached.map(|attachment| {
        json!({
            "id": attachment.volume.to_string(),
            "volume_id": attachment.volume.to_string(),
            "attachment_id": attachment.id.to_string(),
            "server_id": attachment.server.to_string(),
            "device": attachment.device,
            "host_name": info.volume.server_node(attachment).filter(|_| caller.is_admin()),
            "attached_at": iso_micro(attachment.since),
        })
    });
    shown.collect()
}

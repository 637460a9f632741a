//! Volumes, snapshots and backups as JSON.

use api::RequestCx;
use api::time::iso_micro;
use identity::Caller;
use serde_json::{Value, json};
use volumes::{CopyOf, Phase, Shelf, VolumeId};

use crate::hosts::{BACKEND, SHARED};
use crate::seen::{Seen, Status};

/// What lists without details show.
pub(crate) fn brief(cx: &RequestCx, seen: &Seen) -> Value {
    let of = match seen.volume.shelf() {
        Shelf::Volumes => "volumes",
        Shelf::Backups => "backups",
        Shelf::Snapshots => return own(snapshot(cx, seen)),
    };
    let id = seen.volume.id.to_string();
    json!({ "id": id, "name": seen.volume.name, "links": links(cx, of, &id) })
}

fn links(cx: &RequestCx, of: &str, id: &str) -> Value {
    let url = &cx.platform.public_url;
    json!([
        { "rel": "self", "href": format!("{url}/volume/v3/{of}/{id}") },
        { "rel": "bookmark", "href": format!("{url}/volume/{of}/{id}") },
    ])
}

/// The word for true and false where Cinder has texts.
pub(crate) fn truth(flag: bool) -> &'static str {
    if flag { "true" } else { "false" }
}

/// The same without what Cinder calls extensions: who makes or changes something is told only that.
pub(crate) fn own(mut whole: Value) -> Value {
    if let Some(members) = whole.as_object_mut() {
        members.retain(|name, _| !name.contains(':') && name != "volume_image_metadata");
    }
    whole
}

/// Where the data on a host is, as Cinder names it: the host, its storage, and the pool there.
pub(crate) fn place(node: &str) -> String {
    format!("{node}@{BACKEND}#{BACKEND}")
}

/// The same of data in a pool that many hosts reach.
pub(crate) fn place_in(pool: &str) -> String {
    format!("{SHARED}@{pool}#{pool}")
}

/// All that the caller may know of a volume or a snapshot.
pub(crate) fn whole(cx: &RequestCx, caller: &Caller, seen: &Seen) -> Value {
    match seen.volume.shelf() {
        Shelf::Volumes => volume(cx, caller, seen),
        Shelf::Snapshots => snapshot(cx, seen),
        Shelf::Backups => backup(cx, caller, seen),
    }
}

fn backup(cx: &RequestCx, caller: &Caller, seen: &Seen) -> Value {
    let (backup, version) = (&seen.volume, cx.microversion);
    let snapshot = backup.copy_of.and_then(|of| match of {
        CopyOf::Snapshot(id) => Some(id.to_string()),
        CopyOf::Volume(_) => None,
    });
    let mut out = json!({
        "id": backup.id.to_string(),
        "name": backup.name,
        "description": backup.description,
        "volume_id": backup.backup_of.map(|volume| volume.to_string()),
        "snapshot_id": snapshot,
        "status": seen.status.word(),
        "size": backup.gib,
        "availability_zone": seen.zone,
        "container": null,
        "object_count": 1,
        "is_incremental": seen.is_incremental,
        // Any backup can be deleted at any time.
        "has_dependent_backups": false,
        "fail_reason": backup.fault,
        "created_at": iso_micro(backup.created),
        "updated_at": iso_micro(backup.updated),
        "data_timestamp": iso_micro(backup.created),
        "links": links(cx, "backups", &backup.id.to_string()),
    });
    if version.at_least(3, 18) && caller.is_admin() {
        out["os-backup-project-attr:project_id"] = json!(backup.project.as_str());
    }
    if version.at_least(3, 43) {
        out["metadata"] = json!(backup.metadata);
    }
    if version.at_least(3, 56) {
        out["user_id"] = json!(backup.user.as_str());
    }
    out
}

fn snapshot(cx: &RequestCx, seen: &Seen) -> Value {
    let (snapshot, version) = (&seen.volume, cx.microversion);
    let mut out = json!({
        "id": snapshot.id.to_string(),
        "name": snapshot.name,
        "description": snapshot.description,
        "volume_id": snapshot.snapshot_of.map(|volume| volume.to_string()),
        "status": seen.status.word(),
        "size": snapshot.gib,
        "metadata": snapshot.metadata,
        "created_at": iso_micro(snapshot.created),
        "updated_at": iso_micro(snapshot.updated),
        "os-extended-snapshot-attributes:project_id": snapshot.project.as_str(),
        "os-extended-snapshot-attributes:progress": if seen.status == Status::Creating { "0%" } else { "100%" },
    });
    if version.at_least(3, 14) {
        out["group_snapshot_id"] = Value::Null;
    }
    if version.at_least(3, 41) {
        out["user_id"] = json!(snapshot.user.as_str());
    }
    out
}

/// All that the caller may know of a volume. Times have no zone: some clients cannot read them otherwise.
fn volume(cx: &RequestCx, caller: &Caller, seen: &Seen) -> Value {
    let (volume, version) = (&seen.volume, cx.microversion);
    let copied = |id: fn(CopyOf) -> Option<VolumeId>| volume.copy_of.and_then(id).map(|id| id.to_string());
    let mut out = json!({
        "id": volume.id.to_string(),
        "name": volume.name,
        "description": volume.description,
        "status": seen.status.word(),
        "size": volume.gib,
        "volume_type": seen.kind.name,
        "availability_zone": seen.zone,
        "bootable": truth(volume.bootable),
        "encrypted": is_encrypted(seen),
        "multiattach": false,
        "metadata": volume.metadata,
        "snapshot_id": copied(|of| match of {
            CopyOf::Snapshot(id) => Some(id),
            CopyOf::Volume(_) => None,
        }),
        "source_volid": copied(|of| match of {
            CopyOf::Volume(id) => Some(id),
            CopyOf::Snapshot(_) => None,
        }),
        "consistencygroup_id": null,
        "replication_status": null,
        "migration_status": null,
        "user_id": volume.user.as_str(),
        "created_at": iso_micro(volume.created),
        "updated_at": iso_micro(volume.updated),
        "attachments": attachments(caller, seen),
        "links": links(cx, "volumes", &volume.id.to_string()),
        "os-vol-tenant-attr:tenant_id": volume.project.as_str(),
    });
    let system = volume.system();
    if !system.is_empty() {
        out["volume_image_metadata"] = json!(system);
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
    if caller.is_admin() {
        out["os-vol-host-attr:host"] = {
            let pool = volume.pool.as_deref().filter(|_| volume.node.is_some());
            json!(volume.host().map(place).or_else(|| pool.map(place_in)))
        };
        out["os-vol-mig-status-attr:migstat"] = Value::Null;
        out["os-vol-mig-status-attr:name_id"] = Value::Null;
        if version.at_least(3, 21) {
            out["provider_id"] = Value::Null;
        }
    }
    out
}

/// Whether its data is encrypted, or will be.
pub(crate) fn is_encrypted(seen: &Seen) -> bool {
    seen.volume.sealed.is_some() || (seen.volume.node.is_none() && seen.kind.encryption.is_some())
}

/// The server that has the volume, in a list, once it has it. Its `id` is the volume's.
fn attachments(caller: &Caller, seen: &Seen) -> Vec<Value> {
    let there = seen.attachment.iter().filter(|attachment| match attachment.phase {
        Phase::Coming => false,
        Phase::There | Phase::Leaving => true,
    });
    let shown = there.map(|attachment| {
        json!({
            "id": attachment.volume.to_string(),
            "volume_id": attachment.volume.to_string(),
            "attachment_id": attachment.id.to_string(),
            "server_id": attachment.server.to_string(),
            "device": attachment.device,
            "host_name": seen.volume.node_by(attachment).filter(|_| caller.is_admin()),
            "attached_at": iso_micro(attachment.since),
        })
    });
    shown.collect()
}

/// The same as a thing of its own.
pub(crate) fn attachment(seen: &Seen) -> Option<Value> {
    let attachment = seen.attachment.as_ref()?;
    let status = match attachment.phase {
        Phase::Coming => "attaching",
        Phase::There => "attached",
        Phase::Leaving => "detaching",
    };
    Some(json!({
        "id": attachment.id.to_string(),
        "volume_id": attachment.volume.to_string(),
        "instance": attachment.server.to_string(),
        "status": status,
    }))
}

//! Translates Cinder's volumes and snapshots. `types` has the resources that administrators define.

#[cfg(test)]
mod tests;
mod types;

use std::collections::{BTreeMap, BTreeSet};

use auth::{ProjectId, UserId};
use importer::Owner;
use importer::volume::Item;
use node_spec::adoption::{ForeignImage, is_plain_name};
use servers::ServerId;
use volumes::import::{ImportedVolume, RbdSource, server_disk_id};
use volumes::volume_type::BUILT_IN_NAME;
use volumes::{CopyOf, Resource, Snapshot, Volume, VolumeId, VolumeRecord};
use world::Wall;

use crate::document::{Document, Inventory, ItemKind};
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::options::Options;
use crate::read::volume::{RBD, SNAPSHOT_OWNER, SNAPSHOT_PROJECT, TYPE_ID, UNKNOWN_BACKEND, VOLUME_OWNER};

/// The members of a volume that describe Cinder's deployment, or that the reader or the server's translation has used.
const IGNORED: &[&str] = &[
    "cluster_name",
    "links",
    "os-vol-host-attr:host",
    "os-vol-mig-status-attr:migstat",
    "os-vol-mig-status-attr:name_id",
    "provider_id",
    "service_uuid",
    "shared_targets",
    "volume_type_id",
];
const READ_ONLY: &str = "readonly";

/// A disk of a server in Nova's Ceph pool.
pub(crate) struct PoolDisk<'a> {
    pub(crate) server: ServerId,
    pub(crate) project: ProjectId,
    pub(crate) user: UserId,
    pub(crate) gib: u64,
    pub(crate) created: Wall,
    pub(crate) pool: &'a str,
}

/// The hidden volume as which a root disk is adopted.
pub(crate) fn root_disk(disk: PoolDisk<'_>) -> Item {
    let record = VolumeRecord {
        resource: Resource::Volume(Volume { is_server_disk: true, ..Volume::default() }),
        name: "root disk".to_owned(),
        bootable: true,
        ..VolumeRecord::minimal(server_disk_id(disk.server.guest()), disk.project, disk.user, disk.gib, disk.created)
    };
    let image = ForeignImage { name: format!("{}_disk", disk.server), fsid: None };
    Item::Volume(Box::new(ImportedVolume { record, source: Some(RbdSource { pool: disk.pool.to_owned(), image }) }))
}

/// The ordinary volume `id` as which the ephemeral or swap disk whose name ends with `suffix` is adopted.
pub(crate) fn local_disk(disk: PoolDisk<'_>, id: VolumeId, suffix: &str) -> Item {
    let image = ForeignImage { name: format!("{}{suffix}", disk.server), fsid: None };
    let record = VolumeRecord {
        name: image.name.clone(),
        ..VolumeRecord::minimal(id, disk.project, disk.user, disk.gib, disk.created)
    };
    Item::Volume(Box::new(ImportedVolume { record, source: Some(RbdSource { pool: disk.pool.to_owned(), image }) }))
}

/// Whether a volume or snapshot is adopted in Ceph. Any other is copied.
pub fn is_adopted(document: &Document) -> bool {
    document.body[RBD].is_object()
}

pub(super) fn translate(
    document: &Document,
    _options: &Options,
    findings: &mut Findings,
) -> Result<Vec<importer::Item>, Refusal> {
    let members = Members::new(&document.body);
    let kind = document.kind;
    let item = if kind == ItemKind::Volume {
        Some(translate_volume(document, &members, findings)?)
    } else if kind == ItemKind::Snapshot {
        Some(translate_snapshot(&members)?)
    } else if kind == ItemKind::VolumeType {
        types::translate_type(document, &members, findings)?
    } else if kind == ItemKind::VolumeQos {
        Some(types::translate_qos(document, &members, findings)?)
    } else if kind == ItemKind::VolumeQuota {
        Some(types::translate_quota(document, &members, findings)?)
    } else {
        let cause = match kind == ItemKind::VolumeBackup {
            true => "Mainstay cannot read Cinder's backups. To import its data, restore it to a volume in the source",
            false => "Mainstay has no volume groups",
        };
        findings.leave(document, cause);
        return Ok(Vec::new());
    };
    findings.leave_unread(document, &members);
    Ok(item.into_iter().map(Into::into).collect())
}

fn translate_volume(document: &Document, members: &Members<'_>, findings: &mut Findings) -> Result<Item, Refusal> {
    // The volumes of a shelved server are reserved. `review` refuses other reserved ones.
    check_status(members, &["available", "in-use", "reserved"])?;
    if members.text("status")? == "reserved" && !is_adopted(document) {
        return Err(Refusal::new("it is reserved, so Cinder cannot copy it. Unshelve its server"));
    }
    check_features(members)?;
    members.ignore(IGNORED);
    if !["", "disabled", "not-capable"].contains(&members.text("replication_status")?) {
        findings.leave(document, "Mainstay does not manage its replication");
    }
    let mut record = read_record(members, VOLUME_OWNER)?;
    // Cinder shows this flag among the metadata.
    let flag = record.metadata.get(READ_ONLY).filter(|value| ["True", "False"].contains(&value.as_str()));
    let is_read_only = flag.map(|value| value == "True");
    if is_read_only.is_some() {
        record.metadata.remove(READ_ONLY);
    }
    let snapshot = members.parse_optional("snapshot_id")?.map(CopyOf::Snapshot);
    let copy_of = members.parse_optional("source_volid")?.map(CopyOf::Volume).or(snapshot);
    record.resource = Resource::Volume(Volume { copy_of, is_read_only, ..Volume::default() });
    record.zone = members.parse_optional("availability_zone")?;
    record.bootable = members.flag("bootable")?.unwrap_or(false);
    record.properties = Some(read_texts(members, "volume_image_metadata")?);
    record.volume_type = members.parse_optional(TYPE_ID)?;
    match members.text("volume_type")? {
        BUILT_IN_NAME => record.volume_type = None,
        "" => findings.translate(document, format_args!("it has no type, and gets {BUILT_IN_NAME}")),
        name if record.volume_type.is_none() => {
            return Err(Refusal::new(format_args!("Cinder does not list its type {name}. Retype it in the source")));
        }
        _ => {}
    }
    let source = read_source(members)?;
    if let Some(other) = members.get(SNAPSHOT_PROJECT).as_str().filter(|_| source.is_some()) {
        // When Cinder deletes a snapshot it flattens the clones, which is unsafe while their own clones are in use.
        findings.link(document, other, format_args!("{} is a clone of the other project's snapshot", document.key()));
    }
    Ok(Item::Volume(Box::new(ImportedVolume { record, source })))
}

fn translate_snapshot(members: &Members<'_>) -> Result<Item, Refusal> {
    check_status(members, &["available"])?;
    members.ignore(&["links", "os-extended-snapshot-attributes:progress"]);
    if !members.text("group_snapshot_id")?.is_empty() {
        return Err(Refusal::new("it belongs to a group snapshot. Delete that in the source"));
    }
    let resource = Resource::Snapshot(Snapshot { volume: members.parse("volume_id")?, server_snapshot: None });
    let record = VolumeRecord { resource, ..read_record(members, SNAPSHOT_OWNER)? };
    Ok(Item::Volume(Box::new(ImportedVolume { record, source: read_source(members)? })))
}

fn check_status(members: &Members<'_>, accepted: &[&str]) -> Result<(), Refusal> {
    if members.flag("consumes_quota")? == Some(false) {
        return Err(Refusal::new("it is a temporary copy of Cinder's. Wait until its backup or migration has ended"));
    }
    let status = members.text("status")?;
    let fix = match status {
        _ if accepted.contains(&status) => return Ok(()),
        "awaiting-transfer" => "Accept or delete its transfer",
        _ if status.starts_with("error") => "Delete it, or repair it and reset its status,",
        _ => "Wait until that has ended, or reset its status,",
    };
    Err(Refusal::new(format_args!("its status is {status}. {fix} in the source")))
}

fn check_features(members: &Members<'_>) -> Result<(), Refusal> {
    let cause = if members.flag("encrypted")? == Some(true) {
        "it is encrypted with a key of the source. Retype it there to a type without encryption"
    } else if members.list("attachments")?.len() > 1 || members.flag("multiattach")? == Some(true) {
        "it is a multi-attach volume, or has several attachments. Detach it in the source, and retype it to a type \
         without multiattach"
    } else if !members.text("group_id")?.is_empty() || !members.text("consistencygroup_id")?.is_empty() {
        "it belongs to a volume group. Remove it from the group in the source"
    } else if !["", "success", "error"].contains(&members.text("migration_status")?) {
        "it is being migrated. Wait until that has ended"
    } else if let Some(backend) = members.get(UNKNOWN_BACKEND).as_str() {
        return Err(Refusal::new(format_args!(
            "Cinder does not describe its backend. Start its cinder-volume service, or use --cinder-pool \
             {backend}=POOL for Ceph and --cinder-pool {backend}=copy for other storage"
        )));
    } else {
        return Ok(());
    };
    Err(Refusal::new(cause))
}

/// The attributes that volumes and snapshots share. The member `owner` has the project.
fn read_record(members: &Members<'_>, owner: &str) -> Result<VolumeRecord, Refusal> {
    let owner = Owner { project: members.parse(owner)?, user: members.parse_optional("user_id")? };
    let user = owner.to_caller().user_id;
    let gib = members.number("size")?.unwrap_or(0);
    let created = members.time("created_at")?.ok_or_else(|| Refusal::new("its attribute created_at is not set"))?;
    Ok(VolumeRecord {
        name: members.text("name")?.to_owned(),
        description: members.parse_optional("description")?,
        metadata: read_texts(members, "metadata")?,
        updated: members.time("updated_at")?.unwrap_or(created),
        ..VolumeRecord::minimal(members.parse("id")?, owner.project, user, gib, created)
    })
}

/// An object of strings. Cinder's database allows null for each.
fn read_texts(members: &Members<'_>, name: &str) -> Result<BTreeMap<String, String>, Refusal> {
    let items: BTreeMap<String, Option<String>> = members.decode(name)?;
    Ok(items.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect())
}

fn read_source(members: &Members<'_>) -> Result<Option<RbdSource>, Refusal> {
    if members.get(RBD).is_null() {
        return Ok(None);
    }
    let location = Members::new(members.get(RBD));
    let pool: String = location.parse("pool")?;
    let name: String = location.parse("image")?;
    if !is_plain_name(&pool) || !is_plain_name(&name) {
        let cause = "has other characters than letters, digits, and -_. in its name. Use --copy-disks";
        return Err(Refusal::new(format_args!("its RBD image {pool}/{name} {cause}")));
    }
    Ok(Some(RbdSource { pool, image: ForeignImage { name, fsid: location.parse_optional("fsid")? } }))
}

/// Refuses volumes whose writer the cutover would not stop, and snapshots without their volume.
pub(super) fn review(inventory: &Inventory, _options: &Options, findings: &mut Findings) {
    let mut servers_by_volume: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for server in inventory.of_kind(ItemKind::Server) {
        let attached = server.body["os-extended-volumes:volumes_attached"].as_array().into_iter().flatten();
        for id in attached.filter_map(|volume| volume["id"].as_str()) {
            servers_by_volume.entry(id).or_default().insert(&server.id);
        }
    }
    for volume in inventory.of_kind(ItemKind::Volume) {
        let servers = servers_by_volume.remove(volume.id.as_str()).unwrap_or_default();
        let attachments = volume.body["attachments"].as_array().into_iter().flatten();
        let mut writers =
            attachments.map(|it| it["server_id"].as_str().or(it["host_name"].as_str()).unwrap_or("a host"));
        let is_claimed = volume.body["status"] == "reserved" || volume.body["status"] == "in-use";
        if let Some(writer) = writers.find(|writer| !servers.contains(writer)) {
            let fix = "Detach it in the source, or leave it there";
            findings.refuse(volume, format_args!("it is attached to {writer}, which is not imported with it. {fix}"));
        } else if is_claimed && servers.is_empty() {
            let fix = "Delete its attachment in the source, or leave it there";
            findings.refuse(volume, format_args!("it is reserved or in use, but not by an imported server. {fix}"));
        }
    }
    for snapshot in inventory.of_kind(ItemKind::Snapshot) {
        let id = snapshot.body["volume_id"].as_str().unwrap_or_default();
        if inventory.get(ItemKind::Volume, id).is_none_or(|volume| volume.project != snapshot.project) {
            let fix = "Delete the snapshot in the source, or leave it there";
            findings.refuse(snapshot, format_args!("its volume {id} is not imported into its project. {fix}"));
        }
    }
}

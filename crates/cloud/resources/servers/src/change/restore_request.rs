//! The request to roll a server back: a rebuild with one of its backups or snapshots, and the metadata item [`KEY`].
//!
//! A plain rebuild never touches data volumes, as in Nova, so discarding their data needs this explicit option.

use images::{Image, Status};
use node_spec::OwnDisk;
use placement::Node;
use proto::compute::state::v1::ServerOperation;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::VolumeRecord;
use volumes::{Attachment, CopyOf, Phase};

use super::accept::Rebuild;
use crate::accept::error::AcceptError;
use crate::backup_manifest::{BackupManifest, BackupVolume, find_loss};
use crate::disk_changes::adoption;
use crate::own_disks;
use crate::server::{Content, Server};
use crate::volume::accept::attached_to;
use store::fields::bytes;

const KEY: &str = "mainstay:restore";
const ALL_DISKS: &str = "all-disks";

/// The request without the item, if it has it.
pub(super) fn parse(rebuild: &Rebuild) -> Result<Option<Rebuild>, AcceptError> {
    let is_option = |key: &str| key.trim().eq_ignore_ascii_case(KEY);
    let Some((_, value)) = rebuild.metadata.iter().flatten().find(|(key, _)| is_option(key)) else { return Ok(None) };
    if !value.trim().replace(['_', ' '], "-").eq_ignore_ascii_case(ALL_DISKS) {
        return Err(AcceptError::Invalid(format!("{KEY} must be {ALL_DISKS}. Omit it to rebuild only the root disk.")));
    }
    let mut metadata = rebuild.metadata.clone().unwrap_or_default();
    metadata.retain(|key, _| !is_option(key));
    Ok(Some(Rebuild { metadata: (!metadata.is_empty()).then_some(metadata), ..rebuild.clone() }))
}

/// The reason for a rollback.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Its owner has asked for a rebuild with the backup, which becomes the server's image.
    Rebuild,
    /// Its site was lost. It retains its image, or Terraform would rebuild it. Volumes that were detached since are left out.
    Recovery,
}

/// Completes the input of the operation, and returns the server's content afterwards.
pub(crate) fn plan(
    cx: &Cx,
    reader: &Reader<'_>,
    server: &Server,
    image: &str,
    purpose: Purpose,
    input: &mut ServerOperation,
    txn: &mut Txn,
) -> Result<Content, AcceptError> {
    let invalid = |why: &str| {
        AcceptError::Invalid(format!("Server {} cannot be rolled back to the image {image:.64}: {why}.", server.id))
    };
    let manifest = BackupManifest::of(reader, image)?.filter(|manifest| manifest.server == server.id);
    let mut manifest = manifest.ok_or_else(|| {
        invalid("it is not a backup or a snapshot of this server, or an earlier release has taken it. Create a new server from it")
    })?;
    let found = reader.get::<Image>(&manifest.image)?.filter(|(image, _)| matches!(image.status, Status::Active(_)));
    let (found, revision) = found.ok_or_else(|| invalid("it is not active"))?;
    if let Some(why) = find_loss(reader, found.id)? {
        return Err(invalid(why));
    }
    // Written, so that a concurrent deletion of the backup sees this restore.
    txn.replace(found.key(), revision, found.encode());

    if purpose == Purpose::Recovery
        && let Some((root, _)) = volumes::server_backup::find_disk(reader, &server.project, image)?
    {
        let attachment = adoption::plan(cx.world(), server, OwnDisk::Root);
        manifest.volumes.insert(0, BackupVolume { attachment, backup: root.id, volume_type: None });
    }
    let is_snapshot = manifest.is_snapshot(reader)?;
    let noun = if is_snapshot { "snapshot" } else { "backup" };
    if is_snapshot {
        require_host(reader, server)?;
    }
    let mut attached = Vec::new();
    for attachment in attached_to(reader, server)? {
        attached.extend(reader.get::<VolumeRecord>(&attachment.volume)?.map(|(volume, _)| (volume, attachment)));
    }
    for original in &manifest.volumes {
        if own_disks::is_own(&manifest.content, &original.attachment) {
            let in_pool = attached
                .iter()
                .position(|(_, it)| it.is_root && original.attachment.is_root && server.content.is_in_pool);
            let attachment = match in_pool {
                Some(position) => attached.swap_remove(position).1,
                None => own_disks::renew(cx.world(), server, &original.attachment, Phase::Attached),
            };
            // The revert of a resize may have removed an ephemeral disk.
            if own_disks::find_flavor_gib(server, &attachment).is_some() {
                input.volumes.push(BackupVolume { attachment, ..original.clone() }.to_stored());
            }
            continue;
        }
        let backup = original.backup.to_string();
        let same = attached.iter().position(|(volume, _)| volume.id == original.attachment.volume);
        let successor = || {
            attached.iter().position(|(volume, _)| {
                volume.copy_of() == Some(CopyOf::Snapshot(original.backup))
                    || volume.image.as_ref().is_some_and(|origin| origin.image == backup)
            })
        };
        let position = same.or_else(successor);
        if position.is_none() && purpose == Purpose::Recovery {
            continue;
        }
        let position = position.ok_or_else(|| {
            invalid(&format!(
                "the volume {} is no longer attached. Attach it, or a new volume from the {noun} {backup}",
                original.attachment.volume
            ))
        })?;
        let (volume, attachment) = attached.swap_remove(position);
        volumes::require_no_backup(reader, &volume)?;
        input.volumes.push(BackupVolume { attachment, ..original.clone() }.to_stored());
    }

    // A guest whose disks are all replaced has nothing to save.
    let is_replaced = |it: &Attachment| it.is_cdrom || own_disks::is_own(&server.content, it);
    input.hard = is_snapshot && attached.iter().all(|(_, attachment)| is_replaced(attachment));
    let has_root_copy = manifest.volumes.iter().any(|volume| volume.attachment.is_root);
    let mut content = Content { is_in_pool: has_root_copy && server.content.is_in_pool, ..manifest.content };
    if !has_root_copy {
        let data = content.with_data_of(&found).ok_or_else(|| invalid("it has no root disk"))?;
        content = Content { image: found.id.to_string(), ..data };
    }
    input.image = bytes(found.id.as_uuid());
    input.content = Some(content.to_stored());
    Ok(content)
}

/// Rejects the revert of a server that could not return to its host, to which its snapshot is copied.
fn require_host(reader: &Reader<'_>, server: &Server) -> Result<(), AcceptError> {
    let node = reader.get::<Node>(server.node.as_deref().unwrap_or_default())?;
    if server.content.is_in_pool || server.is_lost() || node.is_none_or(|(node, _)| node.disabled.is_none()) {
        return Ok(());
    }
    let text = format!("The host of server {} is out of service. Revert it when it has been migrated.", server.id);
    Err(AcceptError::Conflict(text))
}

//! The request to roll a server back: a rebuild with one of its backups, and the metadata item [`KEY`].
//!
//! A plain rebuild never touches data volumes, as in Nova, so discarding their data needs this explicit option.

use images::{Image, Status};
use proto::compute::state::v1::ServerOperation;
use store::{Reader, Record, Txn};
use volumes::VolumeRecord;

use super::accept::Rebuild;
use crate::accept::error::AcceptError;
use crate::backup_manifest::{BackupManifest, BackupVolume, find_loss};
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

/// Completes the input of the operation, and returns the server's content afterwards.
pub(super) fn plan(
    reader: &Reader<'_>,
    server: &Server,
    image: &str,
    input: &mut ServerOperation,
    txn: &mut Txn,
) -> Result<Content, AcceptError> {
    let invalid = |why: &str| {
        AcceptError::Invalid(format!("Server {} cannot be rolled back to the image {image:.64}: {why}.", server.id))
    };
    let manifest = BackupManifest::of(reader, image)?.filter(|manifest| manifest.server == server.id);
    let manifest = manifest.ok_or_else(|| {
        invalid("it is not a backup of this server, or an earlier release has taken it. Create a new server from it")
    })?;
    let found = reader.get::<Image>(&manifest.image)?.filter(|(image, _)| matches!(image.status, Status::Active(_)));
    let (found, revision) = found.ok_or_else(|| invalid("it is not active"))?;
    if let Some(why) = find_loss(reader, found.id)? {
        return Err(invalid(why));
    }
    // Written, so that a concurrent deletion of the backup sees this restore.
    txn.replace(found.key(), revision, found.encode());

    let mut attached = Vec::new();
    for attachment in attached_to(reader, server)? {
        attached.extend(reader.get::<VolumeRecord>(&attachment.volume)?.map(|(volume, _)| (volume, attachment)));
    }
    for original in &manifest.volumes {
        let backup = original.backup.to_string();
        let same = attached.iter().position(|(volume, _)| volume.id == original.attachment.volume);
        let successor = || {
            attached.iter().position(|(volume, _)| volume.image.as_ref().is_some_and(|origin| origin.image == backup))
        };
        let position = same.or_else(successor).ok_or_else(|| {
            invalid(&format!(
                "the volume {} is no longer attached. Attach it, or a new volume from the backup {backup}",
                original.attachment.volume
            ))
        })?;
        let (volume, attachment) = attached.swap_remove(position);
        volumes::require_no_backup(reader, &volume)?;
        input.volumes.push(BackupVolume { attachment, ..original.clone() }.to_stored());
    }

    let mut content = manifest.content;
    if server.has_local_root() {
        let data = content.with_data_of(&found).ok_or_else(|| invalid("it has no root disk"))?;
        content = Content { image: found.id.to_string(), ..data };
    }
    input.image = bytes(found.id.as_uuid());
    input.content = Some(content.to_stored());
    Ok(content)
}

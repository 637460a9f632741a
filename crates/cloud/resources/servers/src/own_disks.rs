//! A server's root and ephemeral disks as hidden volumes.
//!
//! On a node's disk they begin as files of the guest. The first snapshot or move adopts them as volumes, which share layers, and
//! which a node can mirror into a pool. Such a volume follows its server: it migrates with it, has no claim of its own, and is
//! discarded wherever a file would be. [`crate::disk_changes`] has those steps.

use node_spec::OwnDisk;
use store::{DecodeError, Reader, Record, Revision, Txn};
use volumes::{Attachment, AttachmentId, Phase, VolumeId, VolumeRecord};
use world::{Wall, World};

use crate::server::{Content, Server};
use crate::{local_disks, step};

const MIB_PER_GIB: u64 = 1024;

/// One of a server's own disks that is a volume.
pub struct OwnVolume {
    /// Its record.
    pub volume: VolumeRecord,
    /// The revision of its record.
    pub revision: Revision,
    /// Its attachment.
    pub attachment: Attachment,
    /// The revision of its attachment.
    pub attachment_revision: Revision,
}

/// Whether `attachment` is that of an own disk of a server with `content`. The compute API does not show it.
pub(crate) fn is_own(content: &Content, attachment: &Attachment) -> bool {
    attachment.own_disk.is_some() || (attachment.is_root && content.sha256 != node_spec::NO_HASH)
}

/// The own disks of `server` that are volumes.
pub fn list_volumes(reader: &Reader<'_>, server: &Server) -> Result<Vec<OwnVolume>, DecodeError> {
    let mut found = Vec::new();
    for (attachment, attachment_revision) in step::attached(reader, server.id)? {
        if is_own(&server.content, &attachment)
            && let Some((volume, revision)) = reader.get::<VolumeRecord>(&attachment.volume)?
        {
            found.push(OwnVolume { volume, revision, attachment, attachment_revision });
        }
    }
    Ok(found)
}

/// The own disks of `server` that are files of its guest.
pub fn list_files(reader: &Reader<'_>, server: &Server) -> Result<Vec<OwnDisk>, DecodeError> {
    let attached = step::attached(reader, server.id)?;
    let ephemeral = local_disks::describe(server).filter_map(|disk| OwnDisk::of(&disk.spec));
    let mut disks: Vec<OwnDisk> =
        server.has_local_root().then_some(OwnDisk::Root).into_iter().chain(ephemeral).collect();
    disks.retain(|disk| attached.iter().all(|(attachment, _)| identify(attachment) != Some(*disk)));
    Ok(disks)
}

/// Whether the root disk of `server` is a file of its guest.
pub fn has_root_file(reader: &Reader<'_>, server: &Server) -> Result<bool, DecodeError> {
    Ok(server.has_local_root() && step::attached(reader, server.id)?.iter().all(|(it, _)| !it.is_root))
}

/// The disk in whose place a volume is attached. A root disk that began in a pool has the device of a volume.
fn identify(attachment: &Attachment) -> Option<OwnDisk> {
    if attachment.is_root { Some(OwnDisk::Root) } else { attachment.own_disk }
}

/// The size that the flavor of `server` gives one of its own disks; `None` if it lacks that disk.
pub(crate) fn find_flavor_gib(server: &Server, attachment: &Attachment) -> Option<u64> {
    let disk = identify(attachment)?;
    if disk == OwnDisk::Root {
        return Some(server.flavor.disk_gib);
    }
    let found = local_disks::describe(server).find(|it| OwnDisk::of(&it.spec) == Some(disk))?;
    Some(found.spec.mib.div_ceil(MIB_PER_GIB))
}

/// The size that `volume`, an own disk, has under the flavor of `server`. The revert of a resize shrinks only a local one.
pub fn find_gib(server: &Server, attachment: &Attachment, volume: &VolumeRecord) -> u64 {
    match find_flavor_gib(server, attachment).unwrap_or_default() {
        0 => volume.gib,
        gib if volume.pool.is_none() => gib,
        gib => gib.max(volume.gib),
    }
}

/// The attachment of a new volume that replaces the one of `original` in `server`.
pub(crate) fn renew(world: &World, server: &Server, original: &Attachment, phase: Phase) -> Attachment {
    Attachment {
        volume: VolumeId::random(world),
        id: AttachmentId::random(world),
        server: server.id.guest(),
        phase,
        since: server.created,
        is_fresh: false,
        export: None,
        attachment_epoch: 0,
        ..original.clone()
    }
}

/// Adds to `txn` an own disk that is populated from `source`, a snapshot or a backup, when its server is placed.
pub(crate) fn add_copy(txn: &mut Txn, server: &Server, attachment: &Attachment, source: &VolumeRecord, now: Wall) {
    let pool = source.pool.clone().filter(|_| attachment.is_root && server.content.is_in_pool);
    let mut volume = volumes::describe_server_disk(attachment.volume, source, pool, now);
    volume.gib = volume.gib.max(find_flavor_gib(server, attachment).unwrap_or_default());
    txn.create(volume.key(), volume.encode()).create(attachment.key(), attachment.encode());
}

//! Whether the data of a volume, a snapshot or a backup still exists, and which operations read it.

use coordinator::Operation;
use images::Image;
use images::verify::Condition;
use node_spec::VolumeId;
use placement::Node;
use prost::Message;
use proto::volume::state::v1::VolumeOperation;
use store::{Index, Reader, Record};

use crate::attachment::{Attachment, BY_SERVER};
use crate::operation::{VOLUME_BACKUP, VOLUME_COPY, VOLUME_RESTORE, VOLUME_REVERT};
use crate::server::ServerLookup;
use crate::volume::VolumeRecord;

/// The fault of a volume whose node has reported that it lacks the data.
pub const NOT_ON_HOST: &str = "its data is missing on its host";

const BY_MISSING_DATA: &str = "volume with missing data";

/// The loss of an image that has the only copy of some data.
pub const CONTENT_LOST: &str = "its stored content is missing or damaged";

/// Why the data of `volume` is lost, if the records show that.
pub fn loss(reader: &Reader<'_>, volume: &VolumeRecord) -> Option<&'static str> {
    find_loss(reader, volume, images::verify::is_lost)
}

/// [`loss`] for statuses, which are computed often. A step cannot use it, because it cannot be replayed.
pub fn cached_loss(reader: &Reader<'_>, volume: &VolumeRecord) -> Option<&'static str> {
    find_loss(reader, volume, images::verify::is_lost_cached)
}

/// The condition of the stored data of a backup; `None` if it has none. Like [`cached_loss`], it is not for steps.
pub fn condition(reader: &Reader<'_>, backup: &VolumeRecord) -> Option<Condition> {
    let (image, _) = reader.get_by_text::<Image>(backup.backing_image()?).ok()??;
    image.content().and_then(|_| images::verify::condition(reader, &image))
}

fn find_loss(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    is_lost: fn(&Reader<'_>, &Image) -> bool,
) -> Option<&'static str> {
    if let Some(host) = volume.host() {
        if volume.fault.as_deref() == Some(NOT_ON_HOST) {
            return Some(NOT_ON_HOST);
        }
        let (node, _) = reader.get::<Node>(host).ok()??;
        return node.is_retired().then_some("its host was removed from the cloud");
    }
    let (image, _) = reader.get_by_text::<Image>(volume.backing_image()?).ok()??;
    (image.content().is_some() && is_lost(reader, &image)).then_some(CONTENT_LOST)
}

/// The volumes and snapshots whose host has reported that it lacks their data.
pub fn missing_on_hosts(reader: &Reader<'_>) -> Vec<VolumeRecord> {
    reader.by::<VolumeRecord>(BY_MISSING_DATA, NOT_ON_HOST).flatten().map(|(volume, _)| volume).collect()
}

pub(crate) fn index() -> Index {
    Index::new(BY_MISSING_DATA, VolumeRecord::TABLE, |_, bytes| {
        let volume = VolumeRecord::decode(bytes).ok().filter(|volume| volume.host().is_some());
        volume
            .and_then(|volume| Some(volume.fault?.to_string()))
            .filter(|fault| fault == NOT_ON_HOST)
            .into_iter()
            .collect()
    })
}

fn has_source(operation: &Operation, source: VolumeId) -> bool {
    VolumeOperation::decode(operation.input.clone()).is_ok_and(|it| it.source == source.as_uuid().as_bytes().as_slice())
}

/// An operation that overwrites a volume with this backup or snapshot.
pub fn restore_from(reader: &Reader<'_>, source: VolumeId) -> Option<Operation> {
    let mut operations = reader.all::<Operation>().flatten().map(|(operation, _)| operation);
    operations.find(|it| [VOLUME_RESTORE, VOLUME_REVERT].contains(&it.kind.as_str()) && has_source(it, source))
}

/// The running operations that read the data of `source` for another volume.
pub(crate) fn readers(reader: &Reader<'_>, servers: &dyn ServerLookup, source: VolumeId) -> Vec<Operation> {
    let reads = |operation: &Operation| match operation.kind.as_str() {
        VOLUME_COPY | VOLUME_BACKUP | VOLUME_RESTORE | VOLUME_REVERT => has_source(operation, source),
        _ if servers.is_boot(operation) => {
            let attached = reader.by::<Attachment>(BY_SERVER, &operation.subject).flatten();
            let mut volumes = attached.filter_map(|(it, _)| reader.get::<VolumeRecord>(&it.volume).ok().flatten());
            volumes.any(|(volume, _)| volume.pending_snapshot() == Some(source))
        }
        _ => false,
    };
    reader.all::<Operation>().flatten().map(|(operation, _)| operation).filter(reads).collect()
}

//! The last acknowledged content of every volume and snapshot is readable. If a fault has destroyed it, the API says `error`.
//!
//! The content of backups and images is named by its checksum, and checked with their blobs.

use images::Image;
use node_spec::VolumeLocation;
use volumes::VolumeStatus;
use volumes::{Attachment, ResourceKind, VolumeRecord};

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(volumes) = all::<VolumeRecord>(scene.reader) else { return vec!["volumes cannot be read".to_owned()] };
    let stale = scene.machine.stale_volumes().into_iter().filter(|id| !scene.files.damage.volumes.contains(id));
    let stale = stale.map(|volume| format!("a guest has used volume {volume} without its acknowledged content"));
    stale.chain(volumes.iter().filter_map(|volume| complaint(scene, volume))).collect()
}

fn complaint(scene: &Scene<'_>, volume: &VolumeRecord) -> Option<String> {
    let (id, noun, acknowledged) = (volume.id, volume.resource_kind().noun(), scene.machine.acknowledged(volume.id));
    if volume.is_staged()
        && let Some(pool) = &volume.pool
        && volume.import.as_ref().is_some_and(|import| import.source.is_some())
    {
        let own = scene.machine.content("", &VolumeLocation { volume: id, pool: volume.pool.clone() });
        let found = own.or(scene.machine.foreign_content(pool, id)).unwrap_or(0);
        return (found != acknowledged).then(|| format!("neither cloud has the content {acknowledged} of {noun} {id}"));
    }
    let Some(node) = &volume.node else {
        // A backup that was restored has replaced the content.
        let image = volume.backing_image().and_then(|image| scene.reader.get_by_text::<Image>(&image).ok().flatten());
        let is_destroyed = |blob: &images::BlobRef| scene.files.damage.destroyed.contains(&blob.hash);
        let is_readable =
            image.is_some_and(|(image, _)| !images::packs::blobs(scene.reader, &image).iter().any(is_destroyed));
        // So has a snapshot to which its server was reverted. The content of that snapshot is checked like any other.
        let snapshot = volume.awaited_snapshot().and_then(|id| scene.reader.get::<VolumeRecord>(&id).ok().flatten());
        let has_snapshot = snapshot.is_some_and(|(snapshot, _)| snapshot.node.is_some());
        let is_lost = volume.resource_kind() == ResourceKind::Volumes
            && acknowledged > 0
            && !is_readable
            && !has_snapshot
            && !volume.is_failed_copy;
        return is_lost.then(|| format!("{noun} {id} has given up its content {acknowledged} for nothing readable"));
    };
    let found = scene.machine.content(node, &VolumeLocation { volume: id, pool: volume.pool.clone() });
    if found == Some(acknowledged) {
        return None;
    }
    let attachment = scene.reader.get::<Attachment>(&id).ok().flatten().map(|(it, _)| it);
    let is_error = VolumeStatus::of(scene.reader, volume, attachment.as_ref()) == VolumeStatus::Error;
    match (scene.files.damage.volumes.contains(&id), is_error) {
        (true, true) => None,
        (true, false) => Some(format!("{noun} {id} was lost with the disk of {node}, and is not shown as error")),
        (false, _) => Some(format!("{noun} {id} has the content {found:?} on {node}, and not {acknowledged}")),
    }
}

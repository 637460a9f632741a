//! The image of a whole server is complete or absent, and its disks are of one moment.
//!
//! A busy guest writes to all its volumes in rounds, and each write has the next number. So the copies of one moment have
//! consecutive numbers.

use images::assembled::BLOCK_DEVICE_MAPPING;
use images::{Image, needed};
use node_spec::VolumeLocation;
use servers::backup_manifest::BackupManifest;
use volumes::VolumeRecord;

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let (Ok(images), Ok(volumes)) = (all::<Image>(scene.reader), all::<VolumeRecord>(scene.reader)) else {
        return vec!["images or volumes cannot be read".to_owned()];
    };
    let (retained, own): (Vec<&Image>, Vec<&Image>) = images.iter().partition(|image| needed::is_retained(image));
    let stuck = retained.iter().filter(|image| image.protected);
    let mut complaints: Vec<String> =
        stuck.map(|image| format!("the root disk {} is never collected", image.id)).collect();
    for backup in &volumes {
        let whole = backup.as_backup().and_then(|backup| backup.server_backup);
        if whole.is_some_and(|whole| own.iter().all(|image| image.id != whole)) {
            complaints.push(format!("the backup {} has outlived its server backup", backup.id));
        }
    }
    for manifest in all::<BackupManifest>(scene.reader).unwrap_or_default() {
        if own.iter().all(|image| image.id != manifest.image) {
            complaints.push(format!("the manifest {} has outlived its server backup", manifest.image));
        }
    }
    complaints.extend(own.iter().filter_map(|image| complaint(scene, image, &volumes)));
    complaints
}

fn complaint(scene: &Scene<'_>, image: &Image, volumes: &[VolumeRecord]) -> Option<String> {
    let (id, mappings) = (image.id, image.properties.get(BLOCK_DEVICE_MAPPING)?);
    let is_named = |copy: &&VolumeRecord| copy.as_volume().is_none() && mappings.contains(&copy.id.to_string());
    let copies: Vec<&VolumeRecord> = volumes.iter().filter(is_named).filter(|copy| !copy.is_failed_copy).collect();
    if image.content().is_none() || copies.len() != mappings.matches("destination_type").count() {
        return Some(format!("the image {id} is {}, with {} volumes", image.status.name(), copies.len()));
    }
    let content = |copy: &VolumeRecord| match &copy.node {
        Some(node) => scene.machine.content(node, &VolumeLocation { volume: copy.id, pool: copy.pool.clone() }),
        None => scene.machine.backed_up_content(&copy.image.as_ref()?.sha256),
    };
    let copy_of = |volume| copies.iter().find(|copy| copy.backup_of().or(copy.snapshot_of()) == Some(volume));
    let busy = scene.machine.busy_volumes().into_iter();
    let contents: Vec<u64> = busy.map(|(_, volume)| content(copy_of(volume)?)).collect::<Option<_>>()?;
    let is_one_moment = contents.windows(2).all(|pair| pair[0] + 1 == pair[1]);
    (!is_one_moment).then(|| format!("the volumes of the image {id} are of different moments: {contents:?}"))
}

//! The disk capacity that a volume's data claims on its node.

use std::collections::BTreeMap;

use placement::claim::Manifest;
use placement::provider::DISK_GB;
use placement::{Claim, ClaimError, Holder, Node};
use store::{Reader, Record, Revision, Txn};

use crate::volume::VolumeRecord;
use crate::zone;

/// The consumer type of the claim in the placement API.
const CONSUMER: &str = "VOLUME";

/// Claims the volume's capacity on `node`, with the volume itself as the holder. A server's claim includes its own disks.
pub fn take(manifest: &mut Manifest<'_>, volume: &VolumeRecord, node: &Node) -> Result<(), ClaimError> {
    if volume.is_server_disk() {
        return Ok(());
    }
    manifest.take(&claim(manifest, volume, node)?)
}

/// Adds to `txn` the relocation of a local volume's record and claim to `node`.
pub fn relocate(
    reader: &Reader<'_>,
    (volume, revision): (VolumeRecord, Revision),
    node: &Node,
    txn: &mut Txn,
) -> Result<(), ClaimError> {
    if !volume.is_server_disk() {
        placement::claim::relocate(reader, &claim(&Manifest::new(reader), &volume, node)?, txn)?;
    }
    let zone = Some(zone::of(reader, &volume)?);
    txn.replace(volume.key(), revision, VolumeRecord { node: Some(node.name.clone()), zone, ..volume }.encode());
    Ok(())
}

/// The claim that the volume would have on `node`.
pub fn claim(manifest: &Manifest<'_>, volume: &VolumeRecord, node: &Node) -> Result<Claim, ClaimError> {
    let wanted = BTreeMap::from([(DISK_GB.to_owned(), volume.gib)]);
    let allocations = manifest.divide(node.provider, &wanted)?;
    Ok(Claim {
        consumer: volume.consumer(),
        holder: Holder::Consumer,
        allocations,
        project: volume.project.to_string(),
        user: volume.user.to_string(),
        consumer_type: CONSUMER.to_owned(),
        changes: 0,
        groups: Vec::new(),
        client_updated: None,
    })
}

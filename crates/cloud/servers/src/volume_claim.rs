//! The disk capacity that a volume's data claims on its node.

use std::collections::BTreeMap;

use placement::claim::Manifest;
use placement::provider::DISK_GB;
use placement::{Claim, ClaimError, Holder, Node};
use store::{Reader, Record, Revision, Txn};
use volumes::Volume;

/// The consumer type of the claim in the placement API.
const CONSUMER: &str = "VOLUME";

/// Claims the volume's capacity on `node`, with the volume itself as the holder.
pub(crate) fn take(manifest: &mut Manifest<'_>, volume: &Volume, node: &Node) -> Result<(), ClaimError> {
    manifest.take(&claim(manifest, volume, node)?)
}

/// Adds to `txn` the relocation of a local volume's record and claim to `node`.
pub(crate) fn relocate(
    reader: &Reader<'_>,
    (volume, revision): (Volume, Revision),
    node: &Node,
    txn: &mut Txn,
) -> Result<(), ClaimError> {
    placement::claim::relocate(reader, &claim(&Manifest::new(reader), &volume, node)?, txn)?;
    let zone = Some(volumes::zone::of(reader, &volume)?);
    txn.replace(volume.key(), revision, Volume { node: Some(node.name.clone()), zone, ..volume }.encode());
    Ok(())
}

/// The claim that the volume would have on `node`.
pub(crate) fn claim(manifest: &Manifest<'_>, volume: &Volume, node: &Node) -> Result<Claim, ClaimError> {
    let wanted = BTreeMap::from([(DISK_GB.to_owned(), volume.gib)]);
    let takes = manifest.divide(node.provider, &wanted)?;
    Ok(Claim {
        consumer: volume.consumer(),
        holder: Holder::Consumer,
        allocations: takes,
        project: volume.project.to_string(),
        user: volume.user.to_string(),
        consumer_type: CONSUMER.to_owned(),
        changes: 0,
        client_updated: None,
    })
}

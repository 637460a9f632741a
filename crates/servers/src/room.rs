//! The room that the data of a volume takes on its node.

use std::collections::BTreeMap;

use placement::claim::Manifest;
use placement::provider::DISK_GB;
use placement::{Claim, ClaimError, Holder, Node};
use store::{Reader, Record, Revision, Txn};
use volumes::Volume;

/// What OpenStack's clients see as the type of who holds the room.
const CONSUMER: &str = "VOLUME";

/// Takes the volume's room on `node`. It is the volume's own at once.
pub(crate) fn take(room: &mut Manifest<'_>, volume: &Volume, node: &Node) -> Result<(), ClaimError> {
    room.take(&claim(room, volume, node)?)
}

/// Adds to `txn` that the data and the claim of a local volume are on `node` from now on.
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
pub(crate) fn claim(room: &Manifest<'_>, volume: &Volume, node: &Node) -> Result<Claim, ClaimError> {
    let wanted = BTreeMap::from([(DISK_GB.to_owned(), volume.gib)]);
    let takes = room.divide(node.provider, &wanted)?;
    Ok(Claim {
        consumer: volume.consumer(),
        holder: Holder::Consumer,
        takes,
        project: volume.project.to_string(),
        user: volume.user.to_string(),
        kind: CONSUMER.to_owned(),
        changes: 0,
        outside: None,
    })
}

//! The place of a volume: given with the first server that has it, and taken back if that comes to nothing. Servers on other nodes borrow
//! it from there.

use identity::Vault;
use node_spec::ENCRYPTION;
use node_spec::orders::Level;
use placement::claim::Manifest;
use placement::{ClaimError, Node};
use store::{DecodeError, Reader, Record, Revision, Txn};
use volumes::{Attachment, Borrowed, Sealed, Volume, kind};
use world::World;

use crate::{reach, room};

/// Of the key with which a node has what another lends it, and of those of encrypted volumes.
const KEY_BYTES: usize = 32;

/// Makes keys.
pub(in crate::workflow) struct Keys<'a> {
    pub(in crate::workflow) world: &'a World,
    pub(in crate::workflow) vault: &'a Vault,
}

impl Keys<'_> {
    pub(in crate::workflow) fn draw(&self) -> String {
        hex::encode(self.world.random::<KEY_BYTES>())
    }

    /// How a volume is encrypted that is about to get its data.
    fn seal(&self, reader: &Reader<'_>, volume: &Volume) -> Result<Option<Sealed>, Misplaced> {
        let how = kind::of(reader, volume.kind)?.encryption;
        match (&volume.sealed, how) {
            (None, Some(how)) => {
                let key = self.vault.seal_volume_key(self.world, &self.draw());
                let key = key.map_err(|error| Misplaced::Unreached(error.to_string()))?;
                Ok(Some(Sealed { key, bits: how.bits, is_new: true }))
            }
            // What it starts from is encrypted already.
            (sealed, _) => Ok(sealed.clone()),
        }
    }
}

/// Why a volume cannot be on a node.
#[derive(Debug, thiserror::Error)]
pub(in crate::workflow) enum Misplaced {
    /// The node has no room.
    #[error(transparent)]
    Short(ClaimError),
    /// It does not reach the data.
    #[error("{0}")]
    Unreached(String),
}

impl From<DecodeError> for Misplaced {
    fn from(error: DecodeError) -> Misplaced {
        Misplaced::Short(error.into())
    }
}

/// Refuses a node whose guests cannot have `volume`.
pub(in crate::workflow) fn can_have(reader: &Reader<'_>, node: &Node, volume: &Volume) -> Result<(), Misplaced> {
    let is_encrypted = volume.sealed.is_some() || kind::of(reader, volume.kind)?.encryption.is_some();
    if is_encrypted && !node.facts.contains_key(ENCRYPTION) {
        let why = format!("{} cannot have encrypted volumes: its agent is of an earlier release", node.name);
        return Err(Misplaced::Unreached(why));
    }
    if volume.is_read_only == Some(true) {
        reach::understands(reader, &node.name, Level::Volumes).map_err(Misplaced::Unreached)?;
    }
    let lacking = volume.pool.as_ref().and_then(|pool| reach::lacking(reader, node, pool));
    lacking.map_or(Ok(()), |why| Err(Misplaced::Unreached(why)))
}

/// Adds to `txn` and to `room` that an attached volume gets its place on `node`. Returns whether anything changes by that.
pub(in crate::workflow) fn give(
    (keys, reader): (&Keys<'_>, &Reader<'_>),
    (attachment, revision): (Attachment, Revision),
    node: &Node,
    room: &mut Manifest<'_>,
    txn: &mut Txn,
) -> Result<bool, Misplaced> {
    let Some((volume, volume_revision)) = reader.get::<Volume>(&attachment.volume)? else { return Ok(false) };
    can_have(reader, node, &volume)?;
    if volume.pool.is_some() {
        if volume.node.as_ref() == Some(&node.name) {
            return Ok(false);
        }
        let is_fresh = volume.node.is_none() || attachment.is_fresh;
        let sealed = if volume.node.is_none() { keys.seal(reader, &volume)? } else { volume.sealed.clone() };
        txn.replace(volume.key(), volume_revision, Volume { node: Some(node.name.clone()), sealed, ..volume }.encode());
        txn.replace(attachment.key(), revision, Attachment { is_fresh, ..attachment }.encode());
        return Ok(true);
    }
    if let Some(there) = &volume.node {
        let borrower = attachment.loan.as_ref().map(|loan| &loan.by);
        let wanted = (*there != node.name).then_some(&node.name);
        if borrower == wanted {
            return Ok(false);
        }
        let loan = wanted.map(|by| Borrowed { by: by.clone(), key: keys.draw() });
        txn.replace(attachment.key(), revision, Attachment { loan, ..attachment }.encode());
        return Ok(true);
    }
    room::take(room, &volume, node).map_err(Misplaced::Short)?;
    let (sealed, zone) = (keys.seal(reader, &volume)?, Some(volumes::zone::of(reader, &volume)?));
    let placed = Volume { node: Some(node.name.clone()), sealed, zone, ..volume };
    txn.replace(placed.key(), volume_revision, placed.encode());
    txn.replace(attachment.key(), revision, Attachment { is_fresh: true, ..attachment }.encode());
    Ok(true)
}

/// Adds to `txn` that [`give`] is undone, if it gave anything.
pub(in crate::workflow) fn take_back(
    reader: &Reader<'_>,
    (attachment, revision): (Attachment, Revision),
    txn: &mut Txn,
) -> Result<(), DecodeError> {
    if !attachment.is_fresh {
        return Ok(());
    }
    if let Some((volume, revision)) = reader.get::<Volume>(&attachment.volume)? {
        placement::claim::release(reader, volume.consumer(), txn)?;
        let sealed = volume.sealed.clone().filter(|sealed| !sealed.is_new);
        txn.replace(volume.key(), revision, Volume { node: None, sealed, ..volume }.encode());
    }
    txn.replace(attachment.key(), revision, Attachment { is_fresh: false, ..attachment }.encode());
    Ok(())
}

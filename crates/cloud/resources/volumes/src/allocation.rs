//! Storage allocation: a volume is allocated with its first attachment, and deallocated if that fails. Servers on other
//! nodes use it through an export.

use node_spec::{Failure, failure};
use placement::claim::Manifest;
use placement::{ClaimError, Node};
use secrets::{Subject, Vault};
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::World;

use crate::attachment::{Attachment, VolumeExport};
use crate::encryption::VolumeEncryption;
use crate::volume::VolumeRecord;
use crate::{claim, reach, volume_type, zone};

/// The size of export keys and of volume encryption keys.
const KEY_BYTES: usize = 32;

/// Generates keys.
pub struct KeySource<'a> {
    /// The source of randomness.
    pub world: &'a World,
    /// Encrypts volume keys.
    pub vault: &'a Vault,
}

impl KeySource<'_> {
    pub(crate) fn generate(&self) -> String {
        hex::encode(self.world.random::<KEY_BYTES>())
    }

    /// The encryption of a volume that is about to be populated.
    fn encryption_for(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        volume: &VolumeRecord,
    ) -> Result<Option<VolumeEncryption>, AllocationError> {
        let spec = volume_type::of(reader, volume.volume_type)?.encryption;
        match (&volume.encryption, spec) {
            (None, Some(spec)) => {
                let key = self.vault.encrypt(self.world, (reader, txn), Subject::VolumeKey, &self.generate());
                let key = key.map_err(|error| AllocationError::Unsuitable(error.to_string().into()))?;
                Ok(Some(VolumeEncryption { key, bits: spec.bits, is_new: true }))
            }
            // Its source is encrypted already.
            (encryption, _) => Ok(encryption.clone()),
        }
    }
}

/// Why a volume cannot be allocated on a node.
#[derive(Debug, thiserror::Error)]
pub enum AllocationError {
    /// The node lacks the capacity.
    #[error(transparent)]
    NoCapacity(ClaimError),
    /// The node cannot access the data.
    #[error("{0}")]
    Unsuitable(Failure),
}

impl From<AllocationError> for Failure {
    fn from(error: AllocationError) -> Failure {
        match error {
            AllocationError::NoCapacity(error) => error.into(),
            AllocationError::Unsuitable(failure) => failure,
        }
    }
}

impl From<DecodeError> for AllocationError {
    fn from(error: DecodeError) -> AllocationError {
        AllocationError::NoCapacity(error.into())
    }
}

/// Rejects a node whose guests cannot use `volume`.
pub fn check_node(reader: &Reader<'_>, node: &Node, volume: &VolumeRecord) -> Result<(), AllocationError> {
    let source = find_pending_snapshot(reader, volume)?;
    if let Some(host) = source.as_ref().and_then(VolumeRecord::host).filter(|host| *host != node.name) {
        return Err(AllocationError::Unsuitable(failure!(
            NoValidHost,
            "the snapshot of one of its disks is on {host}"
        )));
    }
    let mut pools = volume.pool.iter().chain(source.iter().flat_map(|source| &source.pool));
    let obstacle = pools.find_map(|pool| reach::pool_obstacle(reader, node, pool));
    obstacle.map_or(Ok(()), |why| Err(AllocationError::Unsuitable(why)))
}

/// The snapshot from which `volume` has yet to be populated.
pub fn find_pending_snapshot(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<Option<VolumeRecord>, DecodeError> {
    volume.awaited_snapshot().map_or(Ok(None), |id| crate::deleted::find_with_disk(reader, id))
}

/// Allocates an attached volume on `node`, in `txn` and `manifest`. Returns whether anything changed.
pub fn allocate(
    (keys, reader): (&KeySource<'_>, &Reader<'_>),
    (attachment, revision): (Attachment, Revision),
    node: &Node,
    manifest: &mut Manifest<'_>,
    txn: &mut Txn,
) -> Result<bool, AllocationError> {
    let Some((volume, volume_revision)) = reader.get::<VolumeRecord>(&attachment.volume)? else { return Ok(false) };
    if volume.is_staged() {
        // It would count as fresh, and get an empty disk.
        return Err(AllocationError::Unsuitable(
            format!("the import of the volume {} is not active", volume.id).into(),
        ));
    }
    check_node(reader, node, &volume)?;
    if volume.pool.is_some() {
        if volume.node.as_ref() == Some(&node.name) {
            return Ok(false);
        }
        let is_fresh = volume.node.is_none() || attachment.is_fresh;
        let encryption =
            if volume.node.is_none() { keys.encryption_for(reader, txn, &volume)? } else { volume.encryption.clone() };
        let placed = VolumeRecord { node: Some(node.name.clone()), encryption, ..volume };
        txn.replace(placed.key(), volume_revision, placed.encode());
        txn.replace(attachment.key(), revision, Attachment { is_fresh, ..attachment }.encode());
        return Ok(true);
    }
    if let Some(host) = &volume.node {
        if volume.is_server_disk() && *host != node.name {
            return Err(AllocationError::Unsuitable(failure!(NoValidHost, "one of its own disks is on {host}")));
        }
        let importer = attachment.export.as_ref().map(|export| &export.importer);
        let wanted = (*host != node.name).then_some(&node.name);
        if importer == wanted {
            return Ok(false);
        }
        let export = wanted.map(|node| VolumeExport { importer: node.clone(), key: keys.generate() });
        txn.replace(attachment.key(), revision, Attachment { export, ..attachment }.encode());
        return Ok(true);
    }
    if let Some(why) = crate::hints::obstacle(reader, &volume, (attachment.server, &node.name), txn)? {
        return Err(AllocationError::Unsuitable(why));
    }
    claim::take(manifest, &volume, node).map_err(AllocationError::NoCapacity)?;
    let (encryption, zone) = (keys.encryption_for(reader, txn, &volume)?, Some(zone::of(reader, &volume)?));
    let placed = VolumeRecord { node: Some(node.name.clone()), encryption, zone, ..volume };
    txn.replace(placed.key(), volume_revision, placed.encode());
    txn.replace(attachment.key(), revision, Attachment { is_fresh: true, ..attachment }.encode());
    Ok(true)
}

/// Adds to `txn` the reversal of [`allocate`], if that allocated storage.
pub fn deallocate(
    reader: &Reader<'_>,
    (attachment, revision): (Attachment, Revision),
    txn: &mut Txn,
) -> Result<(), DecodeError> {
    if !attachment.is_fresh {
        return Ok(());
    }
    if let Some((volume, revision)) = reader.get::<VolumeRecord>(&attachment.volume)? {
        placement::claim::release(reader, volume.consumer(), txn)?;
        let encryption = volume.encryption.clone().filter(|encryption| !encryption.is_new);
        txn.replace(volume.key(), revision, VolumeRecord { node: None, encryption, ..volume }.encode());
    }
    txn.replace(attachment.key(), revision, Attachment { is_fresh: false, ..attachment }.encode());
    Ok(())
}

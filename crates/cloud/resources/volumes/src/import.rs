//! Volumes and snapshots of another cloud, with their ids. Only the importer calls this.
//!
//! [`stage`] creates the record and charges quota. [`advance`] then makes one transition towards a [`Goal`]:
//!
//! ```text
//!   Staged ─▶ Verified ─▶ Adopting ─▶ Adopted ◀─▶ Active ─▶ committed
//!                ▲            ▼          │
//!                └──────── Returning ◀───┘
//! ```
//!
//! The data is an RBD image that a node adopts, or a [copy](images::disk_copy), from which the volume is populated like
//! any volume from an image. Until the commit, requests that would prevent a rollback are
//! [refused](crate::check::require_committed).

mod transition;

use config::pools;
use node_spec::adoption::{AdoptionId, EPHEMERAL_SUFFIX, ForeignImage};
use node_spec::pool::{display_name, openstack_id};
use node_spec::{GuestId, VolumeId};
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;
pub use transition::{Goal, Progress};
use world::ids::uuid::Uuid;

use crate::change::{check_metadata, check_policy};
use crate::error::VolumeError;
pub use crate::import_state::{Import, ImportState};
use crate::service::Volumes;
use crate::volume::{GIB_MAX, VolumeRecord};
use crate::{charge, volume_type};

/// A volume or snapshot to import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedVolume {
    /// Its attributes, without a location. A snapshot inherits those of its volume that describe the content.
    pub record: VolumeRecord,
    /// The image to adopt; `None`: the data is copied.
    pub source: Option<RbdSource>,
}

/// The location of a disk in Ceph.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RbdSource {
    /// The name of the pool.
    pub pool: String,
    /// The image; for a snapshot, that of its volume.
    pub image: ForeignImage,
}

/// The id of the volume with the adopted root disk of `server`. Operations and nodes need the two ids to differ.
pub fn server_disk_id(server: GuestId) -> VolumeId {
    VolumeId::from_uuid(Uuid::from_u128(server.as_uuid().as_u128() ^ (u128::from(u32::MAX) << 96)))
}

/// The id of the volume with the adopted ephemeral or swap disk of `server` that has this position among them.
pub fn local_disk_id(server: GuestId, position: u8) -> VolumeId {
    VolumeId::from_uuid(Uuid::from_u128(
        server_disk_id(server).as_uuid().as_u128() ^ ((u128::from(position) + 1) << 80),
    ))
}

impl ImportedVolume {
    /// Its record, if it has been staged. Another resource with its id is a conflict.
    pub fn find(&self, reader: &Reader<'_>) -> Result<Option<(VolumeRecord, Revision)>, VolumeError> {
        let wanted = &self.record;
        match reader.get::<VolumeRecord>(&wanted.id)? {
            Some((found, _)) if found.project != wanted.project || found.created != wanted.created => {
                let noun = found.resource_kind().noun();
                Err(VolumeError::Conflict(format!("A {noun} of project {} has its id. Delete that.", found.project)))
            }
            None => crate::deleted::require_unused_id(reader, wanted.id).map(|()| None),
            found => Ok(found),
        }
    }

    /// Rejects an image in a pool that the cell does not share with OpenStack.
    pub fn check_pool(&self, reader: &Reader<'_>) -> Result<(), VolumeError> {
        let Some(RbdSource { pool, .. }) = &self.source else { return Ok(()) };
        let known = pools::known(reader);
        if known.contains(&openstack_id(pool)) {
            return Ok(());
        }
        let flag = if self.record.is_server_disk() { "--copy-disks" } else { "--cinder-pool BACKEND=copy" };
        let shared = known.iter().filter(|id| node_spec::pool::is_shared_with_openstack(id));
        let names: Vec<&str> = shared.map(|id| display_name(id)).chain([pool.as_str()]).collect();
        Err(VolumeError::Conflict(format!(
            "Its Ceph pool {pool} is not shared with this cell. Run `mainstay config set volume.openstack_pools {}`, \
             or copy it with {flag}.",
            names.join(",")
        )))
    }
}

/// Creates the record of `new` without data, unless it exists.
pub async fn stage(volumes: &Volumes, cx: &Cx, new: &ImportedVolume) -> Result<(), VolumeError> {
    let import = Import {
        state: ImportState::Staged,
        source: new.source.as_ref().map(|source| source.image.clone()),
        adoption: AdoptionId::random(cx.world()),
        failure: None,
    };
    let staged = volumes.decide(cx, |reader, txn| {
        if new.find(reader)?.is_some() {
            return Ok(());
        }
        let mut record = VolumeRecord { import: Some(Box::new(import.clone())), ..new.record.clone() };
        if !(1..=GIB_MAX).contains(&record.gib) {
            return Err(VolumeError::Invalid(format!("Its size must be between 1 and {GIB_MAX} GiB.")));
        }
        // Earlier nodes do not check that it is the only one.
        let is_ephemeral = new.source.as_ref().is_some_and(|source| source.image.name.ends_with(EPHEMERAL_SUFFIX));
        if is_ephemeral && !store_format::mark::has_format(reader, proto::release::Format::V5) {
            return Err(VolumeError::Invalid("An ephemeral disk needs `mainstay upgrade finish` first.".to_owned()));
        }
        check_metadata(&record.metadata)?;
        match record.snapshot_of() {
            Some(volume) => inherit(reader, txn, &mut record, volume)?,
            None => locate(reader, txn, &mut record, new.source.as_ref())?,
        }
        charge::insert_of_any_size(reader, txn, &record)?;
        // The source's quota may have been lowered below the usage, which blocks only increases there too.
        placement::quota::allow_excess(txn);
        Ok(())
    });
    staged.await
}

/// Sets the pool and the zone of a volume.
fn locate(
    reader: &Reader<'_>,
    txn: &mut Txn,
    volume: &mut VolumeRecord,
    source: Option<&RbdSource>,
) -> Result<(), VolumeError> {
    check_policy(reader, &<_>::default(), &volume.metadata)?;
    if let Some(id) = volume.volume_type {
        let missing = || VolumeError::Missing { resource: "Volume type", id: id.to_string() };
        let (found, revision) = reader.get::<volume_type::VolumeType>(&id)?.ok_or_else(missing)?;
        txn.unchanged(found.key(), revision);
    }
    volume.zone.get_or_insert_with(|| crate::zone::for_new_volume(reader));
    if let Some(source) = source {
        volume.pool = Some(openstack_id(&source.pool));
        return Ok(());
    }
    let default = pools::default_pool(reader);
    // Cinder does not require an existing volume to satisfy its type either.
    volume.pool = match volume_type::of(reader, volume.volume_type)?.backends(default.clone(), pools::known(reader)) {
        Ok(backends) => crate::pool::choose(reader, backends, None),
        Err(_) => default,
    };
    crate::pool::require_space(reader, volume.pool.as_deref())
}

/// Gives a snapshot the attributes that Cinder shows only for its volume.
fn inherit(reader: &Reader<'_>, txn: &mut Txn, snapshot: &mut VolumeRecord, of: VolumeId) -> Result<(), VolumeError> {
    let found = reader.get::<VolumeRecord>(&of)?.filter(|(volume, _)| volume.import.is_some());
    let (volume, revision) = found.ok_or_else(|| VolumeError::Invalid(format!("Its volume {of} is not imported.")))?;
    txn.unchanged(volume.key(), revision);
    snapshot.pool = volume.pool;
    snapshot.zone = volume.zone;
    snapshot.volume_type = volume.volume_type;
    snapshot.bootable = volume.bootable;
    snapshot.properties = volume.properties;
    Ok(())
}

/// Makes the next transition of `imported` towards `goal`.
pub async fn advance(
    volumes: &Volumes,
    cx: &Cx,
    imported: &ImportedVolume,
    goal: Goal,
) -> Result<Progress, VolumeError> {
    let advanced = volumes.decide(cx, |reader, txn| match imported.find(reader) {
        Ok(Some((volume, revision))) => {
            transition::Transition { cx, reader, owners: &volumes.owners, volume, revision }.plan(goal, txn)
        }
        // It was never staged, or is withdrawn. After a commit, its owner may have deleted it.
        Ok(None) | Err(VolumeError::Conflict(_)) if goal.is_reversal() || goal == Goal::Committed => {
            Ok(Progress::Reached)
        }
        Ok(None) => Err(VolumeError::NotFound(imported.record.id.to_string())),
        Err(error) => Err(error),
    });
    advanced.await
}

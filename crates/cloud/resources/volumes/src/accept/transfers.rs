//! Volume transfers: another project that knows the auth key accepts a volume with its snapshots. The data is not
//! moved.

use std::collections::BTreeMap;

use auth::Caller;
use node_spec::VolumeId;
use placement::quota;
use ring::digest::{SHA256, digest};
use store::{Reader, Record, Revision};
use telemetry::Cx;

use crate::access::{changeable, permit};
use crate::charge::check_size;
use crate::check::{require_available, require_data, snapshots_of};
use crate::{ResourceKind, Transfer, VolumeError, VolumeRecord, Volumes, volume_type};

/// Maximum snapshots transferred with a volume: all change owner in one commit.
const SNAPSHOTS_MAX: usize = 20;
/// Length of an auth key.
const KEY_CHARS: usize = 16;

impl Volumes {
    /// Creates a transfer; the auth key is returned only here. With `no_snapshots`, the volume must have none.
    pub async fn create_transfer(
        &self,
        cx: &Cx,
        caller: &Caller,
        (volume, name): (&str, &str),
        no_snapshots: bool,
    ) -> Result<(Transfer, String), VolumeError> {
        let key = world::ids::random_uuid(cx.world()).simple().to_string()[..KEY_CHARS].to_owned();
        let decided = self.decide(cx, |reader, txn| {
            let (volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, volume))?;
            require_available(reader, &volume)?;
            require_data(&volume)?;
            let snapshots = snapshots_of(reader, volume.id)?.len();
            if no_snapshots && snapshots > 0 {
                let text =
                    format!("Volume {} has {snapshots} snapshots, which are always transferred with it.", volume.id);
                return Err(VolumeError::Invalid(text));
            }
            check_snapshot_count(snapshots)?;
            let created = cx.world().wall();
            let transfer = Transfer { volume: volume.id, name: name.to_owned(), key: hash(&key), created };
            // Written, so that a concurrent request that read the volume conflicts.
            txn.replace(volume.key(), revision, VolumeRecord { updated: created, ..volume }.encode());
            txn.create(transfer.key(), transfer.encode());
            Ok(transfer)
        });
        Ok((decided.await?, key))
    }

    /// Accepts a transfer into the project that the caller's token is scoped to.
    pub async fn accept_transfer(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        key: &str,
    ) -> Result<Transfer, VolumeError> {
        self.decide(cx, |reader, txn| {
            // A wrong key does not reveal that the transfer exists.
            let found = id.parse::<VolumeId>().ok().map(|volume| reader.get::<Transfer>(&volume)).transpose()?;
            let found = found.flatten().filter(|(transfer, _)| transfer.key == hash(key));
            let unknown = || VolumeError::Missing { resource: "Transfer", id: format!("{id:.64} with this auth key") };
            let (transfer, revision) = found.ok_or_else(unknown)?;
            let project = caller.project().map_err(|error| VolumeError::Forbidden(error.to_string()))?.clone();
            permit(caller, &project)?;
            txn.remove(transfer.key(), revision);
            let snapshots = snapshots_of(reader, transfer.volume)?;
            check_snapshot_count(snapshots.len())?;
            let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
            let limits = quota::effective_limits(reader, project.as_str())?;
            for id in std::iter::once(transfer.volume).chain(snapshots) {
                let (volume, revision) = reader.get::<VolumeRecord>(&id)?.ok_or_else(|| missing(&id.to_string()))?;
                let volume_type = volume_type::of(reader, volume.volume_type)?;
                if !volume_type.usable_by(caller) {
                    let text = format!(
                        "Volume type {} is not available to this project. Ask an administrator for access.",
                        volume_type.name
                    );
                    return Err(VolumeError::Invalid(text));
                }
                if volume.resource_kind() == ResourceKind::Volumes {
                    check_size(&limits, volume.gib)?;
                }
                for (resource, amount) in volume.charges() {
                    *before.entry((volume.project.clone(), resource.clone())).or_insert(0) += amount;
                    *after.entry(resource).or_insert(0) += amount;
                }
                let (user, updated) = (caller.user_id.clone(), cx.world().wall());
                let transferred = VolumeRecord { project: project.clone(), user, updated, ..volume };
                txn.replace(transferred.key(), revision, transferred.encode());
            }
            if before.keys().all(|(owner, _)| *owner == project) {
                return Ok(transfer);
            }
            before.iter().for_each(|((owner, resource), amount)| quota::refund(owner.as_str(), resource, *amount, txn));
            after.iter().for_each(|(resource, amount)| limits.charge(resource, *amount, txn));
            Ok(transfer)
        })
        .await
    }

    /// Cancels a transfer.
    pub async fn delete_transfer(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (transfer, revision) = find(reader, id)?;
            let found = changeable(reader, caller, (ResourceKind::Volumes, id));
            found.map_err(|error| if matches!(error, VolumeError::NotFound(_)) { missing(id) } else { error })?;
            txn.remove(transfer.key(), revision);
            Ok(())
        })
        .await
    }
}

fn find(reader: &Reader<'_>, id: &str) -> Result<(Transfer, Revision), VolumeError> {
    let volume: VolumeId = id.parse().map_err(|_| missing(id))?;
    reader.get::<Transfer>(&volume)?.ok_or_else(|| missing(id))
}

fn missing(id: &str) -> VolumeError {
    VolumeError::Missing { resource: "Transfer", id: id.chars().take(64).collect() }
}

fn check_snapshot_count(snapshots: usize) -> Result<(), VolumeError> {
    if snapshots <= SNAPSHOTS_MAX {
        return Ok(());
    }
    Err(VolumeError::Invalid(format!(
        "The volume has {snapshots} snapshots, and at most {SNAPSHOTS_MAX} can be transferred with a volume. \
         Delete some first."
    )))
}

fn hash(key: &str) -> [u8; 32] {
    digest(&SHA256, key.as_bytes()).as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

//! Volume transfers: another project that knows the auth key accepts a volume with its snapshots. The data is not
//! moved.

use std::collections::BTreeMap;

use auth::Caller;
use placement::quota;
use ring::digest::{SHA256, digest};
use store::{Reader, Record, Revision};
use telemetry::Cx;
use volumes::{ResourceKind, Transfer, Volume, VolumeId, volume_type};

use super::access::permit_in;
use super::copies::snapshots_of;
use super::volumes::{own, require_available, require_data};
use super::{AcceptError, Servers};

/// Maximum snapshots transferred with a volume: all change owner in one commit.
const SNAPSHOTS_MAX: usize = 20;
/// Length of an auth key.
const KEY_CHARS: usize = 16;

impl Servers {
    /// Creates a transfer; the auth key is returned only here. With `no_snapshots`, the volume must have none.
    pub async fn create_transfer(
        &self,
        cx: &Cx,
        caller: &Caller,
        (volume, name): (&str, &str),
        no_snapshots: bool,
    ) -> Result<(Transfer, String), AcceptError> {
        let key = world::ids::random_uuid(cx.world()).simple().to_string()[..KEY_CHARS].to_owned();
        let offered = self.decide(cx, |reader, txn| {
            let (volume, revision) = own(reader, caller, (ResourceKind::Volumes, volume))?;
            require_available(reader, &volume)?;
            require_data(&volume)?;
            let snapshots = snapshots_of(reader, volume.id)?.len();
            if no_snapshots && snapshots > 0 {
                let text =
                    format!("Volume {} has {snapshots} snapshots, which are always transferred with it.", volume.id);
                return Err(AcceptError::Invalid(text));
            }
            check_snapshot_count(snapshots)?;
            let created = cx.world().wall();
            let transfer = Transfer { volume: volume.id, name: name.to_owned(), key: hash(&key), created };
            // Written, so that a concurrent request that read the volume conflicts.
            txn.replace(volume.key(), revision, Volume { updated: created, ..volume }.encode());
            txn.create(transfer.key(), transfer.encode());
            Ok(transfer)
        });
        Ok((offered.await?, key))
    }

    /// Accepts a transfer into the project that the caller's token is scoped to.
    pub async fn accept_transfer(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        key: &str,
    ) -> Result<Transfer, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (transfer, revision) = find(reader, id)?;
            if transfer.key != hash(key) {
                return Err(AcceptError::Invalid(format!("Invalid auth key: it does not match the transfer {id}.")));
            }
            let project = caller.project().map_err(|error| AcceptError::Forbidden(error.to_string()))?.clone();
            permit_in(caller, &project)?;
            txn.remove(transfer.key(), revision);
            let snapshots = snapshots_of(reader, transfer.volume)?;
            check_snapshot_count(snapshots.len())?;
            let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
            let limits = quota::effective_limits(reader, project.as_str())?;
            for id in std::iter::once(transfer.volume).chain(snapshots) {
                let (volume, revision) = reader.get::<Volume>(&id)?.ok_or_else(|| missing(&id.to_string()))?;
                let volume_type = volume_type::of(reader, volume.volume_type)?;
                if !volume_type.usable_by(caller) {
                    let text = format!("This project may not have volumes of the type {}.", volume_type.name);
                    return Err(AcceptError::Invalid(text));
                }
                if volume.resource_kind() == ResourceKind::Volumes {
                    volumes::check_size(&limits, volume.gib)?;
                }
                for (resource, amount) in volume.charges() {
                    *before.entry((volume.project.clone(), resource.clone())).or_insert(0) += amount;
                    *after.entry(resource).or_insert(0) += amount;
                }
                let (user, updated) = (caller.user_id.clone(), cx.world().wall());
                let transferred = Volume { project: project.clone(), user, updated, ..volume };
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
    pub async fn delete_transfer(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (transfer, revision) = find(reader, id)?;
            let own = own(reader, caller, (ResourceKind::Volumes, id));
            own.map_err(|error| if matches!(error, AcceptError::NotFound { .. }) { missing(id) } else { error })?;
            txn.remove(transfer.key(), revision);
            Ok(())
        })
        .await
    }
}

fn find(reader: &Reader<'_>, id: &str) -> Result<(Transfer, Revision), AcceptError> {
    let volume: VolumeId = id.parse().map_err(|_| missing(id))?;
    reader.get::<Transfer>(&volume)?.ok_or_else(|| missing(id))
}

fn missing(id: &str) -> AcceptError {
    AcceptError::NotFound { kind: "Transfer", id: id.chars().take(64).collect() }
}

fn check_snapshot_count(snapshots: usize) -> Result<(), AcceptError> {
    if snapshots <= SNAPSHOTS_MAX {
        return Ok(());
    }
    Err(AcceptError::Invalid(format!(
        "The volume has {snapshots} snapshots, and at most {SNAPSHOTS_MAX} can be transferred with a volume. \
         Delete some first."
    )))
}

fn hash(key: &str) -> [u8; 32] {
    digest(&SHA256, key.as_bytes()).as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

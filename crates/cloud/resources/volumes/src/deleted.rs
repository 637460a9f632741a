//! Volumes, snapshots and backups in the recycle bin.
//!
//! A retained deletion is one commit, and so is a restore: neither sends a command, and the disk stays where it is.
//! Only the release of the entry [erases](begin_erase) it.

use auth::Caller;
use coordinator::record::busy_key;
use dispatch::{NoCoordinator, OperationRequest, Owners};
use node_spec::VolumeId;
use placement::claim::Manifest;
use placement::{ClaimError, Node, quota};
use prost::Message;
use proto::volume::state::v1::VolumeOperation;
pub use recycle_bin::DeletionCause;
use recycle_bin::{BinEntry, Deletion, EntryId, EntryKind, Holding, Location, StateError};
use store::{DecodeError, Reader, Record, Revision, Txn};
use telemetry::Cx;
use world::World;

use crate::attachment::Attachment;
use crate::error::VolumeError;
use crate::operation::{VOLUME_DELETE, VOLUME_ERASE, VOLUME_EXTEND};
use crate::resource::ResourceKind;
use crate::service::Volumes;
use crate::volume::VolumeRecord;
use crate::volume_type::{self, VolumeType};
use crate::{charge, claim, content};

/// The note of a volume that has no key yet, and whose type would encrypt it.
const AWAITS_ENCRYPTION: &str = "awaits encryption";

/// The subject of the entry of `volume`.
pub fn describe(volume: &VolumeRecord) -> Deletion<'_> {
    let kind = match volume.resource_kind() {
        ResourceKind::Volumes => EntryKind::Volume,
        ResourceKind::Snapshots => EntryKind::Snapshot,
        ResourceKind::Backups => EntryKind::Backup,
    };
    Deletion { project: &volume.project, kind, resource: &volume.id, name: &volume.name, created: volume.created }
}

/// Whether a restore would yield a usable resource.
pub fn is_restorable(reader: &Reader<'_>, volume: &VolumeRecord) -> bool {
    !volume.is_failed_copy
        && !volume.is_automatic_backup()
        && volume.import.is_none()
        && content::loss(reader, volume).is_none()
}

/// Saves `volume` in `entry`, which then holds its data.
pub fn save(reader: &Reader<'_>, entry: &mut BinEntry, volume: &VolumeRecord) -> Result<(), DecodeError> {
    // The deletion of its server makes a running extension fail, and the disk may not have grown.
    let running = coordinator::record::running(reader, &volume.id.to_string());
    let extension = running.filter(|(operation, _)| operation.kind == VOLUME_EXTEND);
    let previous = extension.and_then(|(operation, _)| VolumeOperation::decode(operation.input).ok());
    let saved = VolumeRecord { gib: previous.map_or(volume.gib, |input| input.gib), ..volume.clone() };
    entry.save(&saved);
    hold_data(reader, entry, volume)?;
    entry.trim(saved, shrink);
    Ok(())
}

/// Removes the metadata of `volume`, or else its owner's changes to the image metadata. Returns whether it had any.
fn shrink(volume: &mut VolumeRecord) -> bool {
    if volume.metadata.is_empty() {
        return volume.properties.take().is_some();
    }
    volume.metadata.clear();
    true
}

fn hold_data(reader: &Reader<'_>, entry: &mut BinEntry, volume: &VolumeRecord) -> Result<(), DecodeError> {
    if volume.is_local_server_disk() && volume.node.is_some() {
        // The entry holds the space of its server's flavor.
        return Ok(());
    }
    if let Some(node) = &volume.node {
        let location = volume.pool.clone().map_or_else(|| Location::Node(node.clone()), Location::Pool);
        entry.holdings.push(Holding::from_gib(location, volume.gib));
        return Ok(());
    }
    if volume.encryption.is_none() && volume_type::of(reader, volume.volume_type)?.encryption.is_some() {
        entry.notes.insert(AWAITS_ENCRYPTION.to_owned(), String::new());
    }
    volume.backing_image().map_or(Ok(()), |image| images::deleted::pin(reader, entry, image))
}

/// Adds to `txn` the removal of a volume's record, claim and quota charges.
pub fn remove(
    reader: &Reader<'_>,
    txn: &mut Txn,
    volume: &VolumeRecord,
    revision: Revision,
) -> Result<(), DecodeError> {
    placement::claim::release(reader, volume.consumer(), txn)?;
    charge::refund(volume, txn);
    txn.remove(volume.key(), revision);
    Ok(())
}

/// Adds to `txn` the replacement of `volume` by an entry. Returns false, and adds nothing, if the bin does not retain it.
pub fn retain(
    world: &World,
    reader: &Reader<'_>,
    txn: &mut Txn,
    volume: &VolumeRecord,
    revision: Revision,
    cause: DeletionCause<'_>,
) -> Result<bool, DecodeError> {
    let new = recycle_bin::new_entry(world, reader, describe(volume));
    let Some(mut entry) = new.filter(|_| is_restorable(reader, volume)) else { return Ok(false) };
    entry.set_cause(cause);
    save(reader, &mut entry, volume)?;
    let mut extended = txn.clone();
    remove(reader, &mut extended, volume, revision)?;
    let is_retained = recycle_bin::retain(reader, &mut extended, &entry);
    if is_retained {
        *txn = extended;
    }
    Ok(is_retained)
}

/// Adds to `txn` the replacement of a volume or snapshot by an entry that has expired, so that the bin erases its data at once.
pub(crate) fn discard(
    reader: &Reader<'_>,
    txn: &mut Txn,
    volume: &VolumeRecord,
    revision: Revision,
) -> Result<(), DecodeError> {
    let mut entry = BinEntry::new_expired(reader, describe(volume));
    save(reader, &mut entry, volume)?;
    txn.create(entry.key(), entry.encode());
    remove(reader, txn, volume, revision)
}

/// The entry of the volume or snapshot with this id, in any state.
pub(crate) fn find_entry(reader: &Reader<'_>, id: VolumeId) -> Result<Option<(BinEntry, Revision)>, DecodeError> {
    match recycle_bin::find_latest(reader, EntryKind::Volume, id)? {
        Some(found) => Ok(Some(found)),
        None => recycle_bin::find_latest(reader, EntryKind::Snapshot, id),
    }
}

/// The record of a volume or snapshot whose disk exists, even if it is in the bin.
pub fn find_with_disk(reader: &Reader<'_>, id: VolumeId) -> Result<Option<VolumeRecord>, DecodeError> {
    match reader.get::<VolumeRecord>(&id)? {
        Some((volume, _)) => Ok(Some(volume)),
        None => find_entry(reader, id)?.map(|(entry, _)| entry.saved()).transpose(),
    }
}

/// Rejects the id of a new volume if the bin has it: the release of that entry would erase the new disk.
pub fn require_unused_id(reader: &Reader<'_>, id: VolumeId) -> Result<(), VolumeError> {
    match find_entry(reader, id)? {
        Some((entry, _)) => Err(VolumeError::Conflict(format!(
            "The deleted {} {id} is in the recycle bin. Restore it, or ask your operator to purge it.",
            entry.id.kind
        ))),
        None => Ok(()),
    }
}

/// Adds the erasure of a volume or snapshot to `txn`, which begins the release of its entry.
pub fn begin_erase(
    cx: &Cx,
    reader: &Reader<'_>,
    owners: &Owners,
    txn: &mut Txn,
    entry: &BinEntry,
) -> Result<(), NoCoordinator> {
    let request = OperationRequest::new(VOLUME_ERASE, &entry.id.resource, &VolumeOperation::default());
    // An operation on a volume that was deleted with its server may not have ended yet.
    request.assign(cx, reader, owners)?.enqueue(cx, reader, txn);
    Ok(())
}

/// The record that a restore of `entry` creates. A deleted type is replaced by the built-in one, which leaves the data's
/// backend and encryption as they are.
pub fn read_restored(reader: &Reader<'_>, entry: &BinEntry) -> Result<VolumeRecord, DecodeError> {
    let mut volume: VolumeRecord = entry.saved()?;
    volume.volume_type = volume.volume_type.filter(|id| reader.entry_of::<VolumeType>(id).is_some());
    Ok(volume)
}

/// Adds to `txn` the replacement of an entry by its resource, with claim and quota charges. A snapshot also needs
/// [`require_original`].
pub fn restore(reader: &Reader<'_>, txn: &mut Txn, caller: &Caller, id: &EntryId) -> Result<(), VolumeError> {
    let refuse = |error: StateError| VolumeError::Conflict(error.to_string());
    // A key rotation may have rewritten the entry since the plan.
    let (entry, revision) = &reader.get::<BinEntry>(id)?.ok_or_else(|| refuse(StateError::Releasing(id.clone())))?;
    recycle_bin::consume(txn, entry, *revision).map_err(refuse)?;
    let volume = read_restored(reader, entry)?;
    if reader.entry(&volume.key()).is_some() {
        return Err(VolumeError::Conflict("another resource has its id. Delete that".into()));
    }
    if images::deleted::is_lost(reader, entry) {
        return Err(VolumeError::Conflict(format!("{}. Contact your operator", content::CONTENT_LOST)));
    }
    if volume.as_volume().is_some()
        && let Err(error) = charge::check_size(&quota::effective_limits(reader, volume.project.as_str())?, volume.gib)
    {
        return Err(VolumeError::Conflict(format!("{error}. Ask your operator to raise that quota")));
    }
    require_type(reader, txn, caller, &volume, entry)?;
    claim_storage(reader, txn, caller, &volume)?;
    images::deleted::reinstate(reader, txn, entry)?;
    charge::insert_of_any_size(reader, txn, &volume)?;
    // Such an operation was accepted for the volume as it was before its deletion.
    let busy = busy_key(&volume.id.to_string());
    if reader.entry(&busy).is_some() {
        return Err(VolumeError::Busy("an earlier operation on it has not ended yet".into()));
    }
    txn.absent(busy);
    Ok(())
}

fn require_type(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    volume: &VolumeRecord,
    entry: &BinEntry,
) -> Result<(), VolumeError> {
    let volume_type = volume_type::of(reader, volume.volume_type)?;
    if entry.notes.contains_key(AWAITS_ENCRYPTION) && volume_type.encryption.is_none() {
        let cause = "it was never attached, and its type was deleted or no longer encrypts. Create a new volume";
        return Err(VolumeError::Conflict(cause.into()));
    }
    if !volume_type.usable_by(caller) {
        return Err(VolumeError::Conflict(format!(
            "the project has no access to its volume type {}. Ask your operator to restore it",
            volume_type.id
        )));
    }
    if let Some(stored) = reader.entry(&volume_type.key()) {
        txn.unchanged(volume_type.key(), stored.modified);
    }
    Ok(())
}

fn claim_storage(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    volume: &VolumeRecord,
) -> Result<(), VolumeError> {
    // A full pool is no obstacle, since the data is there already.
    if let Some(pool) = volume.pool.as_ref().filter(|pool| !config::pools::known(reader).contains(*pool)) {
        let name = node_spec::pool::display_name(pool);
        return Err(VolumeError::Conflict(format!(
            "its backend {name} is no longer configured. Contact your operator"
        )));
    }
    let Some(host) = volume.host() else { return Ok(()) };
    let Some((node, revision)) = reader.get::<Node>(host)?.filter(|(node, _)| !node.is_retired()) else {
        return Err(VolumeError::Conflict("the host with its data was removed from the cloud. Use a backup".into()));
    };
    // After a drain, the operator may power it off.
    if node.disabled.is_some() && !caller.is_admin() {
        let text = "the host with its data is out of service. Ask an operator to restore it";
        return Err(VolumeError::Conflict(text.into()));
    }
    txn.unchanged(node.key(), revision);
    let mut manifest = Manifest::new(reader);
    claim::take(&mut manifest, volume, &node).map_err(|error| match error {
        ClaimError::Damaged(error) => VolumeError::Damaged(error),
        ClaimError::NoProvider(_) | ClaimError::NoCapacity { .. } => {
            // Tenants do not see the names of hosts.
            let fix =
                if caller.is_admin() { format!("Free some: {error}") } else { "Contact your operator".to_owned() };
            VolumeError::Conflict(format!("the host with its data lacks the disk capacity. {fix}"))
        }
    })?;
    txn.merge(manifest.finish());
    Ok(())
}

/// Makes `txn`, which restores `snapshot`, conditional on its volume. It does nothing for volumes and backups.
pub fn require_original(
    reader: &Reader<'_>,
    txn: &mut Txn,
    volumes: &Volumes,
    snapshot: &VolumeRecord,
) -> Result<(), VolumeError> {
    let Some(id) = snapshot.required_original() else { return Ok(()) };
    let refuse = |cause: &str| Err(VolumeError::Conflict(format!("its volume {id} {cause}")));
    let Some((volume, revision)) = reader.get::<VolumeRecord>(&id)? else {
        return refuse("no longer exists, and a snapshot cannot exist without it");
    };
    if volume.project != snapshot.project {
        return refuse("was transferred to another project. Transfer it back");
    }
    // A volume with snapshots outlives its server.
    let attachment = reader.get::<Attachment>(&id)?.filter(|(attachment, _)| attachment.delete_on_termination);
    if let Some((attachment, _)) = attachment {
        let Some(server) = volumes.servers.find(reader, attachment.server)?.filter(|server| !server.is_deleting) else {
            return refuse("is being deleted with its server. Repeat the undo when that has ended");
        };
        txn.replace(server.key, server.revision, server.encoded);
    }
    match coordinator::record::running(reader, &id.to_string()) {
        Some((operation, _)) if operation.kind == VOLUME_DELETE => return refuse("is being erased"),
        Some((operation, _)) => txn.exists(operation.key()),
        None => txn.absent(busy_key(&id.to_string())),
    };
    // Written, so that a concurrent deletion or transfer of the volume sees the snapshot.
    txn.replace(volume.key(), revision, volume.encode());
    Ok(())
}

/// Makes `txn`, which restores `volume`, conditional on the snapshot that has yet to populate it, if there is one.
pub fn require_awaited_snapshot(reader: &Reader<'_>, txn: &mut Txn, volume: &VolumeRecord) -> Result<(), VolumeError> {
    let Some(id) = volume.awaited_snapshot() else { return Ok(()) };
    let Some((snapshot, revision)) = reader.get::<VolumeRecord>(&id)? else {
        return Err(VolumeError::Conflict(format!("its data is in the snapshot {id}, which no longer exists")));
    };
    // Written, so that a concurrent deletion of the snapshot sees the volume.
    txn.replace(snapshot.key(), revision, snapshot.encode());
    Ok(())
}

//! The entries that the steps of a deletion or a detach write.
//!
//! The request decides on the retention before any command is sent, and its operation ignores later changes of settings and
//! limits: data that a node has retained must get its entry.

use std::time::Duration;

use coordinator::{StepCx, StepError};
use networks::{Holder, PortRequest};
use recycle_bin::{BinEntry, Deletion, EntryKind, EntryState, ReleaseReason};
use store::{DecodeError, Key, Reader, Record, Revision, Txn};
use volumes::workflow::forget;
use volumes::{Attachment, Phase, VolumeRecord};
use world::World;

use super::{erase, saved};
use crate::action::Action;
use crate::server::{Server, ServerId, State, VmState};
use crate::step;

/// The action of a deletion that a restored cell repeats, because only the server's node knows of it.
pub(crate) const REPEATED_DELETION: &str = "repeat-delete";

/// The retention of a deletion that is being accepted, in seconds. Zero erases the server.
pub(crate) fn decide(world: &World, reader: &Reader<'_>, server: &Server) -> Result<u64, DecodeError> {
    if let Some((entry, _)) = find_restoring(reader, server)? {
        return Ok(entry.retention.as_secs());
    }
    let Some(mut entry) = recycle_bin::new_entry(world, reader, saved::describe_server(server)) else { return Ok(0) };
    entry.holdings.extend(saved::find_holding(server));
    let mut deleted_volumes = Vec::new();
    for (attachment, _) in step::attached(reader, server.id)? {
        let Some((volume, _)) = reader.shared::<VolumeRecord>(&attachment.volume)? else { continue };
        if volume.is_server_disk() {
            volumes::deleted::save(reader, &mut entry, &volume)?;
        } else if attachment.delete_on_termination {
            deleted_volumes.push(volume);
        }
    }
    if server.shelved_image.is_some() || recycle_bin::admits(reader, &entry) {
        return Ok(entry.retention.as_secs());
    }
    // Each volume competes by its own age, so a new server cannot be used to erase an old volume.
    for volume in deleted_volumes {
        let mut volume_entry = BinEntry::new(world, reader, volumes::deleted::describe(&volume), entry.retention);
        volumes::deleted::save(reader, &mut volume_entry, &volume)?;
        if recycle_bin::admits(reader, &volume_entry) {
            return Ok(entry.retention.as_secs());
        }
    }
    // Entries would be released at once, at the cost of an erase operation for each disk.
    Ok(0)
}

/// The entry from which `server` is being restored.
pub(crate) fn find_restoring(
    reader: &Reader<'_>,
    server: &Server,
) -> Result<Option<(BinEntry, Revision)>, DecodeError> {
    if server.state.kind() != VmState::Shelved {
        return Ok(None);
    }
    let found = recycle_bin::find_latest(reader, EntryKind::Server, server.id)?;
    Ok(found.filter(|(entry, _)| entry.state == EntryState::Restoring))
}

/// The transaction that removes the entry of a detach that has failed.
pub(crate) async fn revoke(cx: &StepCx, kind: EntryKind, server: ServerId) -> Result<Txn, StepError> {
    let resource = format!("{server}/{}", cx.subject);
    let found = cx.view.read(|reader| recycle_bin::find_latest(reader, kind, &resource)).await??;
    let mut txn = Txn::new();
    if let Some((entry, revision)) = found.filter(|(entry, _)| entry.request_id == request_id(cx)) {
        recycle_bin::remove(&mut txn, &entry, revision);
    }
    Ok(txn)
}

fn request_id(cx: &StepCx) -> &str {
    cx.cx.request().map_or("", |request| &request[..])
}

/// The change that puts a server into the bin.
pub(crate) struct ServerEntry {
    pub(crate) txn: Txn,
    /// The server's records that must outlast it.
    pub(crate) owned_keys: Vec<Key>,
    /// Whether the commit may release resources as well.
    pub(crate) may_share_commit: bool,
}

/// A step whose removals enter the bin.
pub(crate) struct Retention<'a> {
    cx: &'a StepCx,
    duration: Duration,
    deleter: String,
    /// After a failed restore: the server's entry.
    original: Option<BinEntry>,
    /// Whether the entries of disks never expire, because no request in the records names their present data.
    pins_disks: bool,
}

impl<'a> Retention<'a> {
    /// For an operation on `server` whose request has decided on `seconds`.
    pub(crate) fn new(cx: &'a StepCx, reader: &Reader<'_>, server: ServerId, seconds: u64) -> Option<Retention<'a>> {
        if seconds == 0 {
            return None;
        }
        let action =
            reader.entry(&Action::key_for(server, request_id(cx))).and_then(|it| Action::decode_entry(it).ok());
        let deleter = action.map(|(action, _)| action.user).unwrap_or_default();
        Some(Retention { cx, duration: Duration::from_secs(seconds), deleter, original: None, pins_disks: false })
    }

    /// For the deletion of a server.
    pub(crate) fn of_deletion(cx: &'a StepCx, reader: &Reader<'_>) -> Result<Option<Retention<'a>>, StepError> {
        let id = step::subject(cx)?;
        let input = step::input(cx)?;
        let Some(mut retention) = Retention::new(cx, reader, id, input.retention_seconds) else { return Ok(None) };
        retention.pins_disks = cx.restored || input.action == REPEATED_DELETION;
        if input.is_failed_restore {
            retention.original = recycle_bin::find_latest(reader, EntryKind::Server, id)?.map(|(entry, _)| entry);
        }
        Ok(Some(retention))
    }

    pub(crate) fn create_entry(&self, reader: &Reader<'_>, deletion: Deletion<'_>) -> BinEntry {
        let mut entry = BinEntry::new(self.cx.cx.world(), reader, deletion, self.duration);
        entry.is_pinned = self.pins_disks && matches!(entry.id.kind, EntryKind::Server | EntryKind::Volume);
        // A step's origin is its operation.
        entry.deleter.clone_from(&self.deleter);
        request_id(self.cx).clone_into(&mut entry.request_id);
        if let Some(original) = &self.original {
            // The next undo then selects the same entries.
            copy_deletion(original, &mut entry);
        }
        entry
    }

    /// Saves a server that still has all its resources; `None` if it has never run.
    pub(crate) fn save_server(&self, reader: &Reader<'_>, id: ServerId) -> Result<Option<ServerEntry>, StepError> {
        /// The most bytes of an entry that leave a transaction enough for the release of ports.
        const SHARED_BYTES_MAX: usize = 32 * 1024;
        let Some((mut server, revision)) = reader.get::<Server>(&id)? else { return Ok(None) };
        if server.node.is_none() && server.state.kind() != VmState::Shelved {
            return Ok(None);
        }
        let mut entry = self.create_entry(reader, saved::describe_server(&server));
        let mut txn = Txn::new();
        if let Some((mut restoring, entry_revision)) = find_restoring(reader, &server)? {
            copy_deletion(&entry, &mut restoring);
            // NICs may have joined it, and their entries are gone.
            let original = Server { nics: server.nics.clone(), ..restoring.saved::<Server>()? };
            saved::save_with_ports(reader, &mut restoring, original)?;
            restoring.notes.remove(saved::FAILURE);
            if let Some(fault) = server.state.fault().filter(|_| self.original.is_some()) {
                restoring.notes.insert(saved::FAILURE.to_owned(), user_error::explain(&fault.message).to_string());
                spare_ports(reader, server, revision, &mut txn)?;
            }
            recycle_bin::abort_restore(&mut txn, &restoring, entry_revision);
            return Ok(Some(ServerEntry { txn, owned_keys: restoring.owned_keys, may_share_commit: false }));
        }
        if server.state.kind() == VmState::Stopped && step::input(self.cx)?.runs {
            // Its stop was a part of the deletion.
            server.state = State::Active(None);
        }
        saved::save_server(reader, &mut entry, &server)?;
        if !recycle_bin::insert(&mut txn, &entry) {
            // It is too large to be restored, but its disks are retained already.
            entry.records.retain(|record| record.key.as_bytes().starts_with(VolumeRecord::TABLE.as_bytes()));
            entry.state = EntryState::Releasing(ReleaseReason::OverLimit);
            txn.create(entry.key(), entry.encode());
            erase::describe(&entry).follow_up(self.cx, reader)?.enqueue(&self.cx.cx, reader, &mut txn);
        }
        let bytes: usize = entry.records.iter().map(|record| record.value.len()).sum();
        let may_share_commit = entry.is_retained() && bytes <= SHARED_BYTES_MAX;
        Ok(Some(ServerEntry { txn, owned_keys: entry.owned_keys, may_share_commit }))
    }

    /// Adds the entry of an attachment that ends with its server.
    pub(crate) fn retain_attachment(
        &self,
        reader: &Reader<'_>,
        attachment: &Attachment,
        volume: &VolumeRecord,
        txn: &mut Txn,
    ) {
        // The server's entry has those of its root and own disks, and a detach has written its own entry.
        if !attachment.is_root
            && attachment.own_disk.is_none()
            && attachment.phase == Phase::Attached
            && let Some(entry) =
                saved::save_volume_attachment(attachment, volume, |it| Some(self.create_entry(reader, it)))
        {
            recycle_bin::insert(txn, &entry);
        }
    }

    /// Releases a volume whose attachment `txn` removes, and moves it into the bin if it is deleted with its server.
    /// Returns `false` if it has to be erased instead.
    pub(crate) fn release_volume(
        &self,
        reader: &Reader<'_>,
        attachment: &Attachment,
        txn: &mut Txn,
    ) -> Result<bool, StepError> {
        let Some((volume, revision)) = reader.get::<VolumeRecord>(&attachment.volume)? else { return Ok(true) };
        if volume.is_server_disk() {
            // The server's entry has it, unless the server has never run.
            if reader.get::<Server>(&attachment.server.into())?.is_some_and(|(it, _)| it.launched.is_none()) {
                return Ok(false);
            }
            volumes::deleted::remove(reader, txn, &volume, revision)?;
        } else if attachment.delete_on_termination && !step::input(self.cx)?.is_failed_restore {
            let mut entry = self.create_entry(reader, volumes::deleted::describe(&volume));
            volumes::deleted::save(reader, &mut entry, &volume)?;
            if !volumes::deleted::is_restorable(reader, &volume) || !recycle_bin::insert(txn, &entry) {
                return Ok(false);
            }
            volumes::deleted::remove(reader, txn, &volume, revision)?;
        }
        txn.merge(forget::ended(self.cx, reader, attachment)?);
        self.retain_attachment(reader, attachment, &volume, txn);
        Ok(true)
    }

    /// Adds the entries of the ports that `txn` deletes, and of their connections.
    pub(crate) fn retain_ports(&self, reader: &Reader<'_>, txn: &mut Txn) {
        networks::deleted::retain_with(reader, txn, &|deletion| self.create_entry(reader, deletion));
    }
}

fn copy_deletion(from: &BinEntry, to: &mut BinEntry) {
    to.deleted = from.deleted;
    to.expires = from.expires;
    to.deleter.clone_from(&from.deleter);
    to.request_id.clone_from(&from.request_id);
}

/// Makes the server's ports outlast it. Their quota passes from the server to each port.
fn spare_ports(reader: &Reader<'_>, mut server: Server, revision: Revision, txn: &mut Txn) -> Result<(), StepError> {
    for (mut port, revision) in networks::ports_of(reader, server.id.guest()).map_err(StepError::fatal)? {
        if let Holder::Server { created_for_server, .. } = &mut port.holder
            && std::mem::take(created_for_server)
        {
            txn.replace(port.key(), revision, port.encode());
        }
    }
    for (nic, port) in server.nics.iter_mut().zip(&server.ports) {
        nic.port = PortRequest::Port(*port);
    }
    txn.replace(server.key(), revision, server.encode());
    Ok(())
}

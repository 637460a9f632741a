//! Accepts requests to attach and detach volumes. Each is an operation on the volume, so a server's volumes do not wait
//! for each other; the node serializes the actions on one guest.

use auth::Caller;
use dispatch::OperationRequest;
use placement::Claim;
use placement::provider::DISK_GB;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::check::{require_available, require_data, require_no_operation};
use volumes::operation::{VOLUME_ATTACH, VOLUME_DETACH};
use volumes::server_backup::{self, RestoredVolume};
use volumes::{Attachment, AttachmentId, Phase, ResourceKind, VolumeRecord, attachment};

use super::bus::{BusRequest, VolumeSlots, require_detachable};
use super::cdrom;
use crate::accept::access::{changeable, require_allowed, visible};
use crate::accept::error::AcceptError;
use crate::accept::{Servers, note_action, note_done};
use crate::backup_manifest::BackupManifest;
use crate::migration::Migration;
use crate::recycle::saved::save_volume_attachment;
use crate::server::{Server, VmState};
use crate::transition::ActionKind;
use store::fields::bytes;

/// A request to attach a volume to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewAttachment {
    /// The volume's id, or that of a backup, of which a new volume is then attached.
    pub volume: String,
    /// The device tag by which the guest identifies the volume.
    pub tag: Option<String>,
    /// Whether the volume is deleted with the server.
    pub delete_on_termination: bool,
    /// Whether it is inserted as a CD.
    pub is_cdrom: bool,
}

impl Servers {
    /// The attachments of a server that the caller may see, in attachment order.
    pub async fn attachments(&self, caller: &Caller, server: &str) -> Result<Vec<Attachment>, AcceptError> {
        let found = self.view().read(|reader| {
            let (server, _) = visible(reader, caller, server)?;
            visible_attachments(reader, &server)
        });
        found.await?
    }

    /// Accepts a request to attach a volume to a server.
    pub async fn attach(
        &self,
        cx: &Cx,
        caller: &Caller,
        server: &str,
        new: &NewAttachment,
    ) -> Result<Attachment, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, revision) = changeable(reader, caller, server)?;
            require_allowed(&server, ActionKind::AttachVolume)?;
            let volume = select_volume(cx, reader, txn, caller, &server, &new.volume)?;
            require_revertible(reader, &server, &volume)?;
            require_suitable_host(reader, &server, &volume)?;
            let others = visible_attachments(reader, &server)?;
            let slots = VolumeSlots::of(reader, &server, &others);
            let bus = if new.is_cdrom {
                cdrom::require_insertable(reader, &others)?;
                slots.choose_cdrom_bus(None)?
            } else {
                slots.choose_bus(BusRequest { is_read_only: volume.is_read_only(), ..BusRequest::default() })?
            };
            let attachment = Attachment {
                volume: volume.id,
                id: AttachmentId::random(cx.world()),
                server: server.id.guest(),
                // A server without a host gets the volume with its next one.
                phase: if server.node.is_some() { Phase::Attaching } else { Phase::Attached },
                delete_on_termination: new.delete_on_termination,
                tag: new.tag.clone(),
                device: if new.is_cdrom { cdrom::device(&others) } else { slots.device(bus, false)? },
                bus,
                is_root: false,
                is_cdrom: new.is_cdrom,
                boot_index: None,
                // It orders the attachments, so it must rise even if a clock was wrong.
                since: others
                    .iter()
                    .map(|it| it.since + std::time::Duration::from_micros(1))
                    .fold(cx.world().wall(), world::Wall::later),
                is_new: false,
                is_fresh: false,
                is_spared: false,
                own_disk: None,
                export: None,
                attachment_epoch: 0,
            };
            // Written, so that a concurrent request for the server sees the volume.
            txn.replace(server.key(), revision, server.encode());
            txn.create(attachment.key(), attachment.encode());
            if attachment.phase == Phase::Attached {
                txn.absent(coordinator::record::busy_key(&volume.id.to_string()));
                note_done(cx, caller, &server, "attach_volume", txn);
                return Ok(attachment);
            }
            let input = VolumeOperation { server: bytes(server.id.as_uuid()), ..VolumeOperation::default() };
            let operation = OperationRequest::new(VOLUME_ATTACH, volume.id, &input).covering(&input.server);
            operation.assign(cx, reader, &self.owners)?.begin(cx, txn);
            note_action(cx, caller, &server, "attach_volume", txn);
            Ok(attachment)
        })
        .await
    }

    /// Accepts a request to detach a volume from a server.
    pub async fn detach(&self, cx: &Cx, caller: &Caller, server: &str, volume: &str) -> Result<(), AcceptError> {
        self.begin_detach(cx, caller, (server, volume), false).await
    }

    /// Detaches without the guest's cooperation: the guest then sees a failing disk.
    pub async fn force_detach(&self, cx: &Cx, caller: &Caller, server: &str, volume: &str) -> Result<(), AcceptError> {
        self.begin_detach(cx, caller, (server, volume), true).await
    }

    async fn begin_detach(
        &self,
        cx: &Cx,
        caller: &Caller,
        (server, volume): (&str, &str),
        force: bool,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, server_revision) = changeable(reader, caller, server)?;
            let (attachment, revision) = attachment_of(reader, &server, volume)?;
            if attachment.phase == Phase::Detaching && !force {
                return Ok(());
            }
            require_allowed(&server, ActionKind::DetachVolume)?;
            if attachment.is_root {
                return Err(AcceptError::Invalid("Cannot detach a root device volume".into()));
            }
            require_detachable(reader, &server, &attachment)?;
            if attachment.phase == Phase::Attaching {
                return Err(AcceptError::Conflict(format!(
                    "Invalid volume: Unable to detach volume. Volume status must be 'in-use' and attach_status must be \
                     'attached' to detach. The volume {volume} is still being attached."
                )));
            }
            let found = reader.get::<VolumeRecord>(&attachment.volume)?;
            let (volume, _) = found.ok_or_else(|| missing(volume))?;
            require_no_operation(reader, &volume)?;
            // Written, so that a concurrent request for the server sees the operation.
            txn.replace(server.key(), server_revision, server.encode());
            let entry =
                save_volume_attachment(&attachment, &volume, |it| recycle_bin::new_entry(cx.world(), reader, it));
            // The volume is retained even if the server is deleted before the detach completes.
            let detaching = Attachment { phase: Phase::Detaching, delete_on_termination: false, ..attachment };
            txn.replace(detaching.key(), revision, detaching.encode());
            let input = VolumeOperation { server: bytes(server.id.as_uuid()), force, ..VolumeOperation::default() };
            let operation = OperationRequest::new(VOLUME_DETACH, volume.id, &input).covering(&input.server);
            operation.assign(cx, reader, &self.owners)?.begin(cx, txn);
            note_action(cx, caller, &server, "detach_volume", txn);
            if let Some(entry) = entry {
                recycle_bin::retain(reader, txn, &entry);
            }
            Ok(())
        })
        .await
    }

    /// Sets whether a volume is retained when its server is deleted.
    pub async fn set_keep_on_termination(
        &self,
        cx: &Cx,
        caller: &Caller,
        server: &str,
        volume: &str,
        keep: bool,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, server_revision) = changeable(reader, caller, server)?;
            let (attachment, revision) = attachment_of(reader, &server, volume)?;
            if attachment.phase == Phase::Detaching {
                return Err(AcceptError::Conflict(format!("the volume {volume} is being detached")));
            }
            // When a server is deleted, its node is sent the volumes to delete only once.
            require_allowed(&server, ActionKind::UpdateVolume)?;
            txn.unchanged(server.key(), server_revision);
            txn.replace(attachment.key(), revision, Attachment { delete_on_termination: !keep, ..attachment }.encode());
            Ok(())
        })
        .await
    }
}

/// The attachments of a server, in attachment order.
pub fn attached_to(reader: &Reader<'_>, server: &Server) -> Result<Vec<Attachment>, AcceptError> {
    let server = server.id.to_string();
    let found = reader.by::<Attachment>(attachment::BY_SERVER, &server);
    let mut found = found.map(|found| Ok(found?.0)).collect::<Result<Vec<_>, AcceptError>>()?;
    found.sort_by_key(|attachment| (!attachment.is_root, attachment.since.sort_key(), attachment.volume));
    Ok(found)
}

/// The same without the volumes that hold its own disks.
pub fn visible_attachments(reader: &Reader<'_>, server: &Server) -> Result<Vec<Attachment>, AcceptError> {
    let mut all = attached_to(reader, server)?;
    all.retain(|attachment| !is_hidden(server, attachment));
    Ok(all)
}

fn is_hidden(server: &Server, attachment: &Attachment) -> bool {
    crate::own_disks::is_own(&server.content, attachment)
}

/// The volume that an attachment names. For a backup, it adds a new volume to `txn`.
fn select_volume(
    cx: &Cx,
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    server: &Server,
    id: &str,
) -> Result<VolumeRecord, AcceptError> {
    // A server backup stands for its root disk. Only a local one is missing from its manifest.
    let disks = BackupManifest::of(reader, id)?.map(|manifest| manifest.volumes).unwrap_or_default();
    let root = disks.iter().find(|disk| disk.attachment.is_root).map(|disk| disk.backup.to_string());
    let Some((backup, revision)) = server_backup::find_disk(reader, &server.project, root.as_deref().unwrap_or(id))?
    else {
        let (volume, revision) = available_volume(reader, caller, server, id)?;
        txn.unchanged(volume.key(), revision);
        return Ok(volume);
    };
    let new = RestoredVolume {
        id: volumes::VolumeId::random(cx.world()),
        gib: None,
        volume_type: None,
        is_root: false,
        user: &caller.user_id,
    };
    // A copy for fetching files must not be backed up by the original's policy.
    let mut source = backup;
    if let volumes::Resource::Backup(backup) = &mut source.resource {
        backup.volume_metadata.clear();
        backup.volume_name = format!("{:.200}-copy", source.name);
    }
    Ok(server_backup::add_restored_volume(reader, txn, Some(caller), (&source, revision), (new, cx.world().wall()))?)
}

/// A detached volume that `server` may attach.
pub(crate) fn available_volume(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    id: &str,
) -> Result<(VolumeRecord, Revision), AcceptError> {
    let (volume, revision) = volumes::changeable(reader, caller, (ResourceKind::Volumes, id))?;
    if let Some((other, _)) = reader.get::<Attachment>(&volume.id)?.filter(|(it, _)| it.phase != Phase::Detaching) {
        // Clients recognize Nova's sentence or Cinder's.
        return Err(AcceptError::Invalid(format!(
            "Invalid volume: volume {0} is already attached to instances: {1}. Volume {0} status must be available. \
             Currently in-use",
            volume.id, other.server
        )));
    }
    require_available(reader, &volume)?;
    require_data(&volume)?;
    if volume.project != server.project {
        return Err(AcceptError::Invalid("a server and its volumes must belong to one project".into()));
    }
    Ok((volume, revision))
}

fn missing(volume: &str) -> AcceptError {
    AcceptError::NotFound { kind: "Volume", id: volume.to_owned() }
}

/// The server's attachment of the volume with this id.
fn attachment_of(reader: &Reader<'_>, server: &Server, volume: &str) -> Result<(Attachment, Revision), AcceptError> {
    let id: volumes::VolumeId = volume.parse().map_err(|_| missing(volume))?;
    let found = reader.get::<Attachment>(&id)?.filter(|(attachment, _)| !is_hidden(server, attachment));
    if let Some(own) = found.filter(|(attachment, _)| attachment.server == server.id.guest()) {
        return Ok(own);
    }
    // Another project's volume gets the same response as an unknown one.
    let exists =
        reader.get::<VolumeRecord>(&id)?.is_some_and(|(it, _)| it.project == server.project && !it.is_server_disk());
    Err(if exists { AcceptError::NotAttached { server: server.id, volume: id } } else { missing(volume) })
}

/// Rejects a volume that has changed since it migrated in the server's unconfirmed resize. A revert would give it the capacity
/// that the source has retained for it.
fn require_revertible(reader: &Reader<'_>, server: &Server, volume: &VolumeRecord) -> Result<(), AcceptError> {
    let open = if server.state.kind() == VmState::Resized { Migration::open(reader, server.id)? } else { None };
    let Some((migration, _)) = open else { return Ok(()) };
    let Some((retained, _)) = reader.get::<Claim>(&migration.consumer_for(volume.id))? else { return Ok(()) };
    let gib: u64 = retained.allocations.values().filter_map(|resources| resources.get(DISK_GB)).sum();
    if gib == volume.gib && volume.pool.is_none() {
        return Ok(());
    }
    Err(AcceptError::Conflict(format!(
        "Volume {} was extended or retyped during the resize of server {}. Confirm or revert the resize first.",
        volume.id, server.id
    )))
}

/// Rejects a volume whose scheduler hints or pending snapshot exclude the server's host. Its allocation checks them again.
fn require_suitable_host(reader: &Reader<'_>, server: &Server, volume: &VolumeRecord) -> Result<(), AcceptError> {
    let Some(node) = &server.node else { return Ok(()) };
    let source = volumes::allocation::find_pending_snapshot(reader, volume)?;
    if source.as_ref().and_then(VolumeRecord::host).is_some_and(|host| host != node) {
        return Err(AcceptError::Conflict(format!(
            "Volume {} has no data yet, and the snapshot that populates it is on another host. Create a new volume from that \
             snapshot.",
            volume.id
        )));
    }
    match volumes::hints::obstacle(reader, volume, (server.id.guest(), node), &mut store::Txn::new())? {
        Some(why) => Err(AcceptError::Conflict(user_error::explain(&why).to_string())),
        None => Ok(()),
    }
}

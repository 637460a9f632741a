//! Attaching, detaching, extending and deleting volumes. Each is an operation on the volume, so a server's volumes do
//! not wait for each other; the node serializes the actions on one guest.

use auth::Caller;
use coordinator::{NewOperation, Operation, OperationId};
use placement::quota;
use prost::Message;
use proto::volume::state::v1::VolumeOperation;
use store::{Hookable, Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::{Attachment, AttachmentId, Phase, ResourceKind, Transfer, Volume, attachment};

use super::access::in_state;
use super::copies::snapshots_of;
use super::{AcceptError, Servers, changeable, note_action, visible};
use crate::content;
use crate::fields::bytes;
use crate::operation::{
    FOREVER, VERSION, VOLUME_ATTACH, VOLUME_DELETE, VOLUME_DETACH, VOLUME_EXTEND, VOLUME_RESTORE, VOLUME_REVERT,
};
use crate::server::{Server, VmState};

/// Maximum number of volumes per server.
const ATTACHED_MAX: usize = 16;
/// The device name of the root disk.
const ROOT: &str = "/dev/vda";
/// The last letters of the other devices.
const DEVICES: std::ops::RangeInclusive<char> = 'b'..='z';

/// A request to attach a volume to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewAttachment {
    /// The volume's id.
    pub volume: String,
    /// The device name that the API shows.
    pub device: Option<String>,
    /// The device tag by which the guest identifies the volume.
    pub tag: Option<String>,
    /// Whether the volume is deleted with the server.
    pub delete_on_termination: bool,
}

impl Servers {
    /// The attachments of a server that the caller may see, in attachment order.
    pub async fn attachments(&self, caller: &Caller, server: &str) -> Result<Vec<Attachment>, AcceptError> {
        let found = self.view().read(|reader| {
            let (server, _) = visible(reader, caller, server)?;
            attached_to(reader, &server)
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
            require_attachable("attach_volume", &server)?;
            let (volume, volume_revision) = available_volume(reader, caller, &server, &new.volume)?;
            let others = attached_to(reader, &server)?;
            if others.len() >= ATTACHED_MAX {
                return Err(AcceptError::Conflict(format!("a server can have {ATTACHED_MAX} volumes")));
            }
            let attachment = Attachment {
                volume: volume.id,
                id: AttachmentId::random(cx.world()),
                server: server.id.guest(),
                // A server without a host gets the volume with its next one.
                phase: if server.node.is_some() { Phase::Attaching } else { Phase::Attached },
                delete_on_termination: new.delete_on_termination,
                tag: new.tag.clone(),
                device: device(&server, new.device.as_deref(), false, &others)?,
                is_root: false,
                since: cx.world().wall(),
                is_new: false,
                is_fresh: false,
                export: None,
                attachment_epoch: 0,
            };
            // Written, so that a concurrent request for the server sees the volume.
            txn.replace(server.key(), revision, server.encode()).unchanged(volume.key(), volume_revision);
            txn.create(attachment.key(), attachment.encode());
            if attachment.phase == Phase::Attached {
                txn.absent(coordinator::record::busy_key(&volume.id.to_string()));
                super::note_done(cx, caller, &server, "attach_volume", txn);
                return Ok(attachment);
            }
            let input = VolumeOperation { server: bytes(server.id.as_uuid()), ..VolumeOperation::default() };
            self.on_volume(cx, reader, &volume, VOLUME_ATTACH, &input)?.begin(cx, txn);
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
            require_attachable("detach_volume", &server)?;
            if attachment.is_root {
                return Err(AcceptError::Forbidden("Cannot detach a root device volume".into()));
            }
            if attachment.phase == Phase::Attaching {
                return Err(AcceptError::Conflict(format!("the volume {volume} is still being attached")));
            }
            let found = reader.get::<Volume>(&attachment.volume)?;
            let (volume, _) = found.ok_or_else(|| missing(volume))?;
            require_no_operation(reader, &volume)?;
            txn.unchanged(server.key(), server_revision);
            // The volume is retained even if the server is deleted before the detach completes.
            let detaching = Attachment { phase: Phase::Detaching, delete_on_termination: false, ..attachment };
            txn.replace(detaching.key(), revision, detaching.encode());
            let input = VolumeOperation { server: bytes(server.id.as_uuid()), force, ..VolumeOperation::default() };
            self.on_volume(cx, reader, &volume, VOLUME_DETACH, &input)?.begin(cx, txn);
            note_action(cx, caller, &server, "detach_volume", txn);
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
            require_attachable("update_volume", &server)?;
            txn.unchanged(server.key(), server_revision);
            txn.replace(attachment.key(), revision, Attachment { delete_on_termination: !keep, ..attachment }.encode());
            Ok(())
        })
        .await
    }

    /// Accepts a request to delete a volume's snapshots, then the volume with its data.
    pub async fn delete_with_snapshots(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        let found = self.view().read(|reader| {
            let (volume, _) = own(reader, caller, (ResourceKind::Volumes, id))?;
            require_available(reader, &volume)?;
            snapshots_of(reader, volume.id)
        });
        // The commit hook runs with the volume's deletion; deleting the snapshots is idempotent.
        let before = self.with_commit_hook(None);
        for snapshot in found.await?? {
            match before.delete_volume(cx, caller, (ResourceKind::Snapshots, &snapshot.to_string())).await {
                Ok(()) | Err(AcceptError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.delete_volume(cx, caller, (ResourceKind::Volumes, id)).await
    }

    /// Accepts a request to delete a volume or snapshot with its data.
    pub async fn delete_volume(
        &self,
        cx: &Cx,
        caller: &Caller,
        named: (ResourceKind, &str),
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = own(reader, caller, named)?;
            if coordinator::record::running(reader, &volume.id.to_string())
                .is_some_and(|(operation, _)| operation.kind == VOLUME_DELETE)
            {
                return Ok(());
            }
            require_available(reader, &volume)?;
            let is_restore = |operation: &Operation| [VOLUME_RESTORE, VOLUME_REVERT].contains(&operation.kind.as_str());
            if let Some(operation) = content::readers(reader, volume.id).into_iter().find(is_restore) {
                return Err(AcceptError::Conflict(format!(
                    "Volume {} is being restored from the {} {}. Delete it when the restore has ended.",
                    operation.subject,
                    volume.resource_kind().noun(),
                    volume.id
                )));
            }
            let snapshots = snapshots_of(reader, volume.id)?.len();
            if snapshots > 0 {
                return Err(AcceptError::Invalid(format!(
                    "Invalid volume: Volume {} still has {snapshots} dependent snapshots. Use cascade to \
                     delete them too.",
                    volume.id
                )));
            }
            if volume.node.is_none() {
                txn.remove(volume.key(), revision);
                refund(&volume, txn);
                return Ok(());
            }
            txn.unchanged(volume.key(), revision);
            self.on_volume(cx, reader, &volume, VOLUME_DELETE, &VolumeOperation::default())?.begin(cx, txn);
            Ok(())
        })
        .await
    }

    /// Accepts a request to extend a volume to `gib` GiB, attached or not.
    pub async fn extend_volume(&self, cx: &Cx, caller: &Caller, id: &str, gib: u64) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut volume, revision) = own(reader, caller, (ResourceKind::Volumes, id))?;
            require_no_operation(reader, &volume)?;
            require_data(&volume)?;
            if let Some((attachment, revision)) = reader.get::<Attachment>(&volume.id)? {
                if attachment.phase != Phase::Attached {
                    return Err(busy(&volume));
                }
                if let Some((server, revision)) = reader.get::<Server>(&attachment.server)? {
                    // The server's node must be notified, and the server must stay on that node.
                    if server.is_changing() {
                        return Err(busy(&volume));
                    }
                    txn.unchanged(server.key(), revision);
                }
                if volume.is_read_only == Some(true) {
                    return Err(AcceptError::Invalid(
                        "A read-only volume can be extended only while it is detached.".into(),
                    ));
                }
                txn.unchanged(attachment.key(), revision);
            }
            if gib <= volume.gib {
                return Err(AcceptError::Invalid(format!(
                    "New size for extend must be greater than current size. (current: {}, extended: {gib}).",
                    volume.gib
                )));
            }
            let more = gib - volume.gib;
            let limits = quota::effective_limits(reader, volume.project.as_str())?;
            volumes::check_size(&limits, gib)?;
            volume.size_quotas().iter().for_each(|resource| limits.charge(resource, more, txn));
            // Quota is charged for the new size, which the record shows from this commit on.
            let before = volume.gib;
            (volume.gib, volume.updated) = (gib, cx.world().wall());
            txn.replace(volume.key(), revision, volume.encode());
            if volume.node.is_some() {
                let input = VolumeOperation { gib: before, ..VolumeOperation::default() };
                self.on_volume(cx, reader, &volume, VOLUME_EXTEND, &input)?.begin(cx, txn);
            }
            Ok(())
        })
        .await
    }

    pub(super) fn on_volume(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        volume: &Volume,
        kind: &'static str,
        input: &VolumeOperation,
    ) -> Result<NewOperation, AcceptError> {
        let id = OperationId::random(cx.world());
        let verifies = kind == VOLUME_RESTORE && store_format::mark::level(reader).0 > proto::release::Format::PREVIOUS;
        let version = if verifies { crate::operation::RESTORE_VERIFIED } else { VERSION };
        let owner = self.owner_of(reader, id, kind, version)?;
        Ok(NewOperation {
            id,
            kind,
            version,
            subject: volume.id.to_string(),
            input: input.encode_to_vec().into(),
            budget: FOREVER,
            incarnation: coordinator::name::present(reader, &owner),
            generation: reader.revision().generation(),
            owner,
        })
    }
}

/// The attachments of a server, in attachment order.
pub fn attached_to(reader: &Reader<'_>, server: &Server) -> Result<Vec<Attachment>, AcceptError> {
    let server = server.id.to_string();
    let found = reader.by::<Attachment>(attachment::BY_SERVER, &server);
    let mut found = found.map(|found| Ok(found?.0)).collect::<Result<Vec<_>, AcceptError>>()?;
    found.sort_by_key(|attachment| (!attachment.is_root, attachment.since, attachment.volume));
    Ok(found)
}

/// A detached volume that `server` may attach.
pub(super) fn available_volume(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    id: &str,
) -> Result<(Volume, Revision), AcceptError> {
    let (volume, revision) = own(reader, caller, (ResourceKind::Volumes, id))?;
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
    let found = reader.get::<Attachment>(&id)?;
    found.filter(|(attachment, _)| attachment.server == server.id.guest()).ok_or_else(|| missing(volume))
}

/// Adds the quota refund for `volume` to `txn`.
pub(crate) fn refund(volume: &Volume, txn: &mut Txn) {
    for (resource, amount) in volume.charges() {
        quota::refund(volume.project.as_str(), &resource, amount, txn);
    }
}

/// A volume or snapshot that the caller may change.
pub(super) fn own(
    reader: &Reader<'_>,
    caller: &Caller,
    (resource_kind, id): (ResourceKind, &str),
) -> Result<(Volume, Revision), AcceptError> {
    let found = volumes::visible_in(reader, caller, (resource_kind, id))?;
    let found = found.ok_or_else(|| volumes::missing(resource_kind, id))?;
    super::access::permit_in(caller, &found.0.project)?;
    Ok(found)
}

/// Rejects a volume with a running operation or a pending transfer.
pub(super) fn require_no_operation(reader: &Reader<'_>, volume: &Volume) -> Result<(), AcceptError> {
    if reader.entry(&Transfer::key_of(&volume.id)).is_some() {
        let text = format!("the volume {} is offered to another project: delete the transfer first", volume.id);
        return Err(AcceptError::Conflict(text));
    }
    match coordinator::record::running(reader, &volume.id.to_string()) {
        Some(_) => Err(busy(volume)),
        None => Ok(()),
    }
}

/// Rejects a failed copy, which has no data.
pub(super) fn require_data(volume: &Volume) -> Result<(), AcceptError> {
    if !volume.is_failed_copy {
        return Ok(());
    }
    let why = volume.fault.as_deref().unwrap_or("its data could not be copied");
    Err(AcceptError::Invalid(format!("The volume {} has no data: {why}. Delete it.", volume.id)))
}

fn busy(volume: &Volume) -> AcceptError {
    AcceptError::Conflict(format!(
        "Another operation is in progress on the volume {}; try again when it has finished",
        volume.id
    ))
}

/// Rejects a volume that is attached or busy.
pub(super) fn require_available(reader: &Reader<'_>, volume: &Volume) -> Result<(), AcceptError> {
    require_no_operation(reader, volume)?;
    match reader.get::<Attachment>(&volume.id)? {
        Some(_) => Err(AcceptError::Invalid(format!(
            "Invalid volume: Volume {} status must be available. Currently in-use",
            volume.id
        ))),
        None => Ok(()),
    }
}

/// Rejects a server that has a task, or whose state does not allow attaching devices.
pub(super) fn require_hotpluggable(action: &'static str, server: &Server) -> Result<(), AcceptError> {
    in_state(action, server, &[VmState::Active, VmState::Stopped, VmState::Paused])
}

/// The same for volumes, which can also be attached and detached while the server is shelved.
fn require_attachable(action: &'static str, server: &Server) -> Result<(), AcceptError> {
    in_state(action, server, &[VmState::Active, VmState::Stopped, VmState::Paused, VmState::Shelved])
}

/// The device name that the API shows: the requested one, or the first free one.
pub(super) fn device(
    server: &Server,
    requested: Option<&str>,
    is_root: bool,
    others: &[Attachment],
) -> Result<String, AcceptError> {
    if is_root {
        return Ok(ROOT.to_owned());
    }
    let is_free = |device: &str| device != ROOT && others.iter().all(|other| other.device != device);
    if let Some(requested) = requested.filter(|requested| !requested.is_empty()) {
        let path = if requested.starts_with("/dev/") { requested.to_owned() } else { format!("/dev/{requested}") };
        return if is_free(&path) {
            Ok(path)
        } else {
            Err(AcceptError::Conflict(format!("The supplied device path ({path}) is in use.")))
        };
    }
    // The config drive is the guest's second disk.
    let devices = DEVICES.skip(usize::from(server.config_drive)).map(|letter| format!("/dev/vd{letter}"));
    let free = devices.into_iter().find(|device| is_free(device));
    free.ok_or_else(|| AcceptError::Conflict("every device name is in use".into()))
}

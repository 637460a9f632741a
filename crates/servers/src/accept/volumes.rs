//! Volumes that come to servers and leave them, grow, and go. Each is an operation on the volume, so a server's volumes do not wait
//! for each other; what its node does with a guest comes one after the other there.

use coordinator::{Accept, Work, WorkId};
use identity::Caller;
use placement::quota;
use prost::Message;
use proto::volume::state::v1::VolumeWork;
use store::{Reader, Record, Revision, Rides, Txn};
use telemetry::Cx;
use volumes::{Attachment, AttachmentId, Phase, Shelf, Transfer, Volume, attachment};

use super::access::in_state;
use super::copies::snapshots_of;
use super::{AcceptError, Servers, changeable, note_action, visible};
use crate::content;
use crate::fields::bytes;
use crate::operation::{
    FOR_EVER, VERSION, VOLUME_ATTACH, VOLUME_DELETE, VOLUME_DETACH, VOLUME_EXTEND, VOLUME_RESTORE, VOLUME_REVERT,
};
use crate::server::{Server, VmState};

/// Volumes of one server.
const ATTACHED_MAX: usize = 16;
/// The disk that a server boots from.
const ROOT: &str = "/dev/vda";
/// The last letters of the other devices.
const DEVICES: std::ops::RangeInclusive<char> = 'b'..='z';

/// A request that a server shall have a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewAttachment {
    /// The volume's id.
    pub volume: String,
    /// What the API is to show as its device.
    pub device: Option<String>,
    /// By which the guest finds it.
    pub tag: Option<String>,
    /// Whether the volume goes with the server.
    pub goes_with_server: bool,
}

impl Servers {
    /// The volumes of a server that the caller may see, in the order in which they came.
    pub async fn attachments(&self, caller: &Caller, server: &str) -> Result<Vec<Attachment>, AcceptError> {
        let found = self.view().read(|reader| {
            let (server, _) = visible(reader, caller, server)?;
            attached_to(reader, &server)
        });
        found.await?
    }

    /// Accepts that a server shall have a volume.
    pub async fn attach(
        &self,
        cx: &Cx,
        caller: &Caller,
        server: &str,
        new: &NewAttachment,
    ) -> Result<Attachment, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, revision) = changeable(reader, caller, server)?;
            takes_volumes("attach_volume", &server)?;
            let (volume, volume_revision) = free_volume(reader, caller, &server, &new.volume)?;
            let others = attached_to(reader, &server)?;
            if others.len() >= ATTACHED_MAX {
                return Err(AcceptError::Conflict(format!("a server can have {ATTACHED_MAX} volumes")));
            }
            let attachment = Attachment {
                volume: volume.id,
                id: AttachmentId::random(cx.world()),
                server: server.id.guest(),
                // A server without a host gets the volume with its next one.
                phase: if server.node.is_some() { Phase::Coming } else { Phase::There },
                goes_with_server: new.goes_with_server,
                tag: new.tag.clone(),
                device: device(&server, new.device.as_deref(), false, &others)?,
                is_root: false,
                since: cx.world().wall(),
                is_new: false,
                is_fresh: false,
                loan: None,
                turn: 0,
            };
            // Written, so that whatever else is accepted for the server at this moment sees the volume.
            txn.replace(server.key(), revision, server.encode()).unchanged(volume.key(), volume_revision);
            txn.create(attachment.key(), attachment.encode());
            if attachment.phase == Phase::There {
                txn.absent(coordinator::record::busy_key(&volume.id.to_string()));
                super::note_done(cx, caller, &server, "attach_volume", txn);
                return Ok(attachment);
            }
            let input = VolumeWork { server: bytes(server.id.as_uuid()), ..VolumeWork::default() };
            self.on_volume(cx, reader, &volume, VOLUME_ATTACH, &input)?.begin(cx, txn);
            note_action(cx, caller, &server, "attach_volume", txn);
            Ok(attachment)
        })
        .await
    }

    /// Accepts that a server shall let go of a volume.
    pub async fn detach(&self, cx: &Cx, caller: &Caller, server: &str, volume: &str) -> Result<(), AcceptError> {
        self.take_away(cx, caller, (server, volume), false).await
    }

    /// The same, and the server's system is not asked: from then on it has a disk that fails.
    pub async fn cut_off(&self, cx: &Cx, caller: &Caller, server: &str, volume: &str) -> Result<(), AcceptError> {
        self.take_away(cx, caller, (server, volume), true).await
    }

    async fn take_away(
        &self,
        cx: &Cx,
        caller: &Caller,
        (server, volume): (&str, &str),
        force: bool,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, server_revision) = changeable(reader, caller, server)?;
            let (attachment, revision) = attachment_of(reader, &server, volume)?;
            if attachment.phase == Phase::Leaving && !force {
                return Ok(());
            }
            takes_volumes("detach_volume", &server)?;
            if attachment.is_root {
                return Err(AcceptError::Forbidden("Cannot detach a root device volume".into()));
            }
            if attachment.phase == Phase::Coming {
                return Err(AcceptError::Conflict(format!("the volume {volume} is still being attached")));
            }
            let found = reader.get::<Volume>(&attachment.volume)?;
            let (volume, _) = found.ok_or_else(|| missing(volume))?;
            still(reader, &volume)?;
            txn.unchanged(server.key(), server_revision);
            // From now on it stays, also if the server is deleted before it has let go.
            let leaving = Attachment { phase: Phase::Leaving, goes_with_server: false, ..attachment };
            txn.replace(leaving.key(), revision, leaving.encode());
            let input = VolumeWork { server: bytes(server.id.as_uuid()), force, ..VolumeWork::default() };
            self.on_volume(cx, reader, &volume, VOLUME_DETACH, &input)?.begin(cx, txn);
            note_action(cx, caller, &server, "detach_volume", txn);
            Ok(())
        })
        .await
    }

    /// Says whether a volume is to stay when its server is deleted.
    pub async fn keep_volume(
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
            if attachment.phase == Phase::Leaving {
                return Err(AcceptError::Conflict(format!("the volume {volume} is being detached")));
            }
            // Its node is told once what goes with a server that is deleted.
            takes_volumes("update_volume", &server)?;
            txn.unchanged(server.key(), server_revision);
            txn.replace(attachment.key(), revision, Attachment { goes_with_server: !keep, ..attachment }.encode());
            Ok(())
        })
        .await
    }

    /// Accepts that a volume shall be deleted with its data, and its snapshots before it.
    pub async fn delete_with_snapshots(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        let found = self.view().read(|reader| {
            let (volume, _) = own(reader, caller, (Shelf::Volumes, id))?;
            idle(reader, &volume)?;
            snapshots_of(reader, volume.id)
        });
        // What decides is the deletion of the volume: the others bear to be asked for again.
        let before = self.riding(None);
        for snapshot in found.await?? {
            match before.delete_volume(cx, caller, (Shelf::Snapshots, &snapshot.to_string())).await {
                Ok(()) | Err(AcceptError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.delete_volume(cx, caller, (Shelf::Volumes, id)).await
    }

    /// Accepts that a volume or a snapshot shall be deleted with its data.
    pub async fn delete_volume(&self, cx: &Cx, caller: &Caller, named: (Shelf, &str)) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = own(reader, caller, named)?;
            if coordinator::record::running(reader, &volume.id.to_string())
                .is_some_and(|(work, _)| work.kind == VOLUME_DELETE)
            {
                return Ok(());
            }
            idle(reader, &volume)?;
            let is_restore = |work: &Work| [VOLUME_RESTORE, VOLUME_REVERT].contains(&work.kind.as_str());
            if let Some(work) = content::readers(reader, volume.id).into_iter().find(is_restore) {
                return Err(AcceptError::Conflict(format!(
                    "Volume {} is being restored from the {} {}. Delete it when the restore has ended.",
                    work.subject,
                    volume.shelf().noun(),
                    volume.id
                )));
            }
            let snapshots = snapshots_of(reader, volume.id)?.len();
            if snapshots > 0 {
                return Err(AcceptError::Invalid(format!(
                    "Invalid volume: Volume {} still has {snapshots} dependent snapshots. With cascade they go too.",
                    volume.id
                )));
            }
            if volume.node.is_none() {
                txn.remove(volume.key(), revision);
                refund(&volume, txn);
                return Ok(());
            }
            txn.unchanged(volume.key(), revision);
            self.on_volume(cx, reader, &volume, VOLUME_DELETE, &VolumeWork::default())?.begin(cx, txn);
            Ok(())
        })
        .await
    }

    /// Accepts that a volume shall have `gib` GiB, whether a server has it or not.
    pub async fn extend_volume(&self, cx: &Cx, caller: &Caller, id: &str, gib: u64) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut volume, revision) = own(reader, caller, (Shelf::Volumes, id))?;
            still(reader, &volume)?;
            whole(&volume)?;
            if let Some((attachment, revision)) = reader.get::<Attachment>(&volume.id)? {
                if attachment.phase != Phase::There {
                    return Err(busy(&volume));
                }
                if let Some((server, revision)) = reader.get::<Server>(&attachment.server)? {
                    // Its node has to be told, and has to be the one that has it afterwards.
                    if server.is_changing() {
                        return Err(busy(&volume));
                    }
                    txn.unchanged(server.key(), revision);
                }
                if volume.is_read_only == Some(true) {
                    return Err(AcceptError::Invalid("A read-only volume grows only while no server has it.".into()));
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
            let limits = quota::in_force(reader, volume.project.as_str())?;
            volumes::check_size(&limits, gib)?;
            volume.sized().iter().for_each(|resource| limits.charge(resource, more, txn));
            // It is charged for what it is to have: the record says so from now on.
            let before = volume.gib;
            (volume.gib, volume.updated) = (gib, cx.world().wall());
            txn.replace(volume.key(), revision, volume.encode());
            if volume.node.is_some() {
                let input = VolumeWork { gib: before, ..VolumeWork::default() };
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
        input: &VolumeWork,
    ) -> Result<Accept, AcceptError> {
        let id = WorkId::random(cx.world());
        let verifies = kind == VOLUME_RESTORE && store_format::mark::level(reader).0 > release::Format::PREVIOUS;
        let version = if verifies { crate::operation::RESTORE_VERIFIED } else { VERSION };
        let owner = self.owner_of(reader, id, kind, version)?;
        Ok(Accept {
            id,
            kind,
            version,
            subject: volume.id.to_string(),
            input: input.encode_to_vec().into(),
            budget: FOR_EVER,
            life: coordinator::name::present(reader, &owner),
            generation: reader.revision().generation(),
            owner,
        })
    }
}

/// The volumes of a server, in the order in which they came.
pub fn attached_to(reader: &Reader<'_>, server: &Server) -> Result<Vec<Attachment>, AcceptError> {
    let server = server.id.to_string();
    let found = reader.by::<Attachment>(attachment::BY_SERVER, &server);
    let mut found = found.map(|found| Ok(found?.0)).collect::<Result<Vec<_>, AcceptError>>()?;
    found.sort_by_key(|attachment| (!attachment.is_root, attachment.since, attachment.volume));
    Ok(found)
}

/// A volume that no server has, and that `server` may have.
pub(super) fn free_volume(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    id: &str,
) -> Result<(Volume, Revision), AcceptError> {
    let (volume, revision) = own(reader, caller, (Shelf::Volumes, id))?;
    idle(reader, &volume)?;
    whole(&volume)?;
    if volume.project != server.project {
        return Err(AcceptError::Invalid("a server and its volumes belong to one project".into()));
    }
    Ok((volume, revision))
}

fn missing(volume: &str) -> AcceptError {
    AcceptError::NotFound { kind: "Volume", id: volume.to_owned() }
}

/// The attachment by which the server has the volume with this id.
fn attachment_of(reader: &Reader<'_>, server: &Server, volume: &str) -> Result<(Attachment, Revision), AcceptError> {
    let id: volumes::VolumeId = volume.parse().map_err(|_| missing(volume))?;
    let found = reader.get::<Attachment>(&id)?;
    found.filter(|(attachment, _)| attachment.server == server.id.guest()).ok_or_else(|| missing(volume))
}

/// Adds to `txn` that the quota of `volume` is returned.
pub(crate) fn refund(volume: &Volume, txn: &mut Txn) {
    for (resource, amount) in volume.charges() {
        quota::refund(volume.project.as_str(), &resource, amount, txn);
    }
}

/// A volume or snapshot that the caller may change.
pub(super) fn own(
    reader: &Reader<'_>,
    caller: &Caller,
    (shelf, id): (Shelf, &str),
) -> Result<(Volume, Revision), AcceptError> {
    let found = volumes::visible_in(reader, caller, (shelf, id))?;
    let found = found.ok_or_else(|| volumes::missing(shelf, id))?;
    super::access::permit_in(caller, &found.0.project)?;
    Ok(found)
}

/// Refuses where something is being done to the volume.
pub(super) fn still(reader: &Reader<'_>, volume: &Volume) -> Result<(), AcceptError> {
    if reader.entry(&Transfer::key_of(&volume.id)).is_some() {
        let text = format!("the volume {} is offered to another project: delete the transfer first", volume.id);
        return Err(AcceptError::Conflict(text));
    }
    match coordinator::record::running(reader, &volume.id.to_string()) {
        Some(_) => Err(busy(volume)),
        None => Ok(()),
    }
}

/// Refuses what was to be a copy and has no data.
pub(super) fn whole(volume: &Volume) -> Result<(), AcceptError> {
    if !volume.is_void {
        return Ok(());
    }
    let why = volume.fault.as_deref().unwrap_or("its data could not be copied");
    Err(AcceptError::Invalid(format!("The volume {} has no data: {why}. Delete it.", volume.id)))
}

fn busy(volume: &Volume) -> AcceptError {
    AcceptError::Conflict(format!(
        "Something else is being done to the volume {}; try again when it is over",
        volume.id
    ))
}

/// Refuses where a server has the volume, or something is being done to it.
pub(super) fn idle(reader: &Reader<'_>, volume: &Volume) -> Result<(), AcceptError> {
    still(reader, volume)?;
    match reader.get::<Attachment>(&volume.id)? {
        Some(_) => Err(AcceptError::Invalid(format!(
            "Invalid volume: Volume {} status must be available. Currently in-use",
            volume.id
        ))),
        None => Ok(()),
    }
}

/// Refuses where the server is being changed, or nothing can be plugged in as it is.
pub(super) fn settled(action: &'static str, server: &Server) -> Result<(), AcceptError> {
    in_state(action, server, &[VmState::Active, VmState::Stopped, VmState::Paused])
}

/// The same for volumes, which a server can also get and lose while it is shelved.
fn takes_volumes(action: &'static str, server: &Server) -> Result<(), AcceptError> {
    in_state(action, server, &[VmState::Active, VmState::Stopped, VmState::Paused, VmState::Shelved])
}

/// What the API shows as the device: what was asked for, or the first that is free.
pub(super) fn device(
    server: &Server,
    asked: Option<&str>,
    is_root: bool,
    others: &[Attachment],
) -> Result<String, AcceptError> {
    if is_root {
        return Ok(ROOT.to_owned());
    }
    let is_free = |device: &str| device != ROOT && others.iter().all(|other| other.device != device);
    if let Some(asked) = asked.filter(|asked| !asked.is_empty()) {
        let path = if asked.starts_with("/dev/") { asked.to_owned() } else { format!("/dev/{asked}") };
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

//! Restores the attachment of a volume or a port, with its device name or its position among the NICs.
//!
//! A server without a node gets it in the commit that consumes its entry. Any other needs an ordinary attach operation, and the
//! entry stays in the bin until that has succeeded.

use auth::{Caller, ProjectId};
use coordinator::record::busy_key;
use dispatch::OperationRequest;
use networks::{Holder, Picks, Plan, Port, PortId, PortRequest, Requester, ServerNeeds};
use placement::Node;
use proto::compute::state::v1::PortOperation;
use proto::volume::state::v1::VolumeOperation;
use recycle_bin::{BinEntry, EntryId, StateError};
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::operation::VOLUME_ATTACH;
use volumes::{Attachment, AttachmentId, Phase, VolumeId, VolumeRecord};

use crate::accept::Servers;
use crate::accept::access::{changeable, require_allowed, require_committed};
use crate::accept::error::AcceptError;
use crate::boot::nics::NICS_MAX;
use crate::operation::PORT_ATTACH;
use crate::port::accept::backfill_ports;
use crate::recycle::saved::{Device, SavedAttachment, SavedNic};
use crate::server::{Nic, Server, Task, VmState};
use crate::transition::ActionKind;
use crate::volume::accept::visible_attachments;
use crate::volume::bus::{BusRequest, VolumeSlots, needs_stopped_guest};
use store::fields::bytes;

/// The state of an attachment that is being restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The server lacks the device.
    Detached,
    /// An operation attaches or detaches it.
    Changing,
    /// The server has it.
    Attached,
}

/// The restore of one attachment. Each of its requests may be repeated.
#[derive(Clone, Debug)]
pub struct AttachmentRestore {
    /// The attachment's entry.
    pub entry: EntryId,
    /// The entry's project.
    pub project: ProjectId,
    /// Its contents.
    pub saved: SavedAttachment,
    /// The requester.
    pub caller: Caller,
}

impl AttachmentRestore {
    /// Reads the attachment's state.
    pub fn find_progress(&self, reader: &Reader<'_>) -> Result<Progress, AcceptError> {
        let guest = self.saved.server.guest();
        let is_complete = match &self.saved.device {
            Device::Volume(saved) => {
                let found = reader.get::<Attachment>(&saved.volume)?.filter(|(it, _)| it.server == guest);
                found.map(|(attachment, _)| attachment.phase == Phase::Attached)
            }
            Device::Nic(nic) => {
                let found = reader.get::<Port>(&nic.port)?.filter(|(port, _)| port.server() == Some(guest));
                found.map(|_| !is_busy(reader, nic.port))
            }
        };
        Ok(match is_complete {
            None => Progress::Detached,
            Some(false) => Progress::Changing,
            Some(true) => Progress::Attached,
        })
    }

    /// Rejects a detached device that cannot return. It may still be deleted, and so may its server.
    pub fn check(&self, reader: &Reader<'_>) -> Result<(), AcceptError> {
        match &self.saved.device {
            Device::Volume(saved) => check_volume(reader, &self.project, saved.volume)?,
            Device::Nic(nic) => check_port(reader, &self.caller, nic.port)?,
        }
        if reader.entry(&Server::key_of(&self.saved.server)).is_none() {
            return Ok(());
        }
        let (server, _) = changeable(reader, &self.caller, &self.saved.server.to_string())?;
        if server.state.kind() == VmState::Shelved && matches!(server.task, None | Some(Task::Restoring)) {
            require_committed(&server, self.kind())?;
        } else {
            require_allowed(&server, self.kind())?;
        }
        match &self.saved.device {
            Device::Volume(saved) => check_slot(reader, &server, saved),
            Device::Nic(_) if server.nics.len() >= NICS_MAX => {
                Err(AcceptError::Conflict(format!("its server has {NICS_MAX} NICs. Detach one")))
            }
            Device::Nic(_) => Ok(()),
        }
    }

    /// Consumes the entry if the server has the device, or can get it without a node.
    pub async fn join(&self, servers: &Servers, cx: &Cx) -> Result<Progress, AcceptError> {
        servers.decide(cx, |reader, txn| self.advance(cx, reader, None, txn)).await
    }

    /// The same, or else begins the attach operation.
    pub async fn hot_plug(&self, servers: &Servers, cx: &Cx) -> Result<Progress, AcceptError> {
        servers.decide(cx, |reader, txn| self.advance(cx, reader, Some(&servers.owners), txn)).await
    }

    fn kind(&self) -> ActionKind {
        match self.saved.device {
            Device::Volume(_) => ActionKind::AttachVolume,
            Device::Nic(_) => ActionKind::AttachInterface,
        }
    }

    /// Begins an operation only if it has `owners` for that.
    fn advance(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        owners: Option<&dispatch::Owners>,
        txn: &mut Txn,
    ) -> Result<Progress, AcceptError> {
        let found = reader.get::<BinEntry>(&self.entry)?.filter(|(entry, _)| entry.is_retained());
        let progress = self.find_progress(reader)?;
        if progress != Progress::Detached {
            if let Some((entry, revision)) = found.filter(|_| progress == Progress::Attached) {
                recycle_bin::consume(txn, &entry, revision)?;
            }
            return Ok(progress);
        }
        let missing =
            || AcceptError::Conflict(format!("its server {} is deleted. Restore that first", self.saved.server));
        let (mut server, revision) = reader.get::<Server>(&self.saved.server)?.ok_or_else(missing)?;
        let (entry, entry_revision) = found.ok_or_else(|| StateError::Releasing(self.entry.clone()))?;
        self.check(reader)?;
        let is_placed = server.node.is_some();
        if owners.is_none() && (is_placed || is_busy(reader, server.id)) {
            return Ok(Progress::Detached);
        }
        if is_busy(reader, server.id) || is_busy(reader, self.saved.subject()) {
            return Err(AcceptError::Busy("an operation is in progress on its server or its device".to_owned()));
        }
        let id = bytes(server.id.as_uuid());
        let request = match &self.saved.device {
            Device::Volume(saved) => {
                add_attachment(cx, reader, &server, saved, txn)?;
                let input = VolumeOperation { server: id, ..VolumeOperation::default() };
                OperationRequest::new(VOLUME_ATTACH, saved.volume, &input)
            }
            Device::Nic(nic) => {
                insert_nic(cx, reader, &self.caller, &mut server, nic, txn)?;
                // A failure deletes a port that was created for the server, which then returns to the bin.
                let input =
                    PortOperation { server: id, deletes_port: false, retention_seconds: entry.retention.as_secs() };
                OperationRequest::new(PORT_ATTACH, nic.port, &input)
            }
        };
        // Written, so that a concurrent request for the server sees the device.
        txn.replace(server.key(), revision, server.encode());
        let Some(owners) = owners.filter(|_| is_placed) else {
            recycle_bin::consume(txn, &entry, entry_revision)?;
            return Ok(Progress::Attached);
        };
        txn.unchanged(entry.key(), entry_revision);
        let own = note_action(cx, &self.caller, &server, self.kind().name(), txn);
        request.covering(server.id.as_uuid()).assign(&own, reader, owners)?.begin(&own, txn);
        Ok(Progress::Changing)
    }
}

fn is_busy(reader: &Reader<'_>, subject: impl ToString) -> bool {
    reader.entry(&busy_key(&subject.to_string())).is_some()
}

/// Adds an action of `caller`, and returns its context. It needs a request id of its own: an undo has several on one server.
pub(super) fn note_action(cx: &Cx, caller: &Caller, server: &Server, action: &str, txn: &mut Txn) -> Cx {
    let own = crate::action::derive_request(cx);
    crate::accept::note_action(&own, caller, server, action, txn);
    own
}

/// Rejects an existing volume that a server of `project` cannot get.
pub(super) fn check_volume(reader: &Reader<'_>, project: &ProjectId, id: VolumeId) -> Result<(), AcceptError> {
    let Some((volume, _)) = reader.get::<VolumeRecord>(&id)? else { return Ok(()) };
    let text = if volume.project != *project {
        format!("its volume {id} belongs to another project. Transfer it back")
    } else if let Some(cause) = volumes::content::loss(reader, &volume) {
        format!("its volume {id} is lost: {cause}. Restore a backup of it")
    } else if reader.entry(&volumes::Transfer::key_of(&id)).is_some() {
        format!("its volume {id} is awaiting a transfer. Delete the transfer")
    } else if let Some((other, _)) = reader.get::<Attachment>(&id)? {
        format!("its volume {id} is attached to the server {}. Detach it", other.server)
    } else {
        return Ok(());
    };
    Err(AcceptError::Conflict(text))
}

/// Rejects an existing port that `caller` cannot attach.
pub(super) fn check_port(reader: &Reader<'_>, caller: &Caller, id: PortId) -> Result<(), AcceptError> {
    let Some((port, _)) = reader.get::<Port>(&id)? else { return Ok(()) };
    let text = if !caller.may_change(&port.standard.project) {
        format!("its port {id} belongs to another project. Ask an administrator to restore it")
    } else if !port.device_id().is_empty() {
        format!("its port {id} is attached to the device {:?}. Detach it", port.device_id())
    } else {
        return Ok(());
    };
    Err(AcceptError::Conflict(text))
}

fn check_slot(reader: &Reader<'_>, server: &Server, saved: &Attachment) -> Result<(), AcceptError> {
    let others = visible_attachments(reader, server)?;
    let mut names =
        others.iter().map(|it| it.device.clone()).chain(crate::local_disks::describe(server).map(|it| it.device));
    if names.any(|name| name == saved.device) {
        return Err(AcceptError::Conflict(format!(
            "its server has another disk as {}. Detach that, or use `openstack server add volume`",
            saved.device
        )));
    }
    if needs_stopped_guest(reader, saved) && matches!(server.state.kind(), VmState::Active | VmState::Paused) {
        return Err(AcceptError::Conflict("its volume cannot be hot-plugged. Stop the server first".to_owned()));
    }
    if !saved.is_cdrom {
        VolumeSlots::of(reader, server, &others)
            .choose_bus(BusRequest { requested: Some(saved.bus), ..BusRequest::default() })?;
    }
    Ok(())
}

/// Creates the record of `saved` again. Its revision is its attachment epoch, which therefore exceeds all earlier ones.
pub(super) fn add_attachment(
    cx: &Cx,
    reader: &Reader<'_>,
    server: &Server,
    saved: &Attachment,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    let missing = || AcceptError::Conflict(format!("its volume {} is deleted. Restore that first", saved.volume));
    let (volume, revision) = reader.get::<VolumeRecord>(&saved.volume)?.ok_or_else(missing)?;
    volumes::check::require_available(reader, &volume)?;
    volumes::check::require_data(&volume)?;
    let attachment = Attachment {
        // The notice of its end may still wait for a node under that id, and would block the next one.
        id: if is_busy(reader, saved.id) { AttachmentId::random(cx.world()) } else { saved.id },
        phase: if server.node.is_some() { Phase::Attaching } else { Phase::Attached },
        ..saved.clone()
    };
    if server.node.is_none() {
        txn.absent(busy_key(&volume.id.to_string()));
    }
    txn.unchanged(volume.key(), revision).create(attachment.key(), attachment.encode());
    Ok(())
}

/// Adds a NIC at its previous position, or as the last one if another NIC has that.
fn insert_nic(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &mut Server,
    saved: &SavedNic,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    backfill_ports(reader, server)?;
    let taken: Vec<u32> = networks::ports_of(reader, server.id.guest())?.iter().map(|(port, _)| port.nic()).collect();
    let index = taken.last().filter(|_| taken.contains(&saved.index)).map_or(saved.index, |last| last + 1);
    add_nic(cx, reader, caller, server, &SavedNic { index, ..saved.clone() }, txn)?;
    let position = taken.partition_point(|other| *other < index);
    server.nics[position..].rotate_right(1);
    server.ports[position..].rotate_right(1);
    Ok(())
}

/// Attaches the port of `saved`, which has been charged already, and appends its NIC to `server`.
pub(super) fn add_nic(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &mut Server,
    saved: &SavedNic,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    let requester = Requester { project: server.project.clone(), admin: caller.is_admin() };
    networks::check_requests(reader, &requester, &[PortRequest::Port(saved.port)], &[])?;
    let node = server.node.as_ref().map(|node| reader.get::<Node>(node)).transpose()?.flatten();
    let needs = ServerNeeds {
        host_name: &crate::boot::accept::derive_dns_name(server),
        node: server.node.as_deref(),
        zone: node.as_ref().map_or("", |(node, _)| &node.zone),
        ..ServerNeeds::minimal(server.id.guest(), &[])
    };
    let is_own = matches!(saved.nic.port, PortRequest::Network { .. });
    // No address is picked.
    let mut plan = Plan::new(reader, cx.world(), &Picks::default(), &requester);
    let port = networks::import::attach_port(&mut plan, &needs, saved.port, saved.index, is_own)?;
    txn.merge(plan.finish().0);
    if server.node.is_some() {
        crate::pci::refuse_hotplug(&port).map_err(AcceptError::Invalid)?;
        crate::trunks::require_attachable(reader, &port)?;
        crate::uplinks::require_on_hosts(reader, &port, server.node.as_slice())?;
    }
    let is_own = matches!(port.holder, Holder::Server { created_for_server: true, .. });
    let request = if is_own { saved.nic.port } else { PortRequest::Port(port.id) };
    server.nics.push(Nic { port: request, tag: saved.nic.tag.clone() });
    server.ports.push(port.id);
    Ok(())
}

//! Power actions and snapshots of an existing server.

use auth::Caller;
use bytes::Bytes;
use coordinator::Operation;
use proto::compute::state::v1::ServerOperation;
use proto::release::Format;
use store::{Reader, Record, Revision};
use telemetry::Cx;
use volumes::Attachment;
use volumes::attachment::BY_SERVER;
use volumes::operation::VOLUME_REVERT;

use crate::accept::access::{changeable, explain, require_allowed, require_attachments_idle};
use crate::accept::error::AcceptError;
use crate::accept::lost;
use crate::accept::{Servers, note_action, note_done};
use crate::operation::{POWER, RESTORE, SNAPSHOT};
use crate::server::{Server, Task, VmState};
use crate::transition::{ActionKind, Refusal};
use store::fields::bytes;

/// An action on an existing server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerAction {
    /// Start it.
    Start,
    /// Stop it, trying a graceful shutdown first.
    Stop,
    /// Reboot it.
    Reboot {
        /// Skip the graceful shutdown.
        hard: bool,
    },
    /// Pause its vCPUs.
    Pause,
    /// Resume its vCPUs.
    Unpause,
    /// Eject the ISO image from which it was created.
    EjectImage,
    /// Upload its disk as this image.
    Snapshot {
        /// The image that awaits the upload.
        image: images::ImageId,
    },
}

impl ServerAction {
    /// Nova's name of the action.
    pub fn name(&self) -> &'static str {
        self.kind().name()
    }

    pub(crate) fn task(&self) -> Task {
        match self {
            ServerAction::Start => Task::PoweringOn,
            ServerAction::Stop => Task::PoweringOff,
            ServerAction::Reboot { hard: false } => Task::Rebooting,
            ServerAction::Reboot { hard: true } => Task::RebootingHard,
            ServerAction::Pause => Task::Pausing,
            ServerAction::Unpause => Task::Unpausing,
            ServerAction::EjectImage => Task::EjectingImage,
            ServerAction::Snapshot { .. } => Task::Snapshotting,
        }
    }

    fn kind(&self) -> ActionKind {
        match self {
            ServerAction::Start => ActionKind::Start,
            ServerAction::Stop => ActionKind::Stop,
            ServerAction::Reboot { hard: false } => ActionKind::SoftReboot,
            ServerAction::Reboot { hard: true } => ActionKind::HardReboot,
            ServerAction::Pause => ActionKind::Pause,
            ServerAction::Unpause => ActionKind::Unpause,
            ServerAction::EjectImage => ActionKind::EjectImage,
            ServerAction::Snapshot { .. } => ActionKind::CreateImage,
        }
    }
}

impl Servers {
    /// Accepts an action on a server, such as start or stop.
    pub async fn request_action(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        action: &ServerAction,
    ) -> Result<Server, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = changeable(reader, caller, id)?;
            if *action == ServerAction::Stop && server.is_down() && server.task.is_none() {
                // The tenant accepts that it is off.
                server.outage = None;
                server.updated = cx.world().wall();
                txn.replace(server.key(), revision, server.encode());
                note_done(cx, caller, &server, action.name(), txn);
                return Ok(server);
            }
            require_allowed(&server, action.kind())?;
            if server.state.kind() == VmState::Stopped {
                refuse_during_revert(reader, &server, action)?;
            }
            let interrupted = find_interrupted(reader, &server)?;
            // With a local disk, the reboot checks whether that has returned.
            if server.is_lost() && !crate::own_disks::has_root_file(reader, &server)? {
                let input =
                    ServerOperation { action: action.name().to_owned(), runs: true, ..ServerOperation::default() };
                lost::check_repair(reader, &server, &input)?;
                require_attachments_idle(reader, &server, txn)?;
                server.task = Some(Task::Rebuilding);
                txn.replace(server.key(), revision, server.encode());
                self.new_operation(cx, reader, &server, RESTORE, &input)?.begin(cx, txn);
                note_action(cx, caller, &server, action.name(), txn);
                return Ok(server);
            }
            if let Some(outage) = server
                .outage
                .as_deref_mut()
                .filter(|_| !matches!(action.task(), Task::Snapshotting | Task::EjectingImage))
            {
                // The tenant's request replaces the automatic start, and its success ends the outage.
                outage.attempts = 0;
                outage.hold = None;
            }
            if *action == ServerAction::Stop {
                server.outage = None;
            }
            (server.task, server.updated) = (Some(action.task()), cx.world().wall());
            txn.replace(server.key(), revision, server.encode());
            let (kind, image) = match action {
                ServerAction::Snapshot { image } => {
                    refuse_unfrozen_upload(&server)?;
                    (SNAPSHOT, bytes(image.as_uuid()))
                }
                ServerAction::Start
                | ServerAction::Stop
                | ServerAction::Reboot { .. }
                | ServerAction::Pause
                | ServerAction::Unpause => (POWER, Bytes::new()),
                ServerAction::EjectImage => {
                    crate::volume::cdrom::require_ejectable_image(reader, &server)?;
                    (POWER, Bytes::new())
                }
            };
            let hard = matches!(action, ServerAction::Reboot { hard: true });
            let input = ServerOperation { action: action.name().to_owned(), hard, image, ..ServerOperation::default() };
            let operation = self.new_operation(cx, reader, &server, kind, &input)?;
            match &interrupted {
                Some(soft_reboot) => operation.supersede(cx, soft_reboot, "a hard reboot has replaced it", txn),
                None => operation.begin(cx, txn),
            }
            note_action(cx, caller, &server, action.name(), txn);
            Ok(server)
        })
        .await
    }
}

/// Rejects an action on a stopped server while one of its volumes is being reverted. That request has written the server.
fn refuse_during_revert(reader: &Reader<'_>, server: &Server, action: &ServerAction) -> Result<(), AcceptError> {
    for found in reader.by::<Attachment>(BY_SERVER, &server.id.to_string()) {
        let volume = found?.0.volume;
        let running = coordinator::record::running(reader, &volume.to_string());
        if running.is_some_and(|(operation, _)| operation.kind == VOLUME_REVERT) {
            return Err(AcceptError::Conflict(format!(
                "Cannot '{}' instance {} while its volume {volume} is being reverted. Try again when that has finished.",
                action.name(),
                server.id
            )));
        }
    }
    Ok(())
}

/// The soft reboot that a hard one ends. No other task allows a power action.
fn find_interrupted(reader: &Reader<'_>, server: &Server) -> Result<Option<(Operation, Revision)>, AcceptError> {
    let Some(task) = server.task else { return Ok(None) };
    // The previous release takes any queued operation for a deletion.
    if !store_format::mark::has_format(reader, Format::V5) {
        return Err(explain(server, ActionKind::HardReboot.name(), Refusal::Task(task)));
    }
    Ok(coordinator::record::running(reader, &server.id.to_string()))
}

/// The upload of a root disk in a pool does not freeze the guest.
fn refuse_unfrozen_upload(server: &Server) -> Result<(), AcceptError> {
    let is_required = server.content.hardware.contains_key(node_spec::hardware::REQUIRE_QUIESCE);
    if !is_required || server.has_local_root() || server.state.kind() != VmState::Active {
        return Ok(());
    }
    Err(AcceptError::Invalid(format!(
        "The image of server {} has os_require_quiesce, and a root disk in a pool cannot be frozen for an upload. Create \
         a server backup, or stop the server first.",
        server.id
    )))
}

//! Moves the root disk and the volumes of a server between its node's disk and pools, also while it runs.
//!
//! Each request begins at most one operation: the adoption of a root disk that is still a file, or the move of one volume. Its
//! caller repeats it until no disk is left, so nothing records the whole move. Ephemeral and swap disks stay on the node.

use async_trait::async_trait;
use coordinator::record::running;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, UndoableStep, Workflow};
use dispatch::{OperationRequest, Owners, VERSION};
use images::DiskFormat;
use node_spec::OwnDisk;
use proto::compute::state::v1::{ServerOperation, ServerOperationState};
use store::{DecodeError, Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::operation::VOLUME_RETYPE;
use volumes::relocation::Relocation;
use volumes::{Attachment, Phase, VolumeRecord};
use world::World;

use super::adoption::{self, Round};
use crate::accept::error::AcceptError;
use crate::action::{Action, note_own_action};
use crate::backup_manifest::BackupVolume;
use crate::lookup::ServerRecords;
use crate::operation::ADOPT_DISKS;
use crate::own_disks;
use crate::server::{Server, Task, VmState};
use crate::step::{self, Context};

/// The name of an adoption in the server's actions.
const ACTION: &str = "move_disks";

/// What becomes of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveState {
    /// It can move.
    Planned,
    /// An operation moves it.
    Moving,
    /// It cannot move, for this reason.
    Stays(String),
}

/// A disk that is not in the destination.
pub struct DiskMove {
    /// Its volume, which a file gets by its adoption.
    pub volume: VolumeRecord,
    /// The attachment of that volume.
    pub attachment: Attachment,
    /// What becomes of it.
    pub state: MoveState,
    /// The revision of the volume's record; `None`: the disk is a file.
    revision: Option<Revision>,
}

/// The move of the disks of one server.
pub struct ServerMove<'a> {
    /// The server.
    pub server: &'a Server,
    /// The new pool; `None`: the disk of its node.
    pub pool: Option<&'a str>,
    /// A disk whose move has failed since this revision stays.
    pub since: u64,
}

impl ServerMove<'_> {
    /// Its disks that are not in the destination, the root disk first.
    pub fn plan(&self, world: &World, reader: &Reader<'_>) -> Result<Vec<DiskMove>, AcceptError> {
        let server = self.server;
        let mut disks = Vec::new();
        if self.pool.is_some() && own_disks::has_root_file(reader, server)? {
            // Its move is checked as if it had been adopted.
            let attachment = Attachment { phase: Phase::Attached, ..adoption::plan(world, server, OwnDisk::Root) };
            let volume = adoption::describe_volume(reader, server, &attachment);
            disks.push(DiskMove { volume, attachment, state: MoveState::Planned, revision: None });
        }
        for attachment in crate::attached_to(reader, server)? {
            let found = reader.get::<VolumeRecord>(&attachment.volume)?;
            if let Some((volume, revision)) = found.filter(|(it, _)| it.pool.as_deref() != self.pool)
                && (attachment.is_root || attachment.own_disk.is_none())
            {
                disks.push(DiskMove { volume, attachment, state: MoveState::Planned, revision: Some(revision) });
            }
        }
        for disk in &mut disks {
            disk.state = self.decide(reader, disk)?;
        }
        Ok(disks)
    }

    fn decide(&self, reader: &Reader<'_>, disk: &DiskMove) -> Result<MoveState, DecodeError> {
        let server = self.server;
        let is_running = |subject: String, kind| running(reader, &subject).is_some_and(|(it, _)| it.kind == kind);
        if is_running(disk.volume.id.to_string(), VOLUME_RETYPE) || is_running(server.id.to_string(), ADOPT_DISKS) {
            return Ok(MoveState::Moving);
        }
        let failure = match disk.revision {
            Some(_) => disk.volume.failed_migration.clone().filter(|it| it.revision >= self.since).map(|it| it.reason),
            None => self.find_failed_adoption(reader),
        };
        if let Some(why) = failure {
            return Ok(MoveState::Stays(why));
        }
        if disk.attachment.is_root && server.content.format == DiskFormat::Iso && self.pool.is_some() {
            let why = "its server has an ISO image as a CD: rebuild it from an image of its disk";
            return Ok(MoveState::Stays(why.to_owned()));
        }
        // The server's claim on its node covers only the size of its flavor.
        let flavor_gib = own_disks::find_flavor_gib(server, &disk.attachment).filter(|gib| *gib > 0);
        if disk.volume.is_server_disk() && self.pool.is_none() && flavor_gib.is_some_and(|gib| gib < disk.volume.gib) {
            return Ok(MoveState::Stays("it is larger than its flavor's disk: resize its server first".to_owned()));
        }
        // The revert of a resize treats a disk in a pool differently.
        if disk.volume.is_server_disk() && server.state.kind() == VmState::Resized {
            return Ok(MoveState::Stays("its server is being resized: confirm or revert that first".to_owned()));
        }
        Ok(match self.describe(disk).check(reader, &ServerRecords) {
            Ok(_) => MoveState::Planned,
            Err(error) => MoveState::Stays(error.to_string()),
        })
    }

    fn find_failed_adoption(&self, reader: &Reader<'_>) -> Option<String> {
        let recent = reader.range(Action::of(self.server.id)).filter(|(_, it)| it.modified.as_u64() >= self.since);
        let mut actions = recent.filter_map(|(_, entry)| Some(Action::decode_entry(entry).ok()?.0));
        actions.find_map(|it| it.message.filter(|_| it.action == ACTION)).map(|failure| failure.to_string())
    }

    fn describe<'d>(&'d self, disk: &'d DiskMove) -> Relocation<'d> {
        let revision = disk.revision.unwrap_or_default();
        Relocation { volume: &disk.volume, revision, attachment: &disk.attachment, pool: self.pool }
    }

    /// Adds to `txn` the next operation of a planned disk.
    pub fn begin(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        owners: &Owners,
        disk: &DiskMove,
        txn: &mut Txn,
    ) -> Result<(), AcceptError> {
        if disk.revision.is_some() {
            let request = self.describe(disk).prepare(reader, &ServerRecords, txn)?;
            request.assign(cx, reader, owners)?.begin(cx, txn);
            return Ok(());
        }
        let Some((server, revision)) = reader.get::<Server>(&self.server.id)? else { return Ok(()) };
        crate::accept::access::require_attachments_idle(reader, &server, txn)?;
        let attachment = Attachment { phase: Phase::Attaching, ..disk.attachment.clone() };
        let volume = BackupVolume { attachment, backup: disk.volume.id, volume_type: None };
        let input = ServerOperation { action: ACTION.to_owned(), volumes: vec![volume.to_stored()], ..<_>::default() };
        let own = note_own_action(cx, &server, ACTION, txn);
        let request = OperationRequest::new(ADOPT_DISKS, server.id, &input).covering(disk.volume.id.as_uuid());
        OperationRequest { budget: dispatch::FOREVER, ..request }.assign(&own, reader, owners)?.begin(&own, txn);
        txn.replace(server.key(), revision, Server { task: Some(Task::Snapshotting), ..server }.encode());
        Ok(())
    }
}

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(ADOPT_DISKS, VERSION).undoable(AdoptDisks(context.clone())).step(End).build(ClearTask)
}

struct AdoptDisks(Context);

#[async_trait]
impl UndoableStep<ServerOperationState> for AdoptDisks {
    const NAME: &'static str = "make disks volumes";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if let Some(reason) = step::last_error(state) {
            return Err(StepError::refused(reason));
        }
        let planned: Vec<Attachment> = step::backup_volumes(cx)?.into_iter().map(|it| it.attachment).collect();
        Ok(match Box::pin(adoption::advance(&self.0, cx, &planned)).await? {
            Round::Complete => Advance::nothing(),
            Round::Advanced(txn) => Advance::Again(txn),
            Round::Refused(txn, reason) => {
                (state.last_error, state.last_cause) = reason.into_fields();
                Advance::Again(txn)
            }
        })
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        Box::pin(adoption::settle(&self.0, cx)).await
    }
}

/// A last step without effect, whose commit journals the call before it.
struct End;

#[async_trait]
impl Step<ServerOperationState> for End {
    const NAME: &'static str = "end";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, _cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct ClearTask;

#[async_trait]
impl Conclusion<ServerOperationState> for ClearTask {
    async fn ended(
        &self,
        cx: &StepCx,
        _state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let mut txn = step::finish_action(cx, outcome, times).await?;
        if let Some((server, revision)) = step::server(cx).await? {
            let task = server.task.filter(|task| *task == Task::Deleting);
            txn.replace(server.key(), revision, Server { task, ..server }.encode());
        }
        Ok(txn)
    }
}

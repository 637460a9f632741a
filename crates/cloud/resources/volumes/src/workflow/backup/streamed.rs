//! Creates a streamed backup. Its record, and an image that awaits the packs, have existed since the request was accepted.
//!
//! `Capture` (call): the node fixes the point in time, unless another operation does. `Stream` (call): a node reads the
//! capture and completes the image; after an interruption it resumes. `RecordBackup` (store) is the point of no return.
//! `RetainCapture` (call): the node deletes the older captures. On failure it deletes the new one instead.

use std::time::Duration;

use async_trait::async_trait;
use coordinator::{Advance, Effect, Operation, OperationId, Step, StepCx, StepError, UndoableStep, Workflow};
use dispatch::CommandOutcome;
use images::{Image, packs};
use node_spec::{BackupJob, CaptureId, Failure, FailureCode, ImageId, VolumeId, VolumeLocation, failure};
use proto::agent::v1::{self as wire, perform_request::Action};
use store::{DecodeError, Reader, Record, Txn};

use super::{RecordBackup, SOURCE_GONE, on_failure};
use crate::backup_history::{self, image_of};
use crate::operation::{BACKUP_STREAMED, VOLUME_BACKUP};
use crate::resource::Resource;
use crate::volume::VolumeRecord;
use crate::workflow::Context;
use crate::workflow::step::{self, End};
use crate::{quiesce, reach};
use store::fields::{bytes, optional_uuid};

/// The store shows that a backup is complete, but only its node knows that it has failed. The pause between two questions
/// to the node doubles up to the second value. The backup holds no command slot meanwhile.
const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(60);

const NOT_CAPTURED: &str = "the disks of the server could not be captured";

pub(in crate::workflow) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_BACKUP, BACKUP_STREAMED)
        .undoable(Capture(context.clone()))
        .step(Stream(context.clone()))
        .step(RecordBackup)
        .no_return()
        .step(RetainCapture(context.clone()))
        .step(End)
        .build(on_failure())
}

/// Commands the node with the data of `source` to take a capture of it.
pub async fn capture(context: &Context, cx: &StepCx, source: &VolumeRecord, id: CaptureId) -> Result<(), StepError> {
    let Some(node) = &source.node else { return Err(StepError::refused("the volume has no data")) };
    let (volume, pool) = (bytes(source.id.as_uuid()), source.pool.clone().unwrap_or_default());
    let command = Action::CaptureVolume(wire::CaptureVolume { volume, pool, capture: bytes(id.as_uuid()) });
    let subject = step::read_subject(context, cx, source).await?;
    dispatch::send(&context.sessions, cx, node, subject, command).await?.done_or_fail(cx).map(drop)
}

/// Adds to `txn` that `backup` is read from the capture `id`. Does nothing if the backup is gone.
pub fn set_capture(reader: &Reader<'_>, backup: VolumeId, id: CaptureId, txn: &mut Txn) -> Result<(), DecodeError> {
    if let Some((mut record, revision)) = reader.get::<VolumeRecord>(&backup)? {
        if let Resource::Backup(backup) = &mut record.resource {
            backup.capture = Some(id);
        }
        txn.replace(record.key(), revision, record.encode());
    }
    Ok(())
}

fn capture_of(backup: &VolumeRecord) -> Option<CaptureId> {
    backup.as_backup()?.capture
}

/// The node that handles the captures of `source`. Any connected node can for a pool, and `preferred` does if it is one.
fn node_for(context: &Context, reader: &Reader<'_>, source: &VolumeRecord, preferred: &str) -> Option<String> {
    let own = source.node.clone()?;
    let Some(pool) = &source.pool else { return Some(own) };
    let (connected, mut capable) = (context.sessions.all(), reach::nodes(reader, pool).unwrap_or_default());
    capable.sort_by_key(|node| (node != preferred, *node != own));
    Some(capable.into_iter().find(|node| connected.contains(node)).unwrap_or(own))
}

/// Deletes the captures of the backup's source, except `retained`. An unreachable node is skipped, because a complete
/// backup must be usable without it: its next backup deletes them.
async fn retain(context: &Context, cx: &StepCx, retained: Option<CaptureId>) -> Result<Advance, StepError> {
    let (backup, from) = (step::subject(cx)?, step::source(cx)?);
    let found = cx.view.read(|reader| {
        let source = reader.get::<VolumeRecord>(&from)?.map(|(source, _)| source);
        Ok::<_, DecodeError>(source.and_then(|source| Some((node_for(context, reader, &source, "")?, source))))
    });
    let Some((node, source)) = found.await?? else { return Ok(Advance::nothing()) };
    // A snapshot never changes.
    let retained = retained.filter(|_| source.as_volume().is_some());
    let command = Action::RetainCapture(wire::RetainCapture {
        volume: bytes(source.id.as_uuid()),
        pool: source.pool.unwrap_or_default(),
        capture: retained.map(|id| bytes(id.as_uuid())).unwrap_or_default(),
    });
    match dispatch::send(&context.sessions, cx, &node, backup, command).await? {
        CommandOutcome::Done(_) => {}
        CommandOutcome::Refused(reason) | CommandOutcome::Unreachable(reason) => {
            tracing::warn!(volume = %from, %reason, "old captures of a volume stay until its next backup");
        }
    }
    Ok(Advance::nothing())
}

struct Capture(Context);

#[async_trait]
impl UndoableStep<()> for Capture {
    const NAME: &'static str = "capture the volume";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (backup, from) = (step::subject(cx)?, step::source(cx)?);
        if let Some(owner) = optional_uuid(&step::input(cx)?.captured_by).map_err(StepError::fatal)? {
            return await_capture(cx, backup, OperationId::from_uuid(owner)).await;
        }
        let found = cx.view.read(|reader| reader.get::<VolumeRecord>(&from)).await??;
        let (source, revision) =
            found.ok_or_else(|| StepError::refused(Failure::new(FailureCode::BackupSourceNotFound, SOURCE_GONE)))?;
        if let Some(reassigned) = step::reassign_node(&self.0, cx, (&source, revision), false).await? {
            return Ok(reassigned);
        }
        let id = CaptureId::from_uuid(*backup.as_uuid());
        quiesce::around(&self.0, cx, &source, Box::pin(capture(&self.0, cx, &source, id))).await?;
        let recorded = cx.view.read(|reader| {
            let mut txn = Txn::new();
            set_capture(reader, backup, id, &mut txn).map(|()| txn)
        });
        Ok(Advance::Done(recorded.await??))
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let Some(volume) = step::volume(cx).await?.and_then(|(backup, _)| backup.backup_of()) else {
            return Ok(Advance::nothing());
        };
        let latest = cx.view.read(|reader| backup_history::latest(reader, volume)).await??;
        retain(&self.0, cx, latest.and_then(|latest| capture_of(&latest.record))).await
    }
}

/// Waits until the operation `owner` has set the capture of `backup`, or has ended without that.
async fn await_capture(cx: &StepCx, backup: VolumeId, owner: OperationId) -> Result<Advance, StepError> {
    loop {
        let found = cx.view.read(|reader| {
            let is_captured = reader.get::<VolumeRecord>(&backup)?.is_some_and(|(it, _)| capture_of(&it).is_some());
            Ok::<_, DecodeError>((is_captured, reader.get::<Operation>(&owner)?.is_some(), reader.revision()))
        });
        match found.await?? {
            (true, ..) => return Ok(Advance::nothing()),
            (false, false, _) => {
                return Err(StepError::fatal(Failure::new(FailureCode::DisksNotCaptured, NOT_CAPTURED)));
            }
            (false, true, seen) => {
                cx.end_turn();
                cx.view.advanced(seen).await;
            }
        }
    }
}

struct Stream(Context);

/// The next action of [`Stream`].
enum Next {
    Advance(Advance),
    Send(String, BackupJob),
}

impl Stream {
    fn next(&self, reader: &Reader<'_>, backup: VolumeId, from: VolumeId) -> Result<Next, StepError> {
        let gone = || StepError::refused(Failure::new(FailureCode::BackupSourceNotFound, SOURCE_GONE));
        let (image, revision) = reader.get::<Image>(&image_of(backup))?.ok_or_else(gone)?;
        let Some(layout) = image.layout.packs.as_ref().filter(|_| image.content().is_none()) else {
            return Ok(Next::Advance(Advance::nothing()));
        };
        let capture = reader.get::<VolumeRecord>(&backup)?.and_then(|(backup, _)| capture_of(&backup));
        let (source, _) = reader.get::<VolumeRecord>(&from)?.ok_or_else(gone)?;
        if let Some(why) = crate::content::loss(reader, &source) {
            return Err(StepError::refused(failure!(BackupSourceNotFound, "{SOURCE_GONE}: {why}")));
        }
        let (node, mut txn) = (node_for(&self.0, reader, &source, &layout.writer).ok_or_else(gone)?, Txn::new());
        if packs::assign(&image, revision, &node, &mut txn) {
            return Ok(Next::Advance(Advance::Again(txn)));
        }
        let parent = packs::parent(reader, &image)?;
        let job = BackupJob {
            image: ImageId::from_uuid(*backup.as_uuid()),
            volume: VolumeLocation { volume: source.id, pool: source.pool },
            capture: capture
                .ok_or_else(|| StepError::refused(Failure::new(FailureCode::DisksNotCaptured, NOT_CAPTURED)))?,
            disk_bytes: layout.volume_bytes,
            parent: parent.as_ref().and_then(Image::content).map(|content| content.sha256.0),
        };
        Ok(Next::Send(node, job))
    }
}

/// Nothing to undo: stored packs are deleted with the image.
#[async_trait]
impl Step<()> for Stream {
    const NAME: &'static str = "stream the data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (backup, from) = (step::subject(cx)?, step::source(cx)?);
        let mut pause = PAUSE_MIN;
        loop {
            let (node, job) = match cx.view.read(|reader| self.next(reader, backup, from)).await?? {
                Next::Advance(advance) => return Ok(advance),
                Next::Send(node, job) => (node, job),
            };
            let command = Action::BackUpVolume((&job).into());
            let answer = dispatch::send(&self.0.sessions, cx, &node, backup, command).await?.answered()?;
            if !answer.map_err(StepError::refused)?.is_running {
                return Ok(Advance::nothing());
            }
            world::inputs::wait("end of the backup", await_completion(cx, backup, pause)).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

/// Waits until the image of `backup` is complete, for at most `timeout`.
async fn await_completion(cx: &StepCx, backup: VolumeId, timeout: Duration) {
    let is_complete = |reader: &Reader<'_>| matches!(reader.get::<Image>(&image_of(backup)), Ok(Some((image, _))) if image.content().is_some());
    let _still_running = cx.cx.world().timeout(timeout, cx.view.until(&[Image::TABLE], is_complete)).await;
}

struct RetainCapture(Context);

#[async_trait]
impl Step<()> for RetainCapture {
    const NAME: &'static str = "delete older captures";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let capture = step::volume(cx).await?.and_then(|(backup, _)| capture_of(&backup));
        retain(&self.0, cx, capture).await
    }
}

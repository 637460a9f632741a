//! Migrates a detached volume or a snapshot from the disk of one node to that of another.
//!
//! `Export` (call): the source serves the data by NBD. `Copy` (call): the destination copies it, compares both, and syncs.
//! `Switch` (store): the copy is the volume; this is the point of no return. `Erase` (call): the source removes its data.
//! If the destination has been removed from the cell by then, the volume returns to the source instead.
//!
//! A cell that was restored from a backup does not know which copy is current. It erases neither, and `audit` reports the spare one.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, UndoableStep, Workflow};
use dispatch::{CommandOutcome, OperationRequest, VERSION, host_of, is_member};
use node_spec::{Exporter, VolumeExport, failure};
use placement::Node;
use planted::Bug;
use prost::Message;
use proto::agent::v1::{self as wire, perform_request::Action};
use proto::volume::state::v1::VolumeMigration;
use store::{Reader, Record, Revision, Txn};

use super::Context;
use super::relocate::{self, Route};
use super::step::{self, End, OnFailure};
use crate::allocation::KeySource;
use crate::attachment::Attachment;
use crate::node::disk;
use crate::operation::VOLUME_MIGRATE;
use crate::volume::{FailedMigration, VolumeRecord};
use crate::{claim, content};
use store::fields::bytes;

const RECORD_FAILURE: OnFailure = OnFailure(|cx, volume, reason| VolumeRecord {
    failed_migration: Some(FailedMigration { revision: cx.created.as_u64(), reason: reason.to_string() }),
    ..volume
});

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_MIGRATE, VERSION)
        .undoable(Export(context.clone()))
        .undoable(CopyData(context.clone()))
        .step(Switch)
        .no_return()
        .step(EraseSource(context.clone()))
        .step(End)
        .build(RECORD_FAILURE)
}

/// The version for a volume that is exported to its server's host.
pub(super) fn attached(context: &Context) -> Workflow {
    let route = |cx: &StepCx| {
        let VolumeMigration { source, destination, .. } = input(cx)?;
        Ok(Route { node: destination, pool: String::new(), source_pool: String::new(), exporter: source })
    };
    relocate::workflow(context, VOLUME_MIGRATE, route, RECORD_FAILURE)
}

/// Adds to `txn` the operation that migrates `volume` to `destination`.
pub fn begin(
    context: &Context,
    cx: &StepCx,
    reader: &Reader<'_>,
    ((volume, revision), destination): ((VolumeRecord, Revision), String),
    txn: &mut Txn,
) -> Result<(), StepError> {
    let key = KeySource { world: cx.cx.world(), vault: &context.vault }.generate();
    let source = volume.node.clone().unwrap_or_default();
    let input = VolumeMigration { source, destination, key, ..VolumeMigration::default() };
    txn.absent(Attachment::key_of(&volume.id));
    // Written, so that a concurrent attachment, snapshot or backup sees the migration.
    txn.replace(volume.key(), revision, VolumeRecord { failed_migration: None, ..volume.clone() }.encode());
    OperationRequest::new(VOLUME_MIGRATE, volume.id, &input).follow_up(cx, reader)?.begin(&cx.cx, txn);
    Ok(())
}

fn input(cx: &StepCx) -> Result<VolumeMigration, StepError> {
    VolumeMigration::decode(cx.input.clone()).map_err(StepError::fatal)
}

/// The input, for a step before the point of no return.
fn input_unless_restored(cx: &StepCx) -> Result<VolumeMigration, StepError> {
    let input = input(cx)?;
    if cx.restored {
        Err(StepError::fatal(failure!(CloudRestored, "the cell was restored from a backup meanwhile")))
    } else {
        Ok(input)
    }
}

struct Export(Context);

#[async_trait]
impl UndoableStep<VolumeMigration> for Export {
    const NAME: &'static str = "export the volume";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let (input, id) = (input_unless_restored(cx)?, step::subject(cx)?);
        if let Some(operation) = cx.view.read(|reader| content::readers(reader, &*self.0.servers, id).pop()).await? {
            let reason = format!("the operation {} of {} still reads the data", operation.kind, operation.subject);
            return Err(StepError::retry(reason));
        }
        let export = VolumeExport {
            attachment_epoch: cx.created.as_u64(),
            key: Some(input.key.clone()),
            node: input.destination.clone(),
        };
        state.port = attempt(&self.0, cx, &input.source, Action::Export((&export).into())).await?;
        let unreachable = || StepError::Retry {
            reason: failure!(HostUnreachable, "node {} is unreachable", input.source),
            unknown: true,
        };
        host_of(&self.0.sessions.target(&input.source).ok_or_else(unreachable)?.endpoint).clone_into(&mut state.host);
        step::journalled(cx).await
    }

    async fn undo(&self, cx: &StepCx, _state: &mut VolumeMigration) -> Result<Advance, StepError> {
        end_export(&self.0, cx, &input(cx)?.source).await
    }
}

struct CopyData(Context);

#[async_trait]
impl UndoableStep<VolumeMigration> for CopyData {
    const NAME: &'static str = "copy and compare";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let input = input_unless_restored(cx)?;
        let (volume, _) = step::required_volume(cx).await?;
        let port = u16::try_from(state.port).map_err(StepError::fatal)?;
        let exporter = Exporter { node: input.source.clone(), host: state.host.clone(), port, key: input.key.clone() };
        // Not fresh: the agent must not erase the destination by itself, which may be the only copy by then.
        let to = disk(&volume, <_>::default(), false, (false, cx.created.as_u64()));
        let to = node_spec::Volume { exporter: Some(exporter), ..to };
        let command = wire::Copy { from: bytes(volume.id.as_uuid()), volume: Some((&to).into()), from_pool: None };
        match attempt(&self.0, cx, &input.destination, Action::Copy(command)).await {
            Err(StepError::Failed { .. }) if planted::is(Bug::IgnoresFailedCopy) => Ok(Advance::nothing()),
            copied => copied.map(|_| Advance::nothing()),
        }
    }

    async fn undo(&self, cx: &StepCx, _state: &mut VolumeMigration) -> Result<Advance, StepError> {
        erase(&self.0, cx, &input(cx)?.destination).await
    }
}

struct Switch;

#[async_trait]
impl Step<VolumeMigration> for Switch {
    const NAME: &'static str = "switch hosts";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let input = input_unless_restored(cx)?;
        let (volume, revision) = step::required_volume(cx).await?;
        let switched = cx.view.read(|reader| {
            let destination = reader.get::<Node>(&input.destination)?.filter(|(node, _)| !node.is_retired());
            let removed = || StepError::refused(format!("node {} was removed", input.destination));
            let (node, node_revision) = destination.ok_or_else(removed)?;
            let mut txn = Txn::new();
            txn.unchanged(node.key(), node_revision);
            claim::relocate(reader, (volume.clone(), revision), &node, &mut txn).map_err(StepError::refused)?;
            Ok(Advance::Done(txn))
        });
        switched.await?
    }
}

struct EraseSource(Context);

#[async_trait]
impl Step<VolumeMigration> for EraseSource {
    const NAME: &'static str = "erase the source";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let VolumeMigration { source, destination, .. } = input(cx)?;
        let (volume, revision) = step::required_volume(cx).await?;
        if volume.node.as_ref() == Some(&source) {
            // It has returned. The answer also confirms that no earlier command to erase it is pending.
            return end_export(&self.0, cx, &source).await;
        }
        // The destination can be removed during the wait for the source, so it is checked afterwards.
        let is_unreachable = !cx.restored
            && is_member(cx, &source).await?
            && dispatch::agent(&self.0.sessions, cx, &source).await.is_none();
        if cx.restored || is_member(cx, &destination).await? {
            if is_unreachable {
                let reason = failure!(HostUnreachable, "the node {source} is unreachable");
                return Err(StepError::Retry { reason, unknown: true });
            }
            return erase(&self.0, cx, &source).await;
        }
        let returned = cx.view.read(|reader| {
            let node = reader.get::<Node>(&source)?.filter(|(node, _)| !node.is_retired());
            Ok::<_, StepError>(node.map(|(node, _)| return_to(reader, (&volume, revision), &node)))
        });
        Ok(returned.await??.map_or_else(Advance::nothing, Advance::Again))
    }
}

/// A transaction that makes the data on `source` the volume again. Nothing has written to it since the copy. If that node has
/// no capacity any more, the claim stays where it is, and `audit` reports it.
fn return_to(reader: &Reader<'_>, (volume, revision): (&VolumeRecord, Revision), source: &Node) -> Txn {
    let mut txn = Txn::new();
    match claim::relocate(reader, (volume.clone(), revision), source, &mut txn) {
        Ok(()) => txn,
        Err(_) => step::save(&VolumeRecord { node: Some(source.name.clone()), ..volume.clone() }, revision),
    }
}

async fn end_export(context: &Context, cx: &StepCx, source: &str) -> Result<Advance, StepError> {
    if is_member(cx, source).await? {
        let end = VolumeExport { attachment_epoch: cx.created.as_u64(), key: None, node: String::new() };
        send(context, cx, source, Action::Export((&end).into())).await?.done_or_retry()?;
    }
    Ok(Advance::nothing())
}

async fn send(context: &Context, cx: &StepCx, node: &str, action: Action) -> Result<CommandOutcome, StepError> {
    dispatch::send(&context.sessions, cx, node, step::subject(cx)?, action).await
}

/// Sends a command whose failure ends the migration. A node may have done a part of a command that it refuses.
async fn attempt(context: &Context, cx: &StepCx, node: &str, action: Action) -> Result<u32, StepError> {
    if !is_member(cx, node).await? {
        return Err(StepError::fatal(format!("node {node} was removed")));
    }
    match send(context, cx, node, action).await? {
        CommandOutcome::Refused(reason) => Err(StepError::fatal(reason.reworded(format!("{node}: {reason}")))),
        outcome @ (CommandOutcome::Done(_) | CommandOutcome::Unreachable(_)) => Ok(outcome.done_or_fail(cx)?.port),
    }
}

async fn erase(context: &Context, cx: &StepCx, node: &str) -> Result<Advance, StepError> {
    if !cx.restored && is_member(cx, node).await? {
        send(context, cx, node, Action::Erase(wire::Erase::default())).await?.done_or_retry()?;
    }
    Ok(Advance::nothing())
}

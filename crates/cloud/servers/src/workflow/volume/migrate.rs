//! Migrates a detached volume or a snapshot from the disk of one node to that of another.
//!
//! `Export` (call): the source serves the data by NBD. `Copy` (call): the destination copies it, compares both, and syncs.
//! `Switch` (store): the copy is the volume; this is the point of no return. `Erase` (call): the source removes its data.
//!
//! A cell that was restored from a backup does not know which copy is current. It erases neither, and `audit` reports the spare one.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use node_spec::{Exporter, VolumeExport};
use placement::Node;
use planted::Bug;
use prost::Message;
use proto::agent::v1::{Copy as CopyOrder, Erase, perform_request::Action};
use proto::volume::state::v1::VolumeMigration;
use store::{Reader, Record, Revision, Txn};
use volumes::{FailedMigration, Volume};

use super::allocation::KeySource;
use super::export::host_of;
use super::forget::{self, is_member};
use crate::fields::bytes;
use crate::guest::disk;
use crate::operation::{VERSION, VOLUME_MIGRATE};
use crate::workflow::Context;
use crate::workflow::common::{self, CommandOutcome};
use crate::{content, volume_claim};

pub(super) fn workflow(context: &Context) -> Workflow {
    let step = |part| Box::new(Migrate(context.clone(), part)) as Box<dyn Step<VolumeMigration>>;
    let steps =
        [MigrationStep::Export, MigrationStep::Copy, MigrationStep::Switch, MigrationStep::Erase, MigrationStep::End]
            .map(step)
            .into();
    Workflow::new(VOLUME_MIGRATE, VERSION, 3, steps, MigrationConclusion)
}

/// Adds to `txn` the operation that migrates `volume` to `destination`.
pub(in crate::workflow) fn begin(
    context: &Context,
    cx: &StepCx,
    reader: &Reader<'_>,
    ((volume, revision), destination): ((Volume, Revision), String),
    txn: &mut Txn,
) -> Result<(), StepError> {
    let key = KeySource { world: cx.cx.world(), vault: &context.vault }.generate();
    let source = volume.node.clone().unwrap_or_default();
    let input = VolumeMigration { source, destination, key, ..VolumeMigration::default() };
    txn.absent(volumes::Attachment::key_of(&volume.id));
    // Written, so that a concurrent attachment, snapshot or backup sees the migration.
    txn.replace(volume.key(), revision, Volume { failed_migration: None, ..volume.clone() }.encode());
    forget::begin_follow_up(cx, reader, (VOLUME_MIGRATE, volume.id.to_string()), &input, txn)
}

#[derive(Clone, Copy)]
enum MigrationStep {
    Export,
    Copy,
    Switch,
    Erase,
    End,
}

struct Migrate(Context, MigrationStep);

fn input(cx: &StepCx) -> Result<VolumeMigration, StepError> {
    VolumeMigration::decode(cx.input.clone()).map_err(StepError::fatal)
}

#[async_trait]
impl Step<VolumeMigration> for Migrate {
    fn name(&self) -> &'static str {
        match self.1 {
            MigrationStep::Export => "export the volume",
            MigrationStep::Copy => "copy and compare",
            MigrationStep::Switch => "switch hosts",
            MigrationStep::Erase => "erase the source",
            MigrationStep::End => "end",
        }
    }

    fn effect(&self) -> Effect {
        match self.1 {
            MigrationStep::Export | MigrationStep::Copy | MigrationStep::Erase => Effect::Call,
            MigrationStep::Switch | MigrationStep::End => Effect::Store,
        }
    }

    async fn run(&self, cx: &StepCx, state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let input = input(cx)?;
        match self.1 {
            MigrationStep::Export | MigrationStep::Copy | MigrationStep::Switch if cx.restored => {
                return Err(StepError::fatal("the cell was restored from a backup meanwhile"));
            }
            MigrationStep::Export => {
                self.export(cx, &input, state).await?;
                return super::journalled(cx).await;
            }
            MigrationStep::Copy => self.copy(cx, &input, state).await?,
            MigrationStep::Switch => return switch(cx, &input).await,
            MigrationStep::Erase => self.erase(cx, &input.source).await?,
            MigrationStep::End => {}
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let input = input(cx)?;
        match self.1 {
            MigrationStep::Export if is_member(cx, &input.source).await? => {
                let end = VolumeExport { attachment_epoch: cx.created.as_u64(), key: None, node: String::new() };
                self.send_command(cx, &input.source, Action::Export((&end).into())).await?.done_or_retry()?;
            }
            MigrationStep::Copy => self.erase(cx, &input.destination).await?,
            MigrationStep::Export | MigrationStep::Switch | MigrationStep::Erase | MigrationStep::End => {}
        }
        Ok(Advance::nothing())
    }
}

impl Migrate {
    async fn send_command(&self, cx: &StepCx, node: &str, action: Action) -> Result<CommandOutcome, StepError> {
        common::send_command_for(&self.0, cx, node, super::subject(cx)?.as_uuid(), action).await
    }

    /// Sends a command whose failure ends the migration. A node may have done a part of a command that it refuses.
    async fn attempt(&self, cx: &StepCx, node: &String, action: Action) -> Result<u32, StepError> {
        if !is_member(cx, node).await? {
            return Err(StepError::fatal(format!("node {node} was removed")));
        }
        match self.send_command(cx, node, action).await? {
            CommandOutcome::Refused(reason) => Err(StepError::fatal(format!("{node}: {reason}"))),
            outcome @ (CommandOutcome::Done(_) | CommandOutcome::Unreachable(_)) => Ok(outcome.done_or_fail(cx)?.port),
        }
    }

    async fn export(&self, cx: &StepCx, input: &VolumeMigration, state: &mut VolumeMigration) -> Result<(), StepError> {
        let id = super::subject(cx)?;
        if let Some(operation) = cx.view.read(|reader| content::readers(reader, id).pop()).await? {
            let reason = format!("the operation {} of {} still reads the data", operation.kind, operation.subject);
            return Err(StepError::Retry { reason, unknown: false });
        }
        let export = VolumeExport {
            attachment_epoch: cx.created.as_u64(),
            key: Some(input.key.clone()),
            node: input.destination.clone(),
        };
        state.port = self.attempt(cx, &input.source, Action::Export((&export).into())).await?;
        let lost = || StepError::Retry { reason: format!("node {} is unreachable", input.source), unknown: true };
        host_of(&self.0.sessions.target(&input.source).ok_or_else(lost)?.endpoint).clone_into(&mut state.host);
        Ok(())
    }

    async fn copy(&self, cx: &StepCx, input: &VolumeMigration, state: &VolumeMigration) -> Result<(), StepError> {
        let (volume, _) = super::required_volume(cx).await?;
        let port = u16::try_from(state.port).map_err(StepError::fatal)?;
        let exporter = Exporter { node: input.source.clone(), host: state.host.clone(), port, key: input.key.clone() };
        // Not fresh: the agent must not erase the destination by itself, which may be the only copy by then.
        let to = disk(&volume, <_>::default(), false, (false, cx.created.as_u64()));
        let to = node_spec::Volume { exporter: Some(exporter), ..to };
        let command = CopyOrder { from: bytes(volume.id.as_uuid()), volume: Some((&to).into()), from_pool: None };
        match self.attempt(cx, &input.destination, Action::Copy(command)).await {
            Err(StepError::Failed { .. }) if planted::is(Bug::IgnoresFailedCopy) => Ok(()),
            copied => copied.map(drop),
        }
    }

    async fn erase(&self, cx: &StepCx, node: &String) -> Result<(), StepError> {
        if !cx.restored && is_member(cx, node).await? {
            self.send_command(cx, node, Action::Erase(Erase::default())).await?.done_or_retry()?;
        }
        Ok(())
    }
}

async fn switch(cx: &StepCx, input: &VolumeMigration) -> Result<Advance, StepError> {
    let (volume, revision) = super::required_volume(cx).await?;
    let switched = cx.view.read(|reader| {
        let destination = reader.get::<Node>(&input.destination)?.filter(|(node, _)| !node.is_retired());
        let removed = || StepError::refused(format!("node {} was removed", input.destination));
        let (node, node_revision) = destination.ok_or_else(removed)?;
        let mut txn = Txn::new();
        txn.unchanged(node.key(), node_revision);
        volume_claim::relocate(reader, (volume.clone(), revision), &node, &mut txn).map_err(StepError::refused)?;
        Ok(Advance::Done(txn))
    });
    switched.await?
}

struct MigrationConclusion;

#[async_trait]
impl Conclusion<VolumeMigration> for MigrationConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut VolumeMigration, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(
        &self,
        cx: &StepCx,
        _state: &VolumeMigration,
        outcome: &Outcome,
        _times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let (Outcome::Failed(reason), Some((volume, revision))) = (outcome, super::volume(cx).await?) {
            let failed_migration = Some(FailedMigration { revision: cx.created.as_u64(), reason: reason.clone() });
            txn.replace(volume.key(), revision, Volume { failed_migration, ..volume }.encode());
        }
        Ok(txn)
    }
}

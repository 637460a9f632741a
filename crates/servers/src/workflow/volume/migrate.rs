//! Migrates a detached volume or a snapshot from the disk of one node to that of another.
//!
//! `Export` (call): the source serves the data by NBD. `Copy` (call): the destination copies it, compares both, and syncs.
//! `Switch` (store): the copy is the volume; this is the point of no return. `Erase` (call): the source removes its data.
//!
//! A cell that was restored from a backup does not know which copy is current. It erases neither, and `audit` reports the spare one.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use node_spec::{Lender, Loan};
use placement::Node;
use planted::Bug;
use prost::Message;
use proto::agent::v1::{Copy as CopyOrder, Erase, perform_request::Act};
use proto::volume::state::v1::VolumeMigration;
use store::{Reader, Record, Revision, Txn};
use volumes::{FailedMigration, Volume};

use super::forget::{self, is_there};
use super::lend::host_of;
use super::place::Keys;
use crate::fields::bytes;
use crate::guest::disk;
use crate::operation::{VERSION, VOLUME_MIGRATE};
use crate::workflow::Context;
use crate::workflow::common::{self, OrderOutcome};
use crate::{content, room};

pub(super) fn workflow(context: &Context) -> Workflow {
    let step = |part| Box::new(Migrate(context.clone(), part)) as Box<dyn Step<VolumeMigration>>;
    let steps = [Part::Export, Part::Copy, Part::Switch, Part::Erase, Part::End].map(step).into();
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
    let key = Keys { world: cx.cx.world(), vault: &context.vault }.draw();
    let source = volume.node.clone().unwrap_or_default();
    let input = VolumeMigration { source, destination, key, ..VolumeMigration::default() };
    txn.absent(volumes::Attachment::key_of(&volume.id));
    // Written, so that a concurrent attachment, snapshot or backup sees the migration.
    txn.replace(volume.key(), revision, Volume { failed_migration: None, ..volume.clone() }.encode());
    forget::begin_beside(cx, reader, (VOLUME_MIGRATE, volume.id.to_string()), &input, txn)
}

#[derive(Clone, Copy)]
enum Part {
    Export,
    Copy,
    Switch,
    Erase,
    End,
}

struct Migrate(Context, Part);

fn input(cx: &StepCx) -> Result<VolumeMigration, StepError> {
    VolumeMigration::decode(cx.input.clone()).map_err(StepError::fatal)
}

#[async_trait]
impl Step<VolumeMigration> for Migrate {
    fn name(&self) -> &'static str {
        match self.1 {
            Part::Export => "export the volume",
            Part::Copy => "copy and compare",
            Part::Switch => "switch hosts",
            Part::Erase => "erase the source",
            Part::End => "end",
        }
    }

    fn effect(&self) -> Effect {
        match self.1 {
            Part::Export | Part::Copy | Part::Erase => Effect::Call,
            Part::Switch | Part::End => Effect::Store,
        }
    }

    async fn run(&self, cx: &StepCx, state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let input = input(cx)?;
        match self.1 {
            Part::Export | Part::Copy | Part::Switch if cx.restored => {
                return Err(StepError::fatal("the cell was restored from a backup meanwhile"));
            }
            Part::Export => {
                self.export(cx, &input, state).await?;
                return super::journalled(cx).await;
            }
            Part::Copy => self.copy(cx, &input, state).await?,
            Part::Switch => return switch(cx, &input).await,
            Part::Erase => self.erase(cx, &input.source).await?,
            Part::End => {}
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut VolumeMigration) -> Result<Advance, StepError> {
        let input = input(cx)?;
        match self.1 {
            Part::Export if is_there(cx, &input.source).await? => {
                let end = Loan { turn: cx.created.as_u64(), key: None, node: String::new() };
                self.order(cx, &input.source, Act::Lend((&end).into())).await?.insisted()?;
            }
            Part::Copy => self.erase(cx, &input.destination).await?,
            Part::Export | Part::Switch | Part::Erase | Part::End => {}
        }
        Ok(Advance::nothing())
    }
}

impl Migrate {
    async fn order(&self, cx: &StepCx, node: &str, act: Act) -> Result<OrderOutcome, StepError> {
        common::order_about(&self.0, cx, node, super::subject(cx)?.as_uuid(), act).await
    }

    /// Sends a command whose failure ends the migration. A node may have done a part of a command that it refuses.
    async fn attempt(&self, cx: &StepCx, node: &String, act: Act) -> Result<u32, StepError> {
        if !is_there(cx, node).await? {
            return Err(StepError::fatal(format!("node {node} was removed")));
        }
        match self.order(cx, node, act).await? {
            OrderOutcome::Refused(reason) => Err(StepError::fatal(format!("{node}: {reason}"))),
            outcome @ (OrderOutcome::Done(_) | OrderOutcome::Away(_)) => Ok(outcome.tried(cx)?.port),
        }
    }

    async fn export(&self, cx: &StepCx, input: &VolumeMigration, state: &mut VolumeMigration) -> Result<(), StepError> {
        let id = super::subject(cx)?;
        if let Some(work) = cx.view.read(|reader| content::readers(reader, id).pop()).await? {
            let reason = format!("the operation {} of {} still reads the data", work.kind, work.subject);
            return Err(StepError::Retry { reason, unknown: false });
        }
        let loan = Loan { turn: cx.created.as_u64(), key: Some(input.key.clone()), node: input.destination.clone() };
        state.port = self.attempt(cx, &input.source, Act::Lend((&loan).into())).await?;
        let lost = || StepError::Retry { reason: format!("node {} is unreachable", input.source), unknown: true };
        host_of(&self.0.attendance.target(&input.source).ok_or_else(lost)?.endpoint).clone_into(&mut state.host);
        Ok(())
    }

    async fn copy(&self, cx: &StepCx, input: &VolumeMigration, state: &VolumeMigration) -> Result<(), StepError> {
        let (volume, _) = super::own(cx).await?;
        let port = u16::try_from(state.port).map_err(StepError::fatal)?;
        let lender = Lender { node: input.source.clone(), host: state.host.clone(), port, key: input.key.clone() };
        // Not fresh: the agent must not erase the destination by itself, which may be the only copy by then.
        let to = disk(&volume, <_>::default(), false, (false, cx.created.as_u64()));
        let to = node_spec::Volume { lender: Some(lender), ..to };
        let order = CopyOrder { from: bytes(volume.id.as_uuid()), volume: Some((&to).into()), from_pool: None };
        match self.attempt(cx, &input.destination, Act::Copy(order)).await {
            Err(StepError::Failed { .. }) if planted::is(Bug::IgnoresFailedCopy) => Ok(()),
            copied => copied.map(drop),
        }
    }

    async fn erase(&self, cx: &StepCx, node: &String) -> Result<(), StepError> {
        if !cx.restored && is_there(cx, node).await? {
            self.order(cx, node, Act::Erase(Erase::default())).await?.insisted()?;
        }
        Ok(())
    }
}

async fn switch(cx: &StepCx, input: &VolumeMigration) -> Result<Advance, StepError> {
    let (volume, revision) = super::own(cx).await?;
    let switched = cx.view.read(|reader| {
        let destination = reader.get::<Node>(&input.destination)?.filter(|(node, _)| !node.is_retired());
        let removed = || StepError::refused(format!("node {} was removed", input.destination));
        let (node, seen) = destination.ok_or_else(removed)?;
        let mut txn = Txn::new();
        txn.unchanged(node.key(), seen);
        room::relocate(reader, (volume.clone(), revision), &node, &mut txn).map_err(StepError::refused)?;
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

//! Deletes the stale copy of a server that a migration has left behind. It has no undo, and retries while the node is
//! unreachable.
//!
//! `Clear` (call): the node deletes the guest, if it is that copy. `Release` (store): releases the migration's claims
//! there.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use node_spec::MigrationStep;
use proto::agent::v1::perform_request::Action;
use store::{Record, Txn};

use super::volume::forget::is_member;
use super::{Context, common, migrate};
use crate::migration::{Migration, StaleCopy};
use crate::operation::{CLEAR, VERSION};
use crate::server::Server;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Clear(context.clone())), Box::new(Release)];
    Workflow::new(CLEAR, VERSION, 0, steps, NoConclusion)
}

/// The command that deletes the copy. The node knows the networks of its guest.
pub(super) fn command(stale_copy: &StaleCopy, only_arriving: bool) -> Action {
    let (below, volumes) = (stale_copy.below, stale_copy.volumes.clone());
    Action::Migration(
        (&MigrationStep::Clear { below, only_incoming: only_arriving, networks: Vec::new(), volumes }).into(),
    )
}

struct Clear(Context);

#[async_trait]
impl Step<()> for Clear {
    fn name(&self) -> &'static str {
        "delete stale copy"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (migration, _) = migrate::migration(cx).await?;
        if let Some(stale_copy) = &migration.stale_copy
            && is_member(cx, &stale_copy.node).await?
        {
            let server = migration.server.as_uuid();
            common::send_command_for(&self.0, cx, &stale_copy.node, server, command(stale_copy, false))
                .await?
                .done_or_retry()?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct Release;

#[async_trait]
impl Step<()> for Release {
    fn name(&self) -> &'static str {
        "release claims"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (migration, revision) = migrate::migration(cx).await?;
        let released = cx.view.read(|reader| {
            let (mut txn, server) = (Txn::new(), Server::key_of(&migration.server));
            let mut cleared = Migration { stale_copy: None, ..migration.clone() };
            // The server's deletion has left the migration's record to this operation.
            if reader.entry(&server).is_none() && cleared.stage.is_over() {
                cleared.settle(reader, &mut txn)?;
                txn.remove(cleared.key(), revision);
            } else {
                if reader.entry(&server).is_some() {
                    txn.exists(server);
                }
                cleared.write(reader, (revision, cx.cx.world().wall()), &mut txn)?;
            }
            Ok(Advance::Done(txn))
        });
        released.await?
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// The conclusion of an operation that writes nothing at its end.
pub(super) struct NoConclusion;

#[async_trait]
impl<S: Send + Sync> Conclusion<S> for NoConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut S, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, _cx: &StepCx, _state: &S, _outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }
}

//! Deletes the stale copy of a server that a migration has left behind. It has no undo, and retries while the node is
//! unreachable.
//!
//! `Clear` (call): the node deletes the guest, if it is that copy. `Release` (store): releases the migration's claims
//! there.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::{VERSION, is_member};
use node_spec::MigrationStep;
use proto::agent::v1::perform_request::Action;
use servers::migration::{Migration, StaleCopy};
use servers::operation::CLEAR;
use servers::server::Server;
use servers::step::{self, Context};
use store::{Record, Txn};

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(CLEAR, VERSION).no_return().step(Clear(context.clone())).step(Release).build(NoConclusion)
}

/// The command that deletes the copy. The node knows the networks of its guest.
pub(crate) fn command(stale_copy: &StaleCopy, only_arriving: bool) -> Action {
    let (below, volumes) = (stale_copy.below, stale_copy.volumes.clone());
    Action::Migration(
        (&MigrationStep::Clear { below, only_incoming: only_arriving, networks: Vec::new(), volumes }).into(),
    )
}

struct Clear(Context);

#[async_trait]
impl Step<()> for Clear {
    const NAME: &'static str = "delete stale copy";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (migration, _) = super::migration(cx).await?;
        if let Some(stale_copy) = &migration.stale_copy
            && is_member(cx, &stale_copy.node).await?
        {
            step::send_command_for(&self.0, cx, &stale_copy.node, migration.server, command(stale_copy, false))
                .await?
                .done_or_retry()?;
        }
        Ok(Advance::nothing())
    }
}

struct Release;

#[async_trait]
impl Step<()> for Release {
    const NAME: &'static str = "release claims";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (migration, revision) = super::migration(cx).await?;
        let released = cx.view.read(|reader| {
            if migration.stage.is_over()
                && let Some(txn) = migration.release_batch(reader, revision)?
            {
                return Ok(Advance::Again(txn));
            }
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
}

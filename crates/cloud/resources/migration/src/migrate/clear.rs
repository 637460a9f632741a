//! Deletes the stale copy of a server that a migration has left behind. It has no undo, and retries while the node is
//! unreachable.
//!
//! `Clear` (call): the node deletes the guest, if it is that copy. `Release` (store): releases the migration's claims
//! there.
//!
//! Local disks with data that the server lacks, as after an evacuation, stay on the node, and are in the recycle bin.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::{VERSION, is_member};
use node_spec::{GuestId, MigrationStep};
use proto::agent::v1::perform_request::Action;
use servers::local_disks::has_local_data;
use servers::migration::{Migration, MigrationType, StaleCopy};
use servers::operation::CLEAR;
use servers::recycle::replaced::{self, ReplacedDisks};
use servers::server::Server;
use servers::step::{self, Context};
use store::{Reader, Record, Txn};

use super::replacement;

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(CLEAR, VERSION).no_return().step(Clear(context.clone())).step(Release).build(NoConclusion)
}

/// The command that deletes the copy. The node knows the networks of its guest.
pub(crate) fn command(stale_copy: &StaleCopy, only_arriving: bool) -> Action {
    build_command(stale_copy, only_arriving, None)
}

fn build_command(stale_copy: &StaleCopy, only_incoming: bool, retain_as: Option<GuestId>) -> Action {
    let StaleCopy { below, volumes, .. } = stale_copy.clone();
    Action::Migration((&MigrationStep::Clear { below, only_incoming, networks: Vec::new(), volumes, retain_as }).into())
}

/// The transaction that puts the local disks of a stale copy, which `copy` describes, into the recycle bin.
pub(super) fn retain_disks(
    cx: &StepCx,
    reader: &Reader<'_>,
    migration: &Migration,
    copy: &Server,
) -> Result<Txn, StepError> {
    if !has_local_data(copy) {
        return Ok(Txn::new());
    }
    let suffix = if migration.migration_type == MigrationType::Evacuation {
        "before-evacuation"
    } else if copy.node == migration.source {
        "before-migration"
    } else {
        "failed-migration"
    };
    ReplacedDisks { server: copy, id: migration.retained_id(), suffix, retention: None }.record_unconfirmed(cx, reader)
}

struct Clear(Context);

#[async_trait]
impl Step<()> for Clear {
    const NAME: &'static str = "delete stale copy";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (migration, _) = super::migration(cx).await?;
        let Some(stale_copy) = &migration.stale_copy else { return Ok(Advance::nothing()) };
        let node = &stale_copy.node;
        let id = migration.retained_id();
        let is_retained = cx.view.read(|reader| replaced::is_in_bin(reader, id)).await??;
        if is_member(cx, node).await? {
            if replacement::is_original(&migration, stale_copy) {
                // First, so that no wait lies between the verification and the command.
                replacement::require_connected(&self.0, cx, node).await?;
                if !is_retained
                    && let Some(copy) = replacement::find_unreplaced_disks(&self.0, cx, &migration, stale_copy).await?
                {
                    replaced::require_support(cx).await?;
                    let entry = cx.view.read(|reader| retain_disks(cx, reader, &migration, &copy)).await??;
                    return Ok(Advance::Again(entry));
                }
                replacement::require_volumes(&self.0, cx, stale_copy).await?;
            }
            if is_retained {
                replaced::require_support(cx).await?;
            }
            let clear = build_command(stale_copy, false, is_retained.then_some(id.guest()));
            step::send_command_for(&self.0, cx, node, migration.server, clear).await?.done_or_retry()?;
        }
        if !is_retained {
            return Ok(Advance::nothing());
        }
        Ok(Advance::Done(replaced::confirm(&self.0, cx, node, id).await?))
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

//! Writes the initial data of the volumes that an unshelve has allocated, whether or not the guest then starts.
//!
//! A fresh attachment holds its volume's backup or image, so it stays fresh until the node has confirmed the write. If the
//! write fails, the unshelve is aborted: the server is shelved again, and its volumes still hold their sources.

use coordinator::{Advance, STEP_OPS_MAX, StepCx, StepError};
use proto::agent::v1::Reconfigure;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::MigrateOperationState;
use servers::guest;
use servers::migration::{MigrationType, StaleCopy};
use servers::step::{self, Context};
use store::{Record, Revision, Txn};
use volumes::Attachment;

use super::outcome::{MigrationOutcome, StoredOutcome};
use super::{MigrationRecords, clear};

/// Each takes a precondition and a write. A further batch repeats the command, which then finds nothing to write.
const ATTACHMENTS_PER_COMMIT: usize = STEP_OPS_MAX / 2;

async fn list_fresh(cx: &StepCx, records: &MigrationRecords) -> Result<Vec<(Attachment, Revision)>, StepError> {
    let mut attached = cx.view.read(|reader| step::attached(reader, records.server.id)).await??;
    attached.retain(|(attachment, _)| attachment.is_fresh);
    Ok(attached)
}

/// Writes the fresh volumes of an adopted guest. Returns the commit of the result, or `None` if there is nothing to write.
pub(super) async fn write_volumes(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &mut MigrateOperationState,
) -> Result<Option<Advance>, StepError> {
    // An import holds its copies until its commit, and writes them itself. In a restored cell, the guest may have used
    // the volumes since, and a failure must not erase them.
    let is_exempt = records.server.is_in_handover() || cx.restored;
    if records.migration.migration_type != MigrationType::Unshelve || state.is_aborted() || is_exempt {
        return Ok(None);
    }
    let fresh = list_fresh(cx, records).await?;
    if fresh.is_empty() {
        return Ok(None);
    }
    let server = records.next(state);
    let password = super::input(cx)?.admin_password;
    let consumer = records.migration.consumer();
    let described = cx.view.read(|reader| guest::build_on(reader, &server, &state.to, consumer, &password)).await?;
    let mut described = described.map_err(StepError::fatal)?;
    // It needs no exports: the node retains the volumes as its build has described them.
    let prepare = Action::Reconfigure(Reconfigure { spec: described.spec.take(), ..Reconfigure::default() });
    let outcome = step::send_with_networks(context, cx, &state.to, prepare, described).await?;
    let mut txn = Txn::new();
    match step::unless_fenced(cx, &state.to, outcome).await?.answered()? {
        Ok(_) => {
            for (attachment, revision) in fresh.into_iter().take(ATTACHMENTS_PER_COMMIT) {
                txn.replace(attachment.key(), revision, Attachment { is_fresh: false, ..attachment }.encode());
            }
        }
        Err(reason) => {
            state.set_start_failure(reason.clone());
            state.set_outcome(MigrationOutcome::Aborted(reason));
        }
    }
    Ok(Some(Advance::Again(txn)))
}

/// Whether [`write_volumes`] has aborted the unshelve. No other abort of one follows the adoption.
pub(super) fn has_failed(records: &MigrationRecords, state: &MigrateOperationState) -> bool {
    records.migration.migration_type == MigrationType::Unshelve && state.is_aborted() && state.start_failure().is_some()
}

/// Deletes the guest, which has never run, with the data that was written for it.
///
/// It waits even for a fenced node: a later erasure in a pool would hit the data of the next placement.
pub(super) async fn discard_guest(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &MigrateOperationState,
) -> Result<Advance, StepError> {
    if dispatch::is_member(cx, &state.to).await? {
        let volumes = list_fresh(cx, records).await?.iter().map(|(attachment, _)| attachment.volume).collect();
        let discard = clear::command(&StaleCopy { volumes, ..records.at_destination(state) }, false);
        step::send_command(context, cx, &state.to, discard).await?.done_or_retry()?;
    }
    Ok(Advance::nothing())
}

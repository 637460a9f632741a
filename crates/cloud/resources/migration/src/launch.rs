//! Starts a migration from a step of another operation, and observes it.

use bytes::Bytes;
use coordinator::record::busy_key;
use coordinator::{StepCx, StepError};
use servers::Server;
use servers::action::note_own_action;
use store::fields::uuid;
use store::{Reader, Revision, Txn};

use crate::migrate::accept::{MigrationRequest, NewMigration, begin};

/// The transaction that starts `new` as a request of the cell itself.
pub(crate) fn launch(
    cx: &StepCx,
    reader: &Reader<'_>,
    server: Server,
    revision: Revision,
    new: &NewMigration,
) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    let own = note_own_action(&cx.cx, &server, new.migration_type.action(), &mut txn);
    let request = MigrationRequest { new, flavor: None, user: String::new() };
    let begun = begin(&own, reader, &mut txn, (server, revision), request);
    let operation = begun.map_err(|error| StepError::retry(error.to_string()))?;
    operation.follow_up(cx, reader)?.begin(&own, &mut txn);
    Ok(txn)
}

/// Whether an operation runs on the server or volume with this stored id.
pub(crate) fn is_busy(reader: &Reader<'_>, id: &Bytes) -> bool {
    uuid(id).is_ok_and(|id| reader.entry(&busy_key(&id.to_string())).is_some())
}

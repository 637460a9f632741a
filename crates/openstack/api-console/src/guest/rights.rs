//! A console ticket is valid only while the user that requested it may change the server.

use std::sync::Arc;
use std::time::Duration;

use auth::{AuthError, Caller, OperatorAccess};
use servers::{ConsoleTicket, Server};
use store::Reader;

use crate::Console;

/// The minimum interval between checks of an open console while rights change.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum interval: credentials and trusts expire without a commit.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// The ticket's user, in the newest state. `None` for a ticket of the previous release, which names no user.
pub(super) async fn requester(console: &Console, ticket: &ConsoleTicket) -> Result<Option<Arc<Caller>>, AuthError> {
    let redeem = |reader: &Reader<'_>| {
        // This host's clock may have been set back since the ticket expired.
        if identity::reference::has_reached(reader, &ticket.requester, ticket.expires) {
            return Err(AuthError::Invalid("it has expired"));
        }
        check(console, reader, ticket)
    };
    let checked = console.servers.view().read(redeem).await;
    checked.map_err(|error| AuthError::Unavailable(error.to_string()))?
}

/// Completes when the ticket's user has lost access to the server. It reads only this process's view.
pub(super) async fn lost(console: &Console, ticket: &ConsoleTicket) {
    let world = &console.world;
    let view = console.servers.view().complete().await;
    loop {
        let (seen, checked) = view.peek(|reader| (reader.revision(), check(console, reader, ticket)));
        if matches!(checked, Err(AuthError::Invalid(_))) {
            return;
        }
        let _changed_or_due = world.timeout(EXPIRY_INTERVAL, console.identity.rights_changed(seen)).await;
        world.sleep(RECHECK_INTERVAL).await;
    }
}

fn check(console: &Console, reader: &Reader<'_>, ticket: &ConsoleTicket) -> Result<Option<Arc<Caller>>, AuthError> {
    if ticket.requester.is_empty() {
        return Ok(None);
    }
    let caller = identity::reference::resolve(&console.identity, reader, &ticket.requester)?;
    let server = reader.get::<Server>(&ticket.server).map_err(|error| AuthError::Unavailable(error.to_string()))?;
    let is_operator = caller.operator == Some(OperatorAccess::Full);
    // For a deleted server, the relay reports the reason.
    if !is_operator && server.is_some_and(|(server, _)| !caller.may_change(&server.project)) {
        return Err(AuthError::Invalid("its user may no longer change the server"));
    }
    Ok(Some(caller))
}

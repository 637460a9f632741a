//! Applies the scheduler's filters to the host that has retained a server's disks.

use servers::restore::ServerRestore;
use servers::{AcceptError, Server};
use store::Reader;

/// The scheduler's reasons against the host, in one phrase.
pub(super) fn find_mismatch(reader: &Reader<'_>, restore: &ServerRestore) -> Result<Option<String>, AcceptError> {
    let Some(host) = restore.find_host() else { return Ok(None) };
    let server = Server { zone: restore.choose_zone(reader)?, ..restore.saved.server.without_first_placement() };
    let reasons = scheduler::list_mismatches(reader, &server, host)?;
    Ok((!reasons.is_empty()).then(|| reasons.join("; ")))
}

/// Rejects a host on which a create would not place the server.
pub(super) fn check(reader: &Reader<'_>, restore: &ServerRestore) -> Result<(), AcceptError> {
    let Some(reasons) = find_mismatch(reader, restore)? else { return Ok(()) };
    if !restore.caller.is_admin() {
        let text = "the host with its disks no longer suits it. Ask an operator to restore it, and to migrate it";
        return Err(AcceptError::Conflict(text.to_owned()));
    }
    // Only a server that exists can migrate, so an administrator must be able to overrule the filters.
    if restore.adapts {
        return Ok(());
    }
    let host = restore.find_host().unwrap_or_default();
    Err(AcceptError::Conflict(format!("the scheduler rejects the node {host} with its disks: {reasons}")))
}

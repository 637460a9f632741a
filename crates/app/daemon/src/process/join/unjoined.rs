//! Removes a process that never joined, because it has its certificate from the home that created the cell.
//!
//! The cell does not know its key, and cannot revoke it. So only a process that is down can be removed, and it belongs to the
//! cell again if it starts.

use members::host::{Host, HostState};
use members::{Holdings, Member, Removal};
use names::{Directory, Status as Liveness};
use pki::Role;
use placement::Node;
use store::{Reader, View};
use tonic::Status;

use crate::home::Home;

/// The most resources that a refusal names.
const NAMED_MAX: usize = 5;

/// Whether the cell expects the process to run.
pub(super) fn is_known(reader: &Reader<'_>, role: Role, name: &str) -> bool {
    match role == Role::Agent {
        true => reader.get::<Node>(name).is_ok_and(|node| node.is_some_and(|(node, _)| !node.is_retired())),
        false => upgrade::control_processes(reader).contains(&Member::id_of(role, name)),
    }
}

/// Whether `home` is that of a first host which `mainstay host remove` has removed. Its successor has the same process name.
pub fn is_removed_first_host(reader: &Reader<'_>, home: &Home) -> bool {
    let Some(name) = &home.cell.process_name else { return false };
    let has_successor = matches!(reader.get::<Member>(&Member::id_of(Role::Control, name)), Ok(Some(_)));
    has_successor || matches!(reader.get::<Host>(name), Ok(Some((host, _))) if host.state != HostState::Joined)
}

/// Fails if the process may be running, or if resources would be lost without `--force`.
pub(super) fn check(directory: &Directory, removal: &Removal, holdings: &Holdings) -> Result<(), Status> {
    let process = Member::id_of(removal.role, &removal.name);
    let listing = directory.get(removal.role, &removal.name);
    if listing.is_some_and(|it| matches!(it.status, Liveness::Alive | Liveness::Suspected { .. })) {
        return Err(Status::failed_precondition(format!(
            "{process} is running, and has its certificate from the home that created the cell, so its key cannot be \
             revoked: stop it first"
        )));
    }
    let servers = holdings.servers.iter().map(|id| format!("server {id}"));
    let held: Vec<String> = servers.chain(holdings.only_copies.iter().chain(&holdings.deleted).cloned()).collect();
    if held.is_empty() || removal.force {
        return Ok(());
    }
    let (count, named) = (held.len(), held[..held.len().min(NAMED_MAX)].join(", "));
    let fix = match holdings.deleted.len() == count {
        true => format!("run `mainstay bin purge --node {}`", removal.name),
        false => "start it and migrate them".to_owned(),
    };
    Err(Status::failed_precondition(format!(
        "{process} has servers or the only copy of data ({count} in all: {named}): {fix}, or add --force"
    )))
}

/// Removes the record by which the cell expects the process. Idempotent.
pub(super) async fn forget(view: &View, removal: &Removal) -> Result<(), String> {
    match removal.role == Role::Agent {
        true => nodes::retire(view, &removal.name).await,
        false => upgrade::forget(view, &Member::id_of(removal.role, &removal.name)).await,
    }
}

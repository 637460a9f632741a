//! Authorisation for servers. A server that the caller may not see is reported as not found.

use auth::{Caller, ProjectId};
use store::{Reader, Revision};

use super::{AcceptError, Servers};
use crate::server::{Server, ServerId, VmState};

impl Servers {
    /// A server that the caller may see.
    pub async fn visible(&self, caller: &Caller, id: &str) -> Result<(Server, Revision), AcceptError> {
        self.view.read(|reader| visible(reader, caller, id)).await?
    }
}

/// A server that the caller may see. Any other is reported as not found.
pub fn visible(reader: &Reader<'_>, caller: &Caller, id: &str) -> Result<(Server, Revision), AcceptError> {
    let missing = || AcceptError::NotFound { kind: "Instance", id: id.to_owned() };
    let id: ServerId = id.parse().map_err(|_| missing())?;
    let found = reader.get::<Server>(&id)?;
    found.filter(|(server, _)| caller.may_see(&server.project)).ok_or_else(missing)
}

/// A server that the caller may change.
pub(crate) fn changeable(reader: &Reader<'_>, caller: &Caller, id: &str) -> Result<(Server, Revision), AcceptError> {
    let (server, revision) = visible(reader, caller, id)?;
    permit(caller, &server)?;
    check_lock(caller, &server)?;
    Ok((server, revision))
}

/// Rejects `action` while the server has a task in progress, or is in none of these states.
pub(super) fn in_state(action: &'static str, server: &Server, allowed: &[VmState]) -> Result<(), AcceptError> {
    let (attribute, state) = match server.task {
        Some(task) => ("task_state", task.as_str()),
        None if allowed.contains(&server.state) => return Ok(()),
        None => ("vm_state", server.vm_state()),
    };
    Err(AcceptError::WrongState { action, server: server.id, attribute, state })
}

/// Rejects changes to a locked server, except by an administrator.
pub(super) fn check_lock(caller: &Caller, server: &Server) -> Result<(), AcceptError> {
    if server.locked.is_some() && !caller.is_admin() { Err(AcceptError::Locked(server.id)) } else { Ok(()) }
}

pub(super) fn permit(caller: &Caller, server: &Server) -> Result<(), AcceptError> {
    permit_in(caller, &server.project)
}

/// Rejects a caller without write access to `project`.
pub(super) fn permit_in(caller: &Caller, project: &ProjectId) -> Result<(), AcceptError> {
    if caller.may_change(project) {
        Ok(())
    } else {
        Err(AcceptError::Forbidden("Policy doesn't allow this action: the role member is needed".into()))
    }
}

/// The project that a request is scoped to.
pub(super) fn project_of(caller: &Caller) -> Result<ProjectId, AcceptError> {
    caller.project().cloned().map_err(|error| AcceptError::Forbidden(error.to_string()))
}

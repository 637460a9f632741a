//! Preconditions of requests on a server: authorisation and state. A server that the caller may not see is not found.

use auth::{Caller, ProjectId};
use coordinator::record::busy_key;
use store::{DecodeError, Reader, Revision, Txn};
use volumes::{Attachment, attachment};

use super::Servers;
use super::error::AcceptError;
use crate::server::{Server, ServerId};
use crate::transition::{self, ActionKind, Refusal, ServerState};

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
pub fn changeable(reader: &Reader<'_>, caller: &Caller, id: &str) -> Result<(Server, Revision), AcceptError> {
    let (server, revision) = visible(reader, caller, id)?;
    permit(caller, &server)?;
    check_lock(caller, &server)?;
    refuse_handover(&server)?;
    Ok((server, revision))
}

/// Rejects an action that the server's state does not allow.
pub fn require_allowed(server: &Server, action: ActionKind) -> Result<(), AcceptError> {
    transition::decide(server, action).map_err(|refusal| explain(server, action.name(), refusal))
}

/// The error for the action with this name.
pub(crate) fn explain(server: &Server, action: &'static str, refusal: Refusal) -> AcceptError {
    let id = server.id;
    let wrong_state = |attribute, state| AcceptError::WrongState { action, server: id, attribute, state };
    AcceptError::Conflict(match refusal {
        Refusal::Handover => format!("Instance {id} is being imported. Try again when the operator has finished that."),
        Refusal::Uncommitted => format!(
            "Cannot '{action}' instance {id} while its import can be rolled back. Ask the operator to commit the import."
        ),
        Refusal::State(ServerState::Lost) => {
            let cause = server.state.loss().map(|loss| user_error::explain(&loss.fault.message).to_string());
            format!("Cannot '{action}' instance {id}. {}", cause.unwrap_or_default())
        }
        Refusal::State(ServerState::Unplaced) => return AcceptError::Unplaced { action, server: id },
        Refusal::State(_) => return wrong_state("vm_state", server.vm_state()),
        Refusal::Task(task) => return wrong_state("task_state", task.as_str()),
    })
}

/// Rejects any change of a server that only the importer may act on.
pub(crate) fn refuse_handover(server: &Server) -> Result<(), AcceptError> {
    if server.is_in_handover() { Err(explain(server, "update", Refusal::Handover)) } else { Ok(()) }
}

/// Rejects a change of the devices of a server without a guest, until its import is committed.
pub(crate) fn require_committed(server: &Server, action: ActionKind) -> Result<(), AcceptError> {
    if server.import.is_some() { Err(explain(server, action.name(), Refusal::Uncommitted)) } else { Ok(()) }
}

/// Rejects changes to a locked server, except by an administrator.
pub(crate) fn check_lock(caller: &Caller, server: &Server) -> Result<(), AcceptError> {
    if server.locked.is_some() && !caller.is_admin() { Err(AcceptError::Locked(server.id)) } else { Ok(()) }
}

pub(crate) fn permit(caller: &Caller, server: &Server) -> Result<(), AcceptError> {
    permit_in(caller, &server.project)
}

/// Rejects a caller without write access to `project`.
pub(crate) fn permit_in(caller: &Caller, project: &ProjectId) -> Result<(), AcceptError> {
    if caller.may_change(project) {
        Ok(())
    } else {
        Err(AcceptError::Forbidden("Policy doesn't allow this action: the role member is needed".into()))
    }
}

/// The project that a request is scoped to.
pub(crate) fn project_of(caller: &Caller) -> Result<ProjectId, AcceptError> {
    caller.project().cloned().map_err(|error| AcceptError::Forbidden(error.to_string()))
}

/// The number of volumes and ports that get a precondition of their own: all ports, and the 16 volumes that a server can
/// have while release 0.1.0 accepts requests.
const GUARDED_SUBJECTS_MAX: usize = 32;

/// The subjects of operations that would change a server's devices: its volumes and ports.
pub fn attached_subjects(reader: &Reader<'_>, server: &Server) -> Result<Vec<String>, DecodeError> {
    let id = server.id.to_string();
    let volumes = reader.by::<Attachment>(attachment::BY_SERVER, &id);
    let mut attached_subjects =
        volumes.map(|found| Ok(found?.0.volume.to_string())).collect::<Result<Vec<_>, DecodeError>>()?;
    let ports = networks::ports_of(reader, server.id.guest()).unwrap_or_default();
    attached_subjects.extend(ports.iter().map(|(port, _)| port.id.to_string()));
    Ok(attached_subjects)
}

/// Makes `txn` conditional on no operation running on a server's volumes and ports; fails if one is running.
///
/// `txn` must replace the server's record. That guards the volumes beyond `GUARDED_SUBJECTS_MAX`, because a request to
/// attach, detach or extend a volume writes the record too.
pub fn require_attachments_idle(reader: &Reader<'_>, server: &Server, txn: &mut Txn) -> Result<(), AcceptError> {
    // Ports are listed last, and each needs its precondition.
    for (number, part) in attached_subjects(reader, server)?.into_iter().rev().enumerate() {
        if reader.entry(&busy_key(&part)).is_some() {
            let text = format!(
                "An operation is in progress on the volume or port {part} of the server; try again when it has \
                 finished"
            );
            return Err(AcceptError::Conflict(text));
        }
        if number < GUARDED_SUBJECTS_MAX {
            txn.absent(busy_key(&part));
        }
    }
    Ok(())
}

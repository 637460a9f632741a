//! The state of a server after the coordinator has refused its operation.

use coordinator::workflow::refusal_fault;
use store::{Reader, Record, Txn};
use world::Wall;

use crate::accept::charge::refund_ports;
use crate::server::{Fault, Server, ServerId, State, VmState};

/// Ends the task of the server `subject`, and puts it into error if it was being built. Its claims stay until it is
/// deleted.
pub(crate) fn record_failure(reader: &Reader<'_>, subject: &str, now: Wall, txn: &mut Txn) {
    let Ok(id) = subject.parse::<ServerId>() else { return };
    let Ok(Some((mut server, revision))) = reader.get::<Server>(&id) else { return };
    if server.state.kind() == VmState::Building {
        server.state = State::Error(Some(Fault::internal(refusal_fault(), now)));
        // The deletion refunds only the ports that exist.
        if networks::ports_of(reader, id.guest()).is_ok_and(|ports| ports.is_empty()) {
            refund_ports(&server, txn);
        }
    } else if server.task.is_none() || server.is_changing() {
        // Only the undo of a migration or a rebuild can tell the server's state.
        return;
    }
    // The task of a waiting operation stays.
    server.task = server.task.filter(|_| coordinator::record::waits(reader, subject));
    server.updated = now;
    txn.replace(server.key(), revision, server.encode());
}

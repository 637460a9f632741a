//! The [summaries](store::list_index) of existing servers, by which long lists are sorted and searched.

use store::list_index::{Column, summary_term};

use crate::server::Server;

/// The index of the summaries.
pub const INDEX: &str = "server summaries";
/// [`Server::vm_state`]
pub const VM_STATE: Column = Column::DETAILS[0];
/// [`Server::status`]
pub const STATUS: Column = Column::DETAILS[1];
/// The name of its node; empty if it has none.
pub const NODE: Column = Column::DETAILS[2];
/// The id of its flavor.
pub const FLAVOR: Column = Column::DETAILS[3];

/// The term of a server in [`INDEX`].
pub fn term(server: &Server) -> String {
    let node = server.node.as_deref().unwrap_or_default();
    let details = [server.vm_state(), server.status(), node, server.flavor.id.as_str()];
    summary_term(server.project.as_str(), server.created, details, &server.name)
}

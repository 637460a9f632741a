//! In a new cell, no server stays off without a request once all hosts are back.

use servers::Server;
use servers::server::OutageStage;
use store::Record;

use crate::cell::Cell;

/// The servers that the cell has yet to start. Large cells are not searched, because this is polled.
pub(crate) fn pending(cell: &Cell) -> Vec<String> {
    if !cell.size.upgraded || cell.size.large {
        return Vec::new();
    }
    let entries = cell.store.durable().range(&Server::all(), usize::MAX).entries;
    let servers = entries.iter().filter_map(|(_, entry)| Server::decode_entry(entry).ok());
    let down =
        servers.filter(|(server, _)| server.outage_in(OutageStage::Down).is_some_and(|outage| outage.hold.is_none()));
    down.map(|(server, _)| format!("{} is not restarted: {:?}", server.name, server.outage)).collect()
}

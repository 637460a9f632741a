//! Makes nodes serve a server's changed metadata documents.

use networks::Port;
use store::{Reader, Record, Txn};

use crate::server::ServerId;

/// Rewrites the server's ports unchanged. Their descriptions contain the metadata documents, and a description is
/// pushed to nodes when the port's record is written.
pub(crate) fn touch_ports(reader: &Reader<'_>, id: ServerId, txn: &mut Txn) {
    let ports: Vec<(Port, _)> = networks::ports_of(reader, id.guest()).unwrap_or_default();
    // A transaction fits only a few ports; the others are pushed with their next change.
    for (port, revision) in ports.into_iter().take(8) {
        let key = port.key();
        if txn.ops.iter().all(|op| *op.key() != key) {
            txn.replace(key, revision, port.encode());
        }
    }
}

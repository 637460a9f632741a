//! The record of a server on a node, and the conditions for its correction.

use coordinator::record::busy_key;
use store::{Reader, Record, Revision, Txn};
use volumes::volume::BY_HOST;
use volumes::{Attachment, VolumeRecord};

use super::DeferReason;
use crate::location::BY_NODE;
use crate::server::Server;

/// A server's record, as it was before the inventory.
pub(super) struct PlacedServer {
    pub(super) server: Server,
    pub(super) revision: Revision,
    was_busy: bool,
}

impl PlacedServer {
    pub(super) fn all_on(reader: &Reader<'_>, node: &str) -> Vec<PlacedServer> {
        PlacedServer::collect(reader, reader.by::<Server>(BY_NODE, node).flatten())
    }

    /// The servers on `node`, and those on other nodes that boot from its disk.
    pub(super) fn all_depending_on(reader: &Reader<'_>, node: &str) -> Vec<PlacedServer> {
        let importers = reader.by::<VolumeRecord>(BY_HOST, node).flatten().filter_map(|(volume, _)| {
            let root = reader.get::<Attachment>(&volume.id).ok()?.filter(|(it, _)| it.is_root)?.0;
            let server = reader.get::<Server>(&root.server.into()).ok()?;
            server.filter(|(server, _)| server.node.as_deref().is_some_and(|own| own != node))
        });
        PlacedServer::collect(reader, reader.by::<Server>(BY_NODE, node).flatten().chain(importers))
    }

    fn collect(reader: &Reader<'_>, servers: impl Iterator<Item = (Server, Revision)>) -> Vec<PlacedServer> {
        servers
            .map(|(server, revision)| PlacedServer {
                was_busy: reader.entry(&busy_key(&server.id.to_string())).is_some(),
                server,
                revision,
            })
            .collect()
    }

    /// Fails if an operation may have caused the difference from the inventory.
    pub(super) fn require_idle(&self, reader: &Reader<'_>) -> Result<(), DeferReason> {
        let server = &self.server;
        let is_unchanged = reader.entry(&server.key()).is_some_and(|entry| entry.modified == self.revision);
        let is_busy = self.was_busy || reader.entry(&busy_key(&server.id.to_string())).is_some();
        if !is_unchanged || is_busy || server.task.is_some() {
            return Err(DeferReason(format!("server {} is busy", server.id)));
        }
        Ok(())
    }

    /// Adds `next` to `txn`, if the server is idle.
    pub(super) fn replace(&self, reader: &Reader<'_>, next: &Server, txn: &mut Txn) -> Result<(), DeferReason> {
        self.require_idle(reader)?;
        txn.absent(busy_key(&next.id.to_string())).replace(next.key(), self.revision, next.encode());
        Ok(())
    }
}

//! Maintains a node's peers: the nodes on which its networks, and those routed to them, have ports.
//!
//! A peer's record arrives with each network that it joins, and the newest one wins. The peer is dropped with its last
//! port in them. A saved underlay of format 2 lists all nodes instead, and none is dropped before the first update.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::description::Underlay;
use super::peers::{CHUNKS, Form, Peers, Position, insert_tightly};
use super::record::PeerRecord;

/// The effect of one request on a [`PeerTable`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerChanges {
    /// Whether all networks are affected, by the node's own endpoints.
    pub transport: bool,
    /// The nodes with ports in its networks whose endpoints have changed.
    pub endpoints: Vec<Arc<str>>,
    /// Whether peers were added or dropped.
    pub membership: bool,
}

/// A node's underlay, with the number of remote ports that need each peer.
#[derive(Clone, Debug, Default)]
pub struct PeerTable {
    underlay: Arc<Underlay>,
    /// The references of each peer, at its position. They are not in the underlay, whose versions drivers retain.
    references: Vec<Vec<u32>>,
    /// Peers that [`PeerTable::finish`] drops, unless they have a reference by then.
    unreferenced: Vec<Arc<str>>,
    /// The peers that were added since the last [`PeerTable::finish`].
    added: BTreeSet<Arc<str>>,
    changes: PeerChanges,
}

impl PeerTable {
    /// Restores a saved underlay, without references.
    pub fn new(saved: Underlay) -> PeerTable {
        let mut peers = saved.peers;
        (peers.version, peers.has_all_networks) = (0, false);
        let references = no_references(&peers);
        let underlay = Arc::new(Underlay { peers, ..saved });
        let mut table = PeerTable { underlay, references, ..PeerTable::default() };
        table.check_all();
        table
    }

    /// The current underlay.
    pub fn underlay(&self) -> &Arc<Underlay> {
        &self.underlay
    }

    /// Applies the node's own endpoints. At the same revision the later update wins: the configuration may have changed
    /// in between.
    pub fn set_underlay(&mut self, update: Underlay) {
        let known = Arc::clone(&self.underlay);
        if update.revision < known.revision {
            return;
        }
        let mut peers = known.peers.clone();
        (peers.form, peers.is_simulated) = (update.peers.form, update.peers.is_simulated);
        peers.version += 1;
        self.underlay = Arc::new(Underlay { peers, ..update });
        let now = &self.underlay;
        let transport = |underlay: &Underlay| (underlay.own, underlay.tunnel_port, underlay.tunnel_mtu);
        self.changes.transport |= transport(now) != transport(&known) || now.peers != known.peers;
        if known.peers.form == Form::Listed {
            self.check_all();
        }
    }

    /// Applies a peer's record, unless a newer one is known.
    pub fn describe(&mut self, record: &PeerRecord) {
        let peers = &self.underlay.peers;
        let position = match peers.find(record.name()) {
            Ok(position) => position,
            Err(position) => {
                self.unreferenced.push(Arc::clone(record.name()));
                return self.add(position, record.clone());
            }
        };
        let known = peers.at(position);
        if known.0.revision >= record.0.revision {
            return;
        }
        if peers.endpoints(known) != peers.endpoints(record) && !self.added.contains(record.name()) {
            self.changes.endpoints.push(Arc::clone(record.name()));
        }
        self.peers_mut().put(record.clone());
    }

    /// Notes this many more `ports` on `node`.
    pub fn acquire(&mut self, node: &str, ports: u32) {
        let position = self.find_or_add(node);
        *self.references_mut(position) += ports;
    }

    /// Notes one port less on `node`.
    pub fn release(&mut self, node: &str) {
        let Ok(position) = self.underlay.peers.find(node) else { return };
        let references = self.references_mut(position);
        *references = references.saturating_sub(1);
        if *references == 0 {
            self.unreferenced.push(Arc::clone(self.underlay.peers.at(position).name()));
        }
    }

    /// Whether [`PeerTable::mark_complete`] was called.
    pub fn is_complete(&self) -> bool {
        self.underlay.peers.has_all_networks
    }

    /// Notes that the peers of all networks have arrived. The driver then removes those that only an earlier process had.
    pub fn mark_complete(&mut self) {
        if !self.is_complete() {
            self.peers_mut().has_all_networks = true;
            self.changes.membership = true;
        }
    }

    /// Drops the peers that no port needs, and returns the changes since the last call.
    pub fn finish(&mut self) -> PeerChanges {
        let is_list = self.underlay.peers.form == Form::Listed;
        for name in std::mem::take(&mut self.unreferenced) {
            let Ok(position) = self.underlay.peers.find(&name) else { continue };
            if *self.references_mut(position) > 0 || (is_list && self.underlay.peers.get(&name).is_some()) {
                continue;
            }
            self.peers_mut().remove(position);
            self.references[position.chunk].remove(position.index);
            self.changes.membership |= !self.added.remove(&name);
        }
        self.changes.membership |= !std::mem::take(&mut self.added).is_empty();
        self.changes.membership &= !is_list;
        std::mem::take(&mut self.changes)
    }

    fn find_or_add(&mut self, node: &str) -> Position {
        let found = self.underlay.peers.find(node);
        found.unwrap_or_else(|position| {
            self.add(position, PeerRecord::listed(node, None));
            position
        })
    }

    fn add(&mut self, position: Position, record: PeerRecord) {
        self.added.insert(Arc::clone(record.name()));
        self.peers_mut().put(record);
        self.references.resize_with(CHUNKS, Vec::new);
        insert_tightly(&mut self.references[position.chunk], position.index, 0);
    }

    fn references_mut(&mut self, position: Position) -> &mut u32 {
        &mut self.references[position.chunk][position.index]
    }

    fn check_all(&mut self) {
        let all = self.underlay.peers.records().zip(self.references.iter().flatten());
        self.unreferenced.extend(all.filter(|(_, count)| **count == 0).map(|(record, _)| Arc::clone(record.name())));
    }

    /// Starts the next version.
    fn peers_mut(&mut self) -> &mut Peers {
        let peers = &mut Arc::make_mut(&mut self.underlay).peers;
        peers.version += 1;
        peers
    }
}

fn no_references(peers: &Peers) -> Vec<Vec<u32>> {
    (0..CHUNKS).map(|chunk| vec![0; peers.chunk(chunk).len()]).collect()
}

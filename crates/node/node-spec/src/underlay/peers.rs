//! The peers of one node, as a map whose versions share all chunks that did not change.
//!
//! Copying it, changing one peer, and comparing two versions thus cost little even with thousands of peers.

use std::fmt;
use std::sync::Arc;

use super::record::{Peer, PeerRecord, hash_of};

pub(super) const CHUNKS: usize = 64;

/// Selects the endpoints of a record that a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// Already selected, as in a saved underlay of format 2, which lists all nodes.
    #[default]
    Listed,
    /// None: the node has no endpoint itself.
    Isolated,
    Plain,
    Encrypted,
}

/// The position of a record.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) chunk: usize,
    pub(super) index: usize,
}

/// The endpoints of other nodes, by name.
#[derive(Clone, Default)]
pub struct Peers {
    pub(super) form: Form,
    pub(super) is_simulated: bool,
    /// Counts the changes that a [`super::PeerTable`] has made.
    pub(super) version: u64,
    /// Whether the peers of all networks have arrived.
    pub(super) has_all_networks: bool,
    /// Empty, or [`CHUNKS`] lists that are ordered by hash and name.
    chunks: Vec<Arc<Vec<PeerRecord>>>,
}

/// A peer whose endpoints differ between two versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerDifference<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its endpoints in the earlier version.
    pub before: Option<&'a Peer>,
    /// Its endpoints in the later version.
    pub now: Option<&'a Peer>,
}

fn search(chunk: &[PeerRecord], hash: u32, name: &str) -> Result<usize, usize> {
    chunk.binary_search_by(|record| record.0.hash.cmp(&hash).then_with(|| (**record.name()).cmp(name)))
}

/// Inserts into a list that grows by an eighth: doubling would leave a third of the memory unused.
pub(super) fn insert_tightly<T>(list: &mut Vec<T>, index: usize, value: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(list.len() / 8 + 1);
    }
    list.insert(index, value);
}

impl Peers {
    /// No peers yet: they arrive with the port locations of networks. `own` are the endpoints of the node itself.
    pub fn of_networks(own: Option<&Peer>, is_simulated: bool) -> Peers {
        Peers::with_form(own.map(|own| own.tunnel.is_some()), is_simulated)
    }

    /// `is_encrypted` is `None` for a node without an endpoint.
    pub(super) fn with_form(is_encrypted: Option<bool>, is_simulated: bool) -> Peers {
        let form = match is_encrypted {
            None => Form::Isolated,
            Some(false) => Form::Plain,
            Some(true) => Form::Encrypted,
        };
        Peers { form, is_simulated, ..Peers::default() }
    }

    /// The endpoints of the node `name`, if it is reachable.
    pub fn get(&self, name: &str) -> Option<&Peer> {
        self.endpoints(self.at(self.find(name).ok()?))
    }

    /// All reachable peers, in an arbitrary but fixed order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Peer)> {
        self.records().filter_map(|record| Some((&**record.name(), self.endpoints(record)?)))
    }

    /// The endpoints of all reachable peers.
    pub fn values(&self) -> impl Iterator<Item = &Peer> {
        self.iter().map(|(_, peer)| peer)
    }

    /// Whether no peer is reachable.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Sets the endpoints of the node `name`.
    pub fn insert(&mut self, name: &str, peer: Peer) {
        self.put(PeerRecord::listed(name, Some(peer)));
    }

    /// Whether a node that is missing is known not to be a peer. After an agent's restart, peers arrive network by network.
    pub fn is_complete(&self) -> bool {
        self.form == Form::Listed || self.has_all_networks
    }

    /// Whether this is an earlier version of `other`.
    pub fn is_older_than(&self, other: &Peers) -> bool {
        self.version < other.version
    }

    /// The peers whose endpoints differ from those in `before`.
    pub fn differences<'a>(&'a self, before: &'a Peers) -> Vec<PeerDifference<'a>> {
        let is_same_form = (self.form, self.is_simulated) == (before.form, before.is_simulated);
        let mut differences = Vec::new();
        for index in 0..CHUNKS {
            let (had, has) = (before.chunk(index), self.chunk(index));
            if is_same_form && std::ptr::eq(had, has) {
                continue;
            }
            let find = |chunk: &'a [PeerRecord], record: &PeerRecord| {
                search(chunk, record.0.hash, record.name()).ok().map(|index| &chunk[index])
            };
            let present = has.iter().map(|record| (record, find(had, record), Some(record)));
            let removed = had.iter().filter(|record| find(has, record).is_none());
            for (record, was, is) in present.chain(removed.map(|record| (record, Some(record), None))) {
                let (was, is) = (was.and_then(|was| before.endpoints(was)), is.and_then(|is| self.endpoints(is)));
                if was != is {
                    differences.push(PeerDifference { name: record.name(), before: was, now: is });
                }
            }
        }
        differences
    }

    pub(super) fn endpoints<'a>(&self, record: &'a PeerRecord) -> Option<&'a Peer> {
        let content = &*record.0;
        let is_usable = content.is_simulated == self.is_simulated;
        match self.form {
            Form::Listed if content.packed.is_none() => content.plain.as_ref().or(content.encrypted.as_ref()),
            Form::Listed | Form::Isolated => None,
            Form::Plain => content.plain.as_ref().filter(|_| is_usable),
            Form::Encrypted => content.encrypted.as_ref().filter(|_| is_usable),
        }
    }

    pub(super) fn chunk(&self, index: usize) -> &[PeerRecord] {
        self.chunks.get(index).map(|chunk| chunk.as_slice()).unwrap_or_default()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &PeerRecord> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    /// The position of the record of `name`, or else the position at which it belongs.
    pub(super) fn find(&self, name: &str) -> Result<Position, Position> {
        let hash = hash_of(name);
        let chunk = (hash ^ (hash >> 16)) as usize % CHUNKS;
        let position = |index| Position { chunk, index };
        search(self.chunk(chunk), hash, name).map(position).map_err(position)
    }

    pub(super) fn at(&self, position: Position) -> &PeerRecord {
        &self.chunk(position.chunk)[position.index]
    }

    /// Adds or replaces a record.
    pub(super) fn put(&mut self, record: PeerRecord) {
        if self.chunks.is_empty() {
            self.chunks.resize(CHUNKS, Arc::default());
        }
        match self.find(record.name()) {
            Ok(Position { chunk, index }) => Arc::make_mut(&mut self.chunks[chunk])[index] = record,
            Err(Position { chunk, index }) => insert_tightly(Arc::make_mut(&mut self.chunks[chunk]), index, record),
        }
    }

    pub(super) fn remove(&mut self, position: Position) {
        Arc::make_mut(&mut self.chunks[position.chunk]).remove(position.index);
    }
}

impl FromIterator<(String, Peer)> for Peers {
    fn from_iter<I: IntoIterator<Item = (String, Peer)>>(listed: I) -> Peers {
        let mut peers = Peers::default();
        listed.into_iter().for_each(|(name, peer)| peers.insert(&name, peer));
        peers
    }
}

impl PartialEq for Peers {
    fn eq(&self, other: &Peers) -> bool {
        (self.form, self.is_simulated) == (other.form, other.is_simulated) && self.differences(other).is_empty()
    }
}

impl Eq for Peers {}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

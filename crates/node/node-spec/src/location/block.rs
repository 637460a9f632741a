//! The form of port locations in memory: immutable blocks of a few ports, about 35 bytes for each.
//!
//! A block is the number of its ports, their ids, and their fields. Ports that arrive together are alike, so a port
//! stores only how it differs from its predecessor: a byte with a bit for each differing field, then for each such
//! field a byte with the lengths of the common prefix and of the rest, and that rest. Blocks never leave the process.

use std::net::IpAddr;
use std::sync::Arc;

use world::ids::uuid::Uuid;

use crate::ids::PortId;
use crate::packed::PackedAddresses;

/// The most ports in a block: one for each bit of [`Block::live`].
pub(super) const BLOCK_PORTS: usize = 32;
const FIELDS: usize = 6;
/// The most that half a byte holds. As the length of a rest, it means that the true length follows.
const NIBBLE_MAX: usize = 15;

/// A guest's port on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortLocation {
    /// The port.
    pub port: PortId,
    /// The node that it is on.
    pub node: Arc<str>,
    /// Its MAC address.
    pub mac: [u8; 6],
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// The host name assigned to its guest.
    pub host_name: String,
    /// The domain of the host name, without a trailing dot; empty: the network's domain.
    pub domain: String,
    /// The owning project; empty: unknown, so the name does not resolve for any guest.
    pub project: String,
}

/// A borrowed [`PortLocation`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub(super) port: PortId,
    pub(super) mac: [u8; 6],
    pub(super) node: &'a [u8],
    /// In the form of [`PackedAddresses`].
    pub(super) addresses: &'a [u8],
    pub(super) host_name: &'a [u8],
    pub(super) domain: &'a [u8],
    pub(super) project: &'a [u8],
}

/// A text field of a record. It was a string when it was stored.
pub(super) fn text(field: &[u8]) -> &str {
    std::str::from_utf8(field).unwrap_or_default()
}

impl Record<'_> {
    pub(super) fn to_location(self) -> PortLocation {
        PortLocation {
            port: self.port,
            node: text(self.node).into(),
            mac: self.mac,
            addresses: PackedAddresses::new(self.addresses).unwrap_or_default().iter().collect(),
            host_name: text(self.host_name).to_owned(),
            domain: text(self.domain).to_owned(),
            project: text(self.project).to_owned(),
        }
    }
}

/// Some ports of a network.
#[derive(Clone, Default)]
pub(super) struct Block {
    pub(super) bytes: Arc<[u8]>,
    /// A bit for each port that has not been removed.
    pub(super) live: u32,
}

impl Block {
    /// The ids and the fields.
    fn parts(&self) -> (&[[u8; 16]], &[u8]) {
        let Some((count, rest)) = self.bytes.split_first() else { return (&[], &[]) };
        let (ids, fields) = rest.split_at(usize::from(*count) * 16);
        (ids.as_chunks().0, fields)
    }

    /// The live ports, each with its bit.
    pub(super) fn ports(&self) -> impl Iterator<Item = (u32, PortId)> {
        let ids = self.parts().0.iter().enumerate();
        let ports = ids.map(|(index, id)| (1_u32 << index, PortId::from_uuid(Uuid::from_bytes(*id))));
        ports.filter(move |(bit, _)| self.live & bit != 0)
    }

    /// Calls `visit` with the bit and the record of each port in the mask `wanted`.
    pub(super) fn read(&self, wanted: u32, mut visit: impl FnMut(u32, Record<'_>)) {
        let (ids, mut rest) = self.parts();
        let mut fields: [Vec<u8>; FIELDS] = Default::default();
        for (index, id) in ids.iter().enumerate().take_while(|(index, _)| wanted >> index != 0) {
            read_fields(&mut rest, &mut fields).expect("a block is written by its builder");
            let bit = 1_u32 << index;
            if wanted & bit != 0 {
                let [mac, node, addresses, host_name, domain, project] = fields.each_ref().map(Vec::as_slice);
                let (port, mac) = (PortId::from_uuid(Uuid::from_bytes(*id)), mac.try_into().unwrap_or_default());
                visit(bit, Record { port, mac, node, addresses, host_name, domain, project });
            }
        }
    }
}

/// Turns the fields of a port into those of the next one.
fn read_fields(rest: &mut &[u8], fields: &mut [Vec<u8>; FIELDS]) -> Option<()> {
    let differing = *rest.split_off_first()?;
    for (_, field) in fields.iter_mut().enumerate().filter(|(index, _)| differing & (1_u8 << index) != 0) {
        let lengths = usize::from(*rest.split_off_first()?);
        let mut length = lengths & NIBBLE_MAX;
        if length == NIBBLE_MAX {
            length = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?) as usize;
        }
        field.truncate(lengths >> 4);
        field.extend_from_slice(rest.split_off(..length)?);
    }
    Some(())
}

/// Builds one block after another.
#[derive(Default)]
pub(super) struct BlockBuilder {
    ids: Vec<[u8; 16]>,
    encoded: Vec<u8>,
    previous: [Vec<u8>; FIELDS],
}

impl BlockBuilder {
    pub(super) fn count(&self) -> usize {
        self.ids.len()
    }

    /// Adds a port. The block must have fewer than [`BLOCK_PORTS`].
    pub(super) fn push(&mut self, record: &Record<'_>) {
        self.ids.push(*record.port.as_uuid().as_bytes());
        let Record { port: _, mac, node, addresses, host_name, domain, project } = *record;
        let fields = [mac.as_slice(), node, addresses, host_name, domain, project];
        let differing = self.encoded.len();
        self.encoded.push(0);
        for (index, (field, previous)) in fields.into_iter().zip(&mut self.previous).enumerate() {
            if field == previous.as_slice() {
                continue;
            }
            self.encoded[differing] |= 1 << index;
            let pairs = field.iter().zip(previous.iter()).take(NIBBLE_MAX);
            let common = pairs.take_while(|(one, other)| one == other).count();
            let rest = &field[common..];
            self.encoded.push(((common << 4) | rest.len().min(NIBBLE_MAX)) as u8);
            if rest.len() >= NIBBLE_MAX {
                // A message is far smaller than 4 GiB.
                self.encoded.extend_from_slice(&(rest.len() as u32).to_le_bytes());
            }
            self.encoded.extend_from_slice(rest);
            previous.truncate(common);
            previous.extend_from_slice(rest);
        }
    }

    /// Returns the block, which must have a port, and starts the next one.
    pub(super) fn finish(&mut self) -> Block {
        let count = self.ids.len();
        let bytes = [&[count as u8][..], self.ids.as_flattened(), self.encoded.as_slice()].concat().into();
        self.ids.clear();
        self.encoded.clear();
        self.previous.iter_mut().for_each(Vec::clear);
        Block { bytes, live: u32::MAX >> (BLOCK_PORTS - count) }
    }
}

//! The form of port locations in memory: immutable blocks of a few ports, about 30 bytes for each.
//!
//! Ports that arrive together are alike, so a block stores the common prefix of each field once. It consists of the
//! number of its ports, their ids, the prefix and width of each field, and then the rests of each port's fields. Coordinators
//! also send blocks (`PortBatch`), so their layout is part of the protocol.

use std::net::IpAddr;
use std::sync::Arc;

use world::ids::uuid::Uuid;

use crate::ids::PortId;
use crate::packed::{PackedAddresses, PackedPort, put_varint, put_with_length, take_varint, take_with_length};

/// The most ports in a block: one for each bit of [`Block::live`].
pub(super) const BLOCK_PORTS: usize = 32;
const FIELDS: usize = 6;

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

impl PortLocation {
    /// The location of a port without addresses or names.
    pub fn minimal(port: PortId, node: Arc<str>, mac: [u8; 6]) -> PortLocation {
        PortLocation {
            port,
            node,
            mac,
            addresses: Vec::new(),
            host_name: String::new(),
            domain: String::new(),
            project: String::new(),
        }
    }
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

impl<'a> Record<'a> {
    fn of(port: PortId, [mac, node, addresses, host_name, domain, project]: [&'a [u8]; FIELDS]) -> Record<'a> {
        Record { port, mac: mac.try_into().unwrap_or_default(), node, addresses, host_name, domain, project }
    }

    /// A port of an update that has these `names`.
    pub(super) fn from_packed(port: &PackedPort<'a>, names: &'a [String]) -> Record<'a> {
        Record {
            port: port.port,
            mac: port.mac,
            node: names[port.node].as_bytes(),
            addresses: port.addresses.as_bytes(),
            host_name: port.host_name.as_bytes(),
            domain: names[port.domain].as_bytes(),
            project: names[port.project].as_bytes(),
        }
    }

    fn fields(&self) -> [&[u8]; FIELDS] {
        [&self.mac, self.node, self.addresses, self.host_name, self.domain, self.project]
    }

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

/// The common prefix of a field, and the length of its rests if they all have the same.
type Column<'a> = (&'a [u8], Option<usize>);

fn take_columns<'a>(rest: &mut &'a [u8]) -> Option<[Column<'a>; FIELDS]> {
    let mut columns: [Column<'a>; FIELDS] = Default::default();
    for column in &mut columns {
        *column = (take_with_length(rest)?, take_varint(rest)?.checked_sub(1));
    }
    Some(columns)
}

/// Some ports of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) bytes: Arc<[u8]>,
    /// A bit for each port that has not been removed.
    pub(super) live: u32,
}

impl Block {
    /// Encodes at least one and at most [`BLOCK_PORTS`] records. `buffer` is scratch space.
    pub(super) fn of(records: &[Record<'_>], buffer: &mut Vec<u8>) -> Block {
        let first = records[0].fields();
        let (mut common, mut is_uniform) = (first.map(<[u8]>::len), [true; FIELDS]);
        buffer.clear();
        buffer.push(records.len() as u8);
        for record in records {
            buffer.extend_from_slice(record.port.as_uuid().as_bytes());
            for (index, field) in record.fields().into_iter().enumerate() {
                // The ports of an update share their names.
                if !std::ptr::eq(field, first[index]) {
                    let pairs = first[index][..common[index]].iter().zip(field);
                    common[index] = pairs.take_while(|(one, other)| one == other).count();
                    is_uniform[index] &= field.len() == first[index].len();
                }
            }
        }
        for (index, field) in first.into_iter().enumerate() {
            put_with_length(&field[..common[index]], buffer);
            // The length of all rests, plus one; 0: each has its own.
            put_varint(if is_uniform[index] { field.len() - common[index] + 1 } else { 0 }, buffer);
        }
        for record in records {
            for (index, field) in record.fields().into_iter().enumerate() {
                let rest = &field[common[index]..];
                if !is_uniform[index] {
                    put_with_length(rest, buffer);
                } else if !rest.is_empty() {
                    buffer.extend_from_slice(rest);
                }
            }
        }
        Block { bytes: buffer.as_slice().into(), live: u32::MAX >> (BLOCK_PORTS - records.len()) }
    }

    /// Validates the layout of a received block.
    pub(super) fn decode(bytes: &[u8]) -> Option<Block> {
        let count = usize::from(*bytes.first()?);
        let mut rest = bytes.get(1 + count * 16..).filter(|_| (1..=BLOCK_PORTS).contains(&count))?;
        let columns = take_columns(&mut rest)?;
        for _ in 0..count {
            for (_, width) in &columns {
                let width = width.or_else(|| take_varint(&mut rest))?;
                rest = rest.get(width..)?;
            }
        }
        rest.is_empty().then(|| Block { bytes: bytes.into(), live: u32::MAX >> (BLOCK_PORTS - count) })
    }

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
    pub(super) fn read(&self, wanted: u32, visit: impl FnMut(u32, Record<'_>)) {
        if wanted != 0 {
            self.try_read(wanted, visit).expect("a block was encoded or validated here");
        }
    }

    fn try_read(&self, wanted: u32, mut visit: impl FnMut(u32, Record<'_>)) -> Option<()> {
        let (ids, mut rest) = self.parts();
        let columns = take_columns(&mut rest)?;
        let mut fields = columns.map(|(prefix, _)| prefix.to_vec());
        for (index, id) in ids.iter().enumerate().take_while(|(index, _)| wanted >> index != 0) {
            for (field, (prefix, width)) in fields.iter_mut().zip(columns) {
                let width = width.or_else(|| take_varint(&mut rest))?;
                field.truncate(prefix.len());
                field.extend_from_slice(rest.split_off(..width)?);
            }
            let bit = 1_u32 << index;
            if wanted & bit != 0 {
                visit(bit, Record::of(PortId::from_uuid(Uuid::from_bytes(*id)), fields.each_ref().map(Vec::as_slice)));
            }
        }
        Some(())
    }
}

/// Copies of the records of blocks that are dissolved.
#[derive(Default)]
pub(super) struct RecordBuffer {
    /// Each port with the lengths of its fields.
    ports: Vec<(PortId, [usize; FIELDS])>,
    fields: Vec<u8>,
}

impl RecordBuffer {
    /// Adds the live ports of `block`.
    pub(super) fn add(&mut self, block: &Block) {
        self.ports.reserve(BLOCK_PORTS);
        self.fields.reserve(block.bytes.len() * 2);
        block.read(block.live, |_, record| {
            self.ports.push((record.port, record.fields().map(<[u8]>::len)));
            record.fields().into_iter().for_each(|field| self.fields.extend_from_slice(field));
        });
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let mut rest = self.fields.as_slice();
        self.ports.iter().map(move |(port, lengths)| {
            Record::of(*port, lengths.map(|length| rest.split_off(..length).unwrap_or_default()))
        })
    }
}

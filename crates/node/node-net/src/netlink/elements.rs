//! Atomic, per-element updates of nftables sets.

use std::io;

use ipnet::IpNet;
use netlink_packet_core::{NLA_F_NESTED as NESTED, NLM_F_CREATE};

use super::{Message, NetlinkSocket, attribute, batches, octets};

/// Elements per message: few enough to always fit in a 64 KiB list.
const ELEMENTS_PER_MESSAGE: usize = 512;
/// The nftables subsystem id, for the messages below.
const TABLES: u8 = 10;
const BEGIN: u16 = 16;
const END: u16 = 17;
const ADD: u16 = (TABLES as u16) << 8 | 12;
const DELETE: u16 = (TABLES as u16) << 8 | 14;
/// The `inet` table family (IPv4 and IPv6).
const INET: u8 = 1;
const NETDEV: u8 = 5;
/// Attributes of element lists, elements and keys.
const TABLE: u16 = 1;
const SET: u16 = 2;
const ELEMENTS: u16 = 3 | NESTED;
const ELEMENT: u16 = 1 | NESTED;
const KEY: u16 = 1 | NESTED;
const VALUE: u16 = 1;
const FLAGS: u16 = 3;
const ENDS_RANGE: u32 = 1;

/// A set element in the kernel's representation.
pub(crate) struct Element {
    key: Vec<u8>,
    /// Whether it is the exclusive end of an interval.
    ends_range: bool,
}

impl Element {
    /// Concatenates the parts, each padded to a multiple of 4 bytes.
    pub(crate) fn of(parts: &[&[u8]]) -> Element {
        let mut key = Vec::with_capacity(32);
        for part in parts {
            key.extend_from_slice(part);
            key.resize(key.len().next_multiple_of(4), 0);
        }
        Element { key, ends_range: false }
    }

    /// An address range in an interval set: its start and, unless it ends at the highest address, its exclusive end.
    pub(crate) fn range(range: IpNet) -> impl Iterator<Item = Element> {
        let mut end = octets(range.broadcast());
        let last = end.iter().rposition(|byte| *byte != u8::MAX);
        if let Some(last) = last {
            end[last] += 1;
            end[last + 1..].fill(0);
        }
        let end = last.map(|_| Element { key: end, ends_range: true });
        [Element::of(&[&octets(range.network())])].into_iter().chain(end)
    }

    fn append_to(&self, list: &mut Vec<u8>) {
        let mut element = if self.ends_range { attribute(FLAGS, &ENDS_RANGE.to_be_bytes()) } else { Vec::new() };
        element.extend(attribute(KEY, &attribute(VALUE, &self.key)));
        list.extend(attribute(ELEMENT, &element));
    }
}

/// Changes to the sets of one table.
pub(crate) struct Change<'a> {
    family: u8,
    table: &'a str,
    messages: Vec<Message>,
}

impl<'a> Change<'a> {
    pub(crate) fn of(table: &'a str) -> Change<'a> {
        Change { family: INET, table, messages: Vec::new() }
    }

    /// The same for a table of the `netdev` family.
    pub(crate) fn of_netdev(table: &'a str) -> Change<'a> {
        Change { family: NETDEV, ..Change::of(table) }
    }

    /// Removes all elements.
    pub(crate) fn clear(&mut self, set: &str) {
        self.messages.push(self.message(DELETE, 0, set));
    }

    /// Removes existing elements.
    pub(crate) fn delete(&mut self, set: &str, elements: impl IntoIterator<Item = Element>) {
        self.list(DELETE, 0, set, elements);
    }

    /// Adds elements; some may be there already.
    pub(crate) fn add(&mut self, set: &str, elements: impl IntoIterator<Item = Element>) {
        self.list(ADD, NLM_F_CREATE, set, elements);
    }

    fn message(&self, kind: u16, flags: u16, set: &str) -> Message {
        let name = |text: &str| [text.as_bytes(), &[0]].concat();
        Message::new(kind, flags, vec![self.family, 0, 0, 0]).with(TABLE, &name(self.table)).with(SET, &name(set))
    }

    fn list(&mut self, kind: u16, flags: u16, set: &str, elements: impl IntoIterator<Item = Element>) {
        let mut elements = elements.into_iter().peekable();
        while elements.peek().is_some() {
            let mut list = Vec::new();
            elements.by_ref().take(ELEMENTS_PER_MESSAGE).for_each(|element| element.append_to(&mut list));
            self.messages.push(self.message(kind, flags, set).with(ELEMENTS, &list));
        }
    }

    /// Applies the changes in this thread's namespace: atomically, unless they exceed one write.
    pub(crate) fn apply(self) -> io::Result<()> {
        let socket = NetlinkSocket::open(libc::NETLINK_NETFILTER)?;
        let edge = |kind| Message::new(kind, 0, vec![0, 0, 0, TABLES]);
        for mut batch in batches(self.messages) {
            batch.insert(0, edge(BEGIN));
            socket.transfer(batch, Some(edge(END)))?;
        }
        Ok(())
    }
}

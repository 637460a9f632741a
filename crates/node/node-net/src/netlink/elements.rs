//! Atomic, per-element updates of nftables sets and maps, and of the chains that their elements name.

use std::{fmt, io};

use ipnet::IpNet;
use netlink_packet_core::{NLA_F_NESTED as NESTED, NLM_F_CREATE, NLM_F_EXCL};

use super::{BATCH_BYTES_MAX, Message, NetlinkSocket, attribute, batches, octets};

/// Elements per message: few enough to always fit in a 64 KiB list.
const ELEMENTS_PER_MESSAGE: usize = 256;
/// The nftables subsystem id, for the messages below.
const TABLES: u8 = 10;
const BEGIN: u16 = 16;
const END: u16 = 17;
const ADD: u16 = (TABLES as u16) << 8 | 12;
const DELETE: u16 = (TABLES as u16) << 8 | 14;
const ADD_CHAIN: u16 = (TABLES as u16) << 8 | 3;
const DELETE_CHAIN: u16 = (TABLES as u16) << 8 | 5;
const ADD_RULE: u16 = (TABLES as u16) << 8 | 6;
const DELETE_RULES: u16 = (TABLES as u16) << 8 | 8;
const DELETE_SET: u16 = (TABLES as u16) << 8 | 11;
/// Attributes of element lists, elements and keys.
const TABLE: u16 = 1;
const SET: u16 = 2;
const ELEMENTS: u16 = 3 | NESTED;
const ELEMENT: u16 = 1 | NESTED;
const KEY: u16 = 1 | NESTED;
const VALUE: u16 = 1;
const FLAGS: u16 = 3;
const TIMEOUT: u16 = 4;
const ENDS_RANGE: u32 = 1;
/// The value of an element, the arguments of an expression, or the constant of an `immediate` one.
const DATA: u16 = 2 | NESTED;
const VERDICT: u16 = 2 | NESTED;
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;
/// Attributes of chains, rules and expressions.
const CHAIN_NAME: u16 = 3;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4 | NESTED;
const EXPRESSION_NAME: u16 = 1;
const META_DESTINATION: u16 = 1;
const META_KEY: u16 = 2;
const META_SOURCE: u16 = 3;
const BITWISE_SOURCE: u16 = 1;
const BITWISE_DESTINATION: u16 = 2;
const BITWISE_LENGTH: u16 = 3;
const BITWISE_MASK: u16 = 4 | NESTED;
const BITWISE_XOR: u16 = 5 | NESTED;
const IMMEDIATE_DESTINATION: u16 = 1;

/// The family of a table, with the kernel's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    Inet = 1,
    Arp = 3,
    Netdev = 5,
    Bridge = 7,
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Family::Inet => "inet",
            Family::Arp => "arp",
            Family::Netdev => "netdev",
            Family::Bridge => "bridge",
        })
    }
}

/// A value of a verdict map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accept,
    Return,
    Jump(String),
    Goto(String),
}

impl Verdict {
    fn encode(&self) -> Vec<u8> {
        let attributes = match self {
            Verdict::Accept => encode_number(VERDICT_CODE, libc::NF_ACCEPT),
            Verdict::Return => encode_number(VERDICT_CODE, libc::NFT_RETURN),
            Verdict::Jump(to) => [encode_number(VERDICT_CODE, libc::NFT_JUMP), encode_name(VERDICT_CHAIN, to)].concat(),
            Verdict::Goto(to) => [encode_number(VERDICT_CODE, libc::NFT_GOTO), encode_name(VERDICT_CHAIN, to)].concat(),
        };
        attribute(DATA, &attribute(VERDICT, &attributes))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Accept => f.write_str("accept"),
            Verdict::Return => f.write_str("return"),
            Verdict::Jump(chain) => write!(f, "jump {chain}"),
            Verdict::Goto(chain) => write!(f, "goto {chain}"),
        }
    }
}

fn encode_number(kind: u16, number: i32) -> Vec<u8> {
    attribute(kind, &number.to_be_bytes())
}

fn encode_name(kind: u16, name: &str) -> Vec<u8> {
    attribute(kind, &[name.as_bytes(), &[0]].concat())
}

fn encode_expression(name: &str, arguments: &[Vec<u8>]) -> Vec<u8> {
    attribute(ELEMENT, &[encode_name(EXPRESSION_NAME, name), attribute(DATA, &arguments.concat())].concat())
}

/// A set element in the kernel's representation.
pub(crate) struct Element {
    key: Vec<u8>,
    /// Whether it is the exclusive end of an interval.
    ends_range: bool,
    /// The attribute with its value, if it belongs to a map, or with its timeout.
    data: Vec<u8>,
}

impl Element {
    /// Concatenates the parts. If there are several, each is padded to a multiple of 4 bytes.
    pub(crate) fn of(parts: &[&[u8]]) -> Element {
        let mut key = Vec::with_capacity(32);
        for part in parts {
            key.extend_from_slice(part);
            if parts.len() > 1 {
                key.resize(key.len().next_multiple_of(4), 0);
            }
        }
        Element { key, ends_range: false, data: Vec::new() }
    }

    pub(crate) fn with_value(self, value: &[u8]) -> Element {
        Element { data: attribute(DATA, &attribute(VALUE, value)), ..self }
    }

    pub(crate) fn with_timeout(self, timeout: std::time::Duration) -> Element {
        let millis = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        Element { data: attribute(TIMEOUT, &millis.to_be_bytes()), ..self }
    }

    pub(crate) fn with_verdict(self, verdict: &Verdict) -> Element {
        Element { data: verdict.encode(), ..self }
    }

    /// An address range in an interval set: its start and, unless it ends at the highest address, its exclusive end.
    pub(crate) fn range(range: IpNet) -> impl Iterator<Item = Element> {
        let mut end = octets(range.broadcast());
        let last = end.iter().rposition(|byte| *byte != u8::MAX);
        if let Some(last) = last {
            end[last] += 1;
            end[last + 1..].fill(0);
        }
        let end = last.map(|_| Element { key: end, ends_range: true, data: Vec::new() });
        [Element::of(&[&octets(range.network())])].into_iter().chain(end)
    }

    fn append_to(&self, list: &mut Vec<u8>) {
        let mut element = if self.ends_range { attribute(FLAGS, &ENDS_RANGE.to_be_bytes()) } else { Vec::new() };
        element.extend(attribute(KEY, &attribute(VALUE, &self.key)));
        element.extend(&self.data);
        list.extend(attribute(ELEMENT, &element));
    }
}

/// Changes to the tables of one name.
pub(crate) struct Change<'a> {
    family: Family,
    table: &'a str,
    messages: Vec<Message>,
}

impl<'a> Change<'a> {
    pub(crate) fn of(table: &'a str) -> Change<'a> {
        Change { family: Family::Inet, table, messages: Vec::new() }
    }

    /// The same for a table of the `netdev` family.
    pub(crate) fn of_netdev(table: &'a str) -> Change<'a> {
        Change { family: Family::Netdev, ..Change::of(table) }
    }

    /// Directs the following changes to the table of this family.
    pub(crate) fn select(&mut self, family: Family) -> &mut Change<'a> {
        self.family = family;
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether it fits into one transaction.
    pub(crate) fn is_atomic(&self) -> bool {
        self.messages.iter().map(Message::length).sum::<usize>() <= BATCH_BYTES_MAX
    }

    /// Adds a chain with the rule `meta mark set meta mark & mask | bits accept`. The two must not overlap.
    pub(crate) fn add_marking_chain(&mut self, chain: &str, mask: u32, bits: u32) {
        let register = |kind: u16| encode_number(kind, libc::NFT_REG_1);
        let mark = || encode_number(META_KEY, libc::NFT_META_MARK);
        let bitwise = [
            register(BITWISE_SOURCE),
            register(BITWISE_DESTINATION),
            encode_number(BITWISE_LENGTH, 4),
            attribute(BITWISE_MASK, &attribute(VALUE, &mask.to_ne_bytes())),
            attribute(BITWISE_XOR, &attribute(VALUE, &bits.to_ne_bytes())),
        ];
        let accept = [encode_number(IMMEDIATE_DESTINATION, libc::NFT_REG_VERDICT), Verdict::Accept.encode()];
        let expressions = [
            encode_expression("meta", &[mark(), register(META_DESTINATION)]),
            encode_expression("bitwise", &bitwise),
            encode_expression("meta", &[mark(), register(META_SOURCE)]),
            encode_expression("immediate", &accept),
        ];
        self.messages.push(self.message(ADD_CHAIN, NLM_F_CREATE | NLM_F_EXCL, CHAIN_NAME, chain));
        let rule = self.message(ADD_RULE, NLM_F_CREATE, RULE_CHAIN, chain);
        self.messages.push(rule.with(RULE_EXPRESSIONS, &expressions.concat()));
    }

    /// Deletes chains. They may jump to each other, so all are emptied first.
    pub(crate) fn delete_chains(&mut self, chains: &[&str]) {
        for chain in chains {
            self.messages.push(self.message(DELETE_RULES, 0, RULE_CHAIN, chain));
        }
        for chain in chains {
            self.messages.push(self.message(DELETE_CHAIN, 0, CHAIN_NAME, chain));
        }
    }

    pub(crate) fn delete_set(&mut self, set: &str) {
        self.messages.push(self.message(DELETE_SET, 0, SET, set));
    }

    /// Removes all elements.
    pub(crate) fn clear(&mut self, set: &str) {
        self.messages.push(self.message(DELETE, 0, SET, set));
    }

    /// Removes existing elements.
    pub(crate) fn delete(&mut self, set: &str, elements: impl IntoIterator<Item = Element>) {
        self.list(DELETE, 0, set, elements);
    }

    /// Adds elements; some may be there already.
    pub(crate) fn add(&mut self, set: &str, elements: impl IntoIterator<Item = Element>) {
        self.list(ADD, NLM_F_CREATE, set, elements);
    }

    /// A message about the object whose name is in the attribute `name_kind`.
    fn message(&self, kind: u16, flags: u16, name_kind: u16, name: &str) -> Message {
        let header = vec![self.family as u8, 0, 0, 0];
        Message::new(kind, flags, [header, encode_name(TABLE, self.table), encode_name(name_kind, name)].concat())
    }

    fn list(&mut self, kind: u16, flags: u16, set: &str, elements: impl IntoIterator<Item = Element>) {
        let mut elements = elements.into_iter().peekable();
        while elements.peek().is_some() {
            let mut list = Vec::new();
            elements.by_ref().take(ELEMENTS_PER_MESSAGE).for_each(|element| element.append_to(&mut list));
            self.messages.push(self.message(kind, flags, SET, set).with(ELEMENTS, &list));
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

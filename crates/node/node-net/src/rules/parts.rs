//! The set elements and chains that a port contributes to its network's rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use ring::digest::{SHA256, digest};

use super::mark_of;
use super::members::GroupSets;
use super::sets::Set;
use crate::names::Mac;
use crate::netlink::elements::{Element, Family, Verdict};
use crate::netlink::octets;
use crate::plan::Index;

/// Stands for the digest in the names of chains that are passed to [`Parts::share_chains`].
pub(super) const DIGEST: &str = "<digest>";

/// A part of an element.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Mark(u32),
    Device(String),
    Mac(Mac),
    Address(IpAddr),
    /// The target of a neighbour discovery message, which older nft versions know only as a number.
    Target(Ipv6Addr),
}

impl Field {
    /// The upper half of the mark of packets from this port.
    pub(super) fn sender(index: Index) -> Field {
        Field::Mark(mark_of(index))
    }

    /// The lower half of the mark of packets to this port.
    pub(super) fn receiver(index: Index) -> Field {
        Field::Mark(index.into())
    }

    fn encode(&self) -> Vec<u8> {
        match self {
            Field::Mark(mark) => mark.to_ne_bytes().into(),
            Field::Device(name) => name.bytes().chain(std::iter::repeat(0)).take(libc::IFNAMSIZ).collect(),
            Field::Mac(mac) => mac.0.into(),
            Field::Address(address) => octets(*address),
            Field::Target(address) => address.octets().into(),
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Field::Mark(mark) => write!(f, "{mark:#010x}"),
            Field::Device(name) => write!(f, "\"{name}\""),
            Field::Mac(mac) => write!(f, "{mac}"),
            Field::Address(address) => write!(f, "{address}"),
            Field::Target(address) => write!(f, "{:#034x}", address.to_bits()),
        }
    }
}

/// The value of an element. Only maps have one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    None,
    Field(Field),
    Verdict(Verdict),
}

/// The identity of an element.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) set: Set,
    fields: Vec<Field>,
}

impl Key {
    /// The element for `nft`.
    pub(super) fn format(&self, value: &Value) -> String {
        let key = self.fields.iter().map(Field::to_string).collect::<Vec<_>>().join(" . ");
        match value {
            Value::None => key,
            Value::Field(field) => format!("{key} : {field}"),
            Value::Verdict(verdict) => format!("{key} : {verdict}"),
        }
    }

    /// The element for netlink.
    pub(super) fn encode(&self, value: &Value) -> Element {
        let fields: Vec<Vec<u8>> = self.fields.iter().map(Field::encode).collect();
        let element = Element::of(&fields.iter().map(Vec::as_slice).collect::<Vec<_>>());
        match value {
            Value::None => element,
            Value::Field(field) => element.with_value(&field.encode()),
            Value::Verdict(verdict) => element.with_verdict(verdict),
        }
    }
}

/// Chains that are created and deleted together. Their names determine their rules.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Chains {
    pub(super) family: Family,
    pub(super) text: String,
}

impl Chains {
    pub(super) fn list_names(&self) -> Vec<&str> {
        self.text.lines().filter_map(|line| line.strip_prefix("  chain ")?.strip_suffix(" {")).collect()
    }
}

/// The contribution of a port, or of the network itself. It must not depend on other ports.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) elements: BTreeMap<Key, Value>,
    pub(super) chains: Vec<Chains>,
    /// The groups that the chains reference.
    pub(super) groups: BTreeSet<GroupSets>,
}

impl Parts {
    pub(super) fn add(&mut self, set: Set, key: impl Into<Vec<Field>>) {
        self.elements.insert(Key { set, fields: key.into() }, Value::None);
    }

    /// Adds a port to a set that matches either half of a mark.
    pub(super) fn add_marks(&mut self, set: Set, index: Index) {
        self.add(set, [Field::sender(index)]);
        self.add(set, [Field::receiver(index)]);
    }

    pub(super) fn add_value(&mut self, set: Set, key: impl Into<Vec<Field>>, value: Field) {
        self.elements.insert(Key { set, fields: key.into() }, Value::Field(value));
    }

    pub(super) fn add_verdict(&mut self, set: Set, key: Field, verdict: Verdict) {
        self.elements.insert(Key { set, fields: vec![key] }, Value::Verdict(verdict));
    }

    /// Adds chains that all ports with the same text share, and returns the replacement of [`DIGEST`].
    pub(super) fn share_chains(&mut self, family: Family, text: &str) -> String {
        // Tenants choose the rules, and on a shared network a collision would change another tenant's.
        let digest = hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..20]);
        self.chains.push(Chains { family, text: text.replace(DIGEST, &digest) });
        digest
    }
}

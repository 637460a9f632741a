//! The active rules of a network, and the transactions that change them.

use std::collections::{BTreeMap, BTreeSet};

use super::members::GroupSets;
use super::parts::{Chains, Key, Parts, Value};
use super::sets::Set;
use super::stateless::is_stateless;
use super::{SENDER_MASK, bridge, discovery, filter, flow_cache, owners, remote, sources, stateless, uplink};
use crate::error::NetError;
use crate::locations::Counts;
use crate::netlink::elements::{Change, Element, Family};
use crate::plan::{Index, Plan, PlannedPort};
use crate::sys::in_namespace;
use crate::{netns, nft};

const TABLE: &str = "mainstay";
const FAMILIES: [Family; 2] = [Family::Bridge, Family::Inet];
/// The number of the network's own parts.
const NETWORK: Index = 0;

/// The parts of a network and of all its ports.
#[derive(Default)]
pub(crate) struct Ruleset {
    /// Several ports may have the same key, such as a virtual MAC address. The lowest number determines its value.
    elements: BTreeMap<(Key, Index), Value>,
    chains: Counts<Chains>,
    groups: Counts<GroupSets>,
    stateless_ports: usize,
}

/// A selection of the objects in the kernel.
#[derive(Default)]
struct Objects<'a> {
    elements: BTreeMap<&'a Key, Value>,
    chains: BTreeSet<&'a Chains>,
    groups: BTreeSet<GroupSets>,
}

fn build_network_parts(plan: &Plan<'_>) -> Parts {
    let mut parts = Parts::default();
    bridge::add_network(&mut parts, plan);
    remote::add_network(&mut parts, plan);
    discovery::add_network(&mut parts, plan);
    flow_cache::add_network(&mut parts, plan);
    filter::add_network(&mut parts, plan);
    stateless::add_network(&mut parts, plan);
    uplink::add_network(&mut parts, plan);
    owners::add_network(&mut parts, plan);
    parts
}

fn build_port_parts(plan: &Plan<'_>, port: &PlannedPort<'_>) -> Parts {
    let mut parts = Parts::default();
    bridge::add_port(&mut parts, port);
    sources::add_port(&mut parts, plan, port);
    remote::add_port(&mut parts, plan, port);
    discovery::add_port(&mut parts, plan, port);
    flow_cache::add_port(&mut parts, port);
    filter::add_port(&mut parts, plan, port);
    stateless::add_port(&mut parts, plan, port);
    uplink::add_port(&mut parts, plan, port);
    owners::add_port(&mut parts, plan, port);
    parts
}

fn build_parts_by_port(plan: &Plan<'_>) -> BTreeMap<Index, Parts> {
    plan.ports.iter().map(|port| (port.index, build_port_parts(plan, port))).collect()
}

fn count_stateless(plan: &Plan<'_>) -> usize {
    plan.ports.iter().filter(|port| is_stateless(port)).count()
}

impl Ruleset {
    pub(crate) fn of(plan: &Plan<'_>) -> Ruleset {
        let mut ruleset = Ruleset { stateless_ports: count_stateless(plan), ..Ruleset::default() };
        ruleset.add(NETWORK, &build_network_parts(plan));
        for port in &plan.ports {
            ruleset.add(port.index, &build_port_parts(plan, port));
        }
        ruleset
    }

    /// The transaction for `nft` that replaces both tables, whatever they contain. `plan` has all ports.
    pub(crate) fn format(&self, plan: &Plan<'_>) -> String {
        let mut elements: BTreeMap<Set, Vec<String>> = BTreeMap::new();
        let mut previous = None;
        for ((key, _), value) in &self.elements {
            if previous.replace(key) != Some(key) {
                elements.entry(key.set).or_default().push(key.format(value));
            }
        }
        let mut transaction = String::new();
        let text = &mut transaction;
        for family in FAMILIES {
            // Adding it first lets the deletion succeed if it does not exist yet.
            push_line!(text, "table {family} {TABLE}");
            push_line!(text, "delete table {family} {TABLE}");
        }
        for family in FAMILIES {
            push_line!(text, "table {family} {TABLE} {{");
            for set in Set::ALL.iter().filter(|set| set.family() == family) {
                set.declare(text, &elements.remove(set).unwrap_or_default());
            }
            if family == Family::Bridge {
                bridge::write_chains(text, plan);
            } else {
                self.groups.keys().for_each(|group| group.declare(text, plan));
                filter::write_chains(text, plan);
            }
            text.extend(self.chains.keys().filter(|chains| chains.family == family).map(|chains| chains.text.as_str()));
            push_line!(text, "}}");
        }
        transaction
    }

    /// Advances between two plans that have only the changed ports, and the same spec and gateways.
    ///
    /// `None`: the tables must be replaced, and this ruleset discarded.
    pub(crate) fn update(&mut self, before: &Plan<'_>, now: &Plan<'_>) -> Option<Update> {
        let had_stateless = self.stateless_ports > 0;
        self.stateless_ports = self.stateless_ports + count_stateless(now) - count_stateless(before);
        if had_stateless != (self.stateless_ports > 0) {
            // Their lookups would slow down every packet, so only networks that need them have them.
            return None;
        }
        let removed = build_parts_by_port(before);
        let added = build_parts_by_port(now);
        let had = self.select(removed.values().chain(added.values()));
        removed.iter().for_each(|(index, parts)| self.remove(*index, parts));
        added.iter().for_each(|(index, parts)| self.add(*index, parts));
        let has = self.select(removed.values().chain(added.values()));

        let mut change = Change::of(TABLE);
        let mut definitions = String::new();
        for group in self.groups.keys() {
            if has.groups.contains(group) && !had.groups.contains(group) {
                push_line!(&mut definitions, "table inet {TABLE} {{");
                group.declare(&mut definitions, now);
                push_line!(&mut definitions, "}}");
            } else {
                group.update(&mut change, before, now);
            }
        }
        for chains in has.chains.difference(&had.chains) {
            push_line!(&mut definitions, "table {} {TABLE} {{\n{}}}", chains.family, chains.text);
        }
        // Even within a transaction, an object must exist for as long as another one references it.
        for port in now.ports.iter().filter(|port| !removed.contains_key(&port.index)) {
            let chain = bridge::name_receiver_chain(port);
            change.select(Family::Bridge).add_marking_chain(&chain, SENDER_MASK, port.index.into());
        }
        update_elements(&mut change, &had, &has);
        for port in before.ports.iter().filter(|port| !added.contains_key(&port.index)) {
            change.select(Family::Bridge).delete_chains(&[bridge::name_receiver_chain(port).as_str()]);
        }
        for chains in had.chains.difference(&has.chains) {
            change.select(chains.family).delete_chains(&chains.list_names());
        }
        for name in had.groups.difference(&has.groups).flat_map(|group| group.names()) {
            change.select(Family::Inet).delete_set(&name);
        }
        change.is_atomic().then_some(Update { definitions, change })
    }

    fn add(&mut self, index: Index, parts: &Parts) {
        self.elements.extend(parts.elements.iter().map(|(key, value)| ((key.clone(), index), value.clone())));
        parts.chains.iter().for_each(|chains| self.chains.add(chains.clone()));
        parts.groups.iter().for_each(|group| self.groups.add(*group));
    }

    fn remove(&mut self, index: Index, parts: &Parts) {
        for key in parts.elements.keys() {
            self.elements.remove(&(key.clone(), index));
        }
        parts.chains.iter().for_each(|chains| self.chains.remove(chains.clone()));
        parts.groups.iter().for_each(|group| self.groups.remove(*group));
    }

    /// The existing objects among those that `all` name.
    fn select<'a>(&self, all: impl Iterator<Item = &'a Parts>) -> Objects<'a> {
        let mut objects = Objects::default();
        for parts in all {
            for key in parts.elements.keys() {
                if let Some(((first, _), value)) = self.elements.range((key.clone(), NETWORK)..).next()
                    && first == key
                {
                    objects.elements.insert(key, value.clone());
                }
            }
            objects.chains.extend(parts.chains.iter().filter(|chains| self.chains.contains(*chains)));
            objects.groups.extend(parts.groups.iter().copied().filter(|group| self.groups.contains(group)));
        }
        objects
    }
}

/// An element whose value changes is deleted and added again.
fn update_elements(change: &mut Change<'_>, had: &Objects<'_>, has: &Objects<'_>) {
    let mut deleted: BTreeMap<Set, Vec<Element>> = BTreeMap::new();
    for (key, value) in &had.elements {
        if has.elements.get(*key) != Some(value) {
            deleted.entry(key.set).or_default().push(key.encode(&Value::None));
        }
    }
    let mut added: BTreeMap<Set, Vec<Element>> = BTreeMap::new();
    for (key, value) in &has.elements {
        if had.elements.get(*key) != Some(value) {
            added.entry(key.set).or_default().push(key.encode(value));
        }
    }
    for (set, elements) in deleted {
        change.select(set.family()).delete(set.name(), elements);
    }
    for (set, elements) in added {
        change.select(set.family()).add(set.name(), elements);
    }
}

/// The difference between two rulesets.
pub(crate) struct Update {
    /// New chains and sets, for `nft`. No packet reaches them before `change` is applied.
    definitions: String,
    change: Change<'static>,
}

impl Update {
    pub(crate) fn is_empty(&self) -> bool {
        self.definitions.is_empty() && self.change.is_empty()
    }

    /// Takes effect in one transaction, or not at all.
    pub(crate) fn apply(self, namespace: &str) -> Result<(), NetError> {
        if !self.definitions.is_empty() {
            nft::apply(Some(namespace), &self.definitions)?;
        }
        in_namespace(&netns::path(namespace), || self.change.apply())
            .map_err(NetError::io(format!("update the rules of {namespace}")))
    }
}

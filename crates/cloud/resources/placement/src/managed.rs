//! Providers that the cell manages, and the attributes of them that placement API clients cannot change.
//!
//! A node and each child that it reports is a provider whose name, parent and existence follow the node, as do the
//! reported inventories and traits. Clients may add to a node: traits, aggregates, inventories of other classes, and
//! their own children. A reported child's inventories and traits belong entirely to the node.

use std::collections::BTreeMap;

use store::{DecodeError, Entry, Reader};

use crate::inventory::Inventory;
use crate::node::Node;
use crate::provider::{DISK_GB, MEMORY_MB, Provider, ResourceClass, VCPU, name_key};
use crate::refusal::Refusal;

/// Whether the cell manages the provider, which is the case if no client has named it.
pub fn is_managed(reader: &Reader<'_>, provider: &Provider) -> bool {
    let named = reader.entry(&name_key(&provider.name)).and_then(Entry::record);
    named.is_none_or(|id| id != provider.id.to_string().as_bytes())
}

/// The node that a provider represents.
fn node(reader: &Reader<'_>, provider: &Provider) -> Result<Option<Node>, DecodeError> {
    let node = reader.get::<Node>(&provider.name)?.map(|(node, _)| node);
    Ok(node.filter(|node| node.provider == provider.id))
}

/// The error for an attempt to change `attribute` of a managed provider.
pub(crate) fn refusal(provider: &Provider, attribute: &str) -> Refusal {
    let name = &provider.name;
    let text = format!(
        "The resource provider {name} is a node of this cell, or a part of one, and the cell determines \
         {attribute}."
    );
    Refusal::ManagedByCell(text)
}

/// Rejects a trait list that omits traits reported by the node, if `provider` is managed.
pub(crate) fn check_traits(reader: &Reader<'_>, provider: &Provider, traits: &[String]) -> Result<(), Refusal> {
    if !is_managed(reader, provider) {
        return Ok(());
    }
    match node(reader, provider)? {
        Some(node) if node.traits.iter().all(|reported| traits.contains(reported)) => Ok(()),
        Some(_) => Err(refusal(provider, "its reported traits: others can be added, but these cannot be removed")),
        None => Err(refusal(provider, "its traits")),
    }
}

/// Rejects inventories that differ from those reported by the node, if `provider` is managed.
pub(crate) fn check_inventories(
    reader: &Reader<'_>,
    provider: &Provider,
    inventories: &BTreeMap<ResourceClass, Inventory>,
) -> Result<(), Refusal> {
    if !is_managed(reader, provider) {
        return Ok(());
    }
    let is_node = node(reader, provider)?.is_some();
    let reported = |of: &BTreeMap<ResourceClass, Inventory>| {
        let reported = of.iter().filter(|(class, _)| !is_node || [VCPU, MEMORY_MB, DISK_GB].contains(&class.as_str()));
        reported
            .map(|(class, inventory)| (class.clone(), Inventory { lowered_from: 0, ..inventory.clone() }))
            .collect::<Vec<_>>()
    };
    if reported(&provider.inventories) == reported(inventories) {
        return Ok(());
    }
    let attribute = if is_node {
        "its inventories of VCPU, MEMORY_MB and DISK_GB: ratios and reserved amounts are configuration \
         (`mainstay config explain compute.vcpu_ratio`), and other classes can be added here"
    } else {
        "its inventories"
    };
    Err(refusal(provider, attribute))
}

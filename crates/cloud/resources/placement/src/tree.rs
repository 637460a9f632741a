//! Provider trees: a node and its nested providers (a NUMA cell, a PCI device, a disk).
//!
//! Only the link to the parent is stored. Children are found through an index.

use std::collections::BTreeMap;

use store::{DecodeError, Reader, Record, Revision};

use crate::node::Node;
use crate::provider::{Provider, ProviderId};

/// The index of providers by parent.
pub const BY_PARENT: &str = "provider by parent";
/// The maximum depth of a provider. Setting a parent puts all ancestors in the commit's preconditions, so that
/// concurrent changes cannot form a cycle; this many fit in a commit.
pub const DEPTH_MAX: usize = 64;

/// The ancestors of `provider`, nearest first.
pub fn ancestors(reader: &Reader<'_>, provider: &Provider) -> Result<Vec<(Provider, Revision)>, DecodeError> {
    let mut found: Vec<(Provider, Revision)> = Vec::new();
    let mut next = provider.parent;
    while let Some(parent) = next.filter(|_| found.len() <= DEPTH_MAX) {
        let Some(one) = reader.get::<Provider>(&parent)? else { break };
        next = one.0.parent;
        found.push(one);
    }
    Ok(found)
}

/// The root of the tree of `provider`; the provider itself if it has no parent.
pub fn root(reader: &Reader<'_>, provider: &Provider) -> Result<Provider, DecodeError> {
    Ok(ancestors(reader, provider)?.pop().map_or_else(|| provider.clone(), |(root, _)| root))
}

/// The descendants of `provider`, each after its parent.
pub fn descendants(reader: &Reader<'_>, provider: ProviderId) -> Result<Vec<(Provider, Revision)>, DecodeError> {
    let mut found = Vec::new();
    let mut pending = vec![provider];
    while let Some(parent) = pending.pop() {
        for child in reader.by::<Provider>(BY_PARENT, &parent.to_string()) {
            let child = child?;
            pending.push(child.0.id);
            found.push(child);
        }
    }
    Ok(found)
}

/// The height of the subtree of `provider`; `parts` are its [`descendants`].
pub fn height(provider: ProviderId, parts: &[(Provider, Revision)]) -> usize {
    // Each provider comes after its parent.
    let mut steps = BTreeMap::from([(provider, 0)]);
    for (child, _) in parts {
        let parent_depth = child.parent.and_then(|parent| steps.get(&parent)).copied().unwrap_or(0);
        steps.insert(child.id, parent_depth + 1);
    }
    steps.into_values().max().unwrap_or(0)
}

/// The node at the root of the tree of `provider`, if the root is a node.
pub fn node(reader: &Reader<'_>, provider: ProviderId) -> Result<Option<Node>, DecodeError> {
    let Some((provider, _)) = reader.get::<Provider>(&provider)? else { return Ok(None) };
    let root = root(reader, &provider)?;
    let node = reader.get::<Node>(&root.name)?.map(|(node, _)| node);
    Ok(node.filter(|node| node.provider == root.id))
}

/// A provider's terms in the [`BY_PARENT`] index.
pub(crate) fn terms(bytes: &[u8]) -> Vec<String> {
    Provider::decode(bytes)
        .ok()
        .and_then(|provider| provider.parent)
        .map(|parent| parent.to_string())
        .into_iter()
        .collect()
}

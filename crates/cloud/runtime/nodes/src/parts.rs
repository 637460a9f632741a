//! Parts of a node (a NUMA cell, a device), as child providers of the node's provider.
//!
//! Each part changes atomically. The changes of all parts may need several transactions, so these functions add the
//! remaining differences to a batch until it is full.

use std::collections::{BTreeMap, BTreeSet};

use placement::batch::BatchBuilder;
use placement::catalog::CatalogKind;
use placement::provider::{generation, generation_key, is_custom, name_key, used_key};
use placement::{Inventory, Provider, ProviderId, managed, register, tree};
use prost::Message;
use proto::coordinator::v1::{NodePart, SessionRequest};
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::World;

/// The maximum number of parts of a node.
pub const PARTS_MAX: usize = 2048;
/// The maximum number of resource classes of a part: one transaction deletes all their counters.
pub const PART_CLASSES_MAX: usize = 64;
/// The maximum number of custom classes and traits of a node and its parts together.
const CUSTOM_NAMES_MAX: usize = 8192;
/// The maximum size of the description of one part, and of all parts.
const PART_BYTES_MAX: usize = 128 << 10;
const ALL_PARTS_BYTES_MAX: usize = 2 << 20;

/// The provider name of a part of `node`.
pub(crate) fn name(node: &str, part: &NodePart) -> String {
    format!("{node}_{}", part.name)
}

/// The custom traits and classes in a node's report.
pub(crate) fn custom_names(request: &SessionRequest) -> BTreeSet<(CatalogKind, &str)> {
    let traits = request.parts.iter().flat_map(|part| &part.traits).chain(&request.traits);
    let classes = request.parts.iter().flat_map(|part| part.resources.keys());
    let names = traits.map(|name| (CatalogKind::Trait, name)).chain(classes.map(|name| (CatalogKind::Class, name)));
    names.filter(|(_, name)| is_custom(name)).map(|(kind, name)| (kind, name.as_str())).collect()
}

/// The reason to reject a node's report, if it exceeds a limit.
pub(crate) fn refusal(request: &SessionRequest) -> Option<String> {
    let parts = || request.parts.iter();
    let limits = [
        ("parts", request.parts.len(), PARTS_MAX),
        ("resource classes in one part", parts().map(|part| part.resources.len()).max().unwrap_or(0), PART_CLASSES_MAX),
        ("bytes for one part", parts().map(Message::encoded_len).max().unwrap_or(0), PART_BYTES_MAX),
        ("bytes for all parts", parts().map(Message::encoded_len).sum(), ALL_PARTS_BYTES_MAX),
        ("custom traits and resource classes", custom_names(request).len(), CUSTOM_NAMES_MAX),
    ];
    let (unit, count, limit) = limits.into_iter().find(|(_, count, limit)| count > limit)?;
    Some(format!(
        "the node reports {count} {unit}, and the limit is {limit}: shorten its file in the agent's directory `offers`, and \
         send the agent SIGHUP"
    ))
}

/// Syncs the node's child providers with the reported parts, leaving those created by others. A part that is no longer
/// reported is deleted once it has no allocations; until then its capacity is zero.
pub(crate) fn sync(
    world: &World,
    reader: &Reader<'_>,
    (root, node): (ProviderId, &str),
    parts: &[NodePart],
    batch: &mut BatchBuilder,
) -> Result<(), DecodeError> {
    // Of two parts with one name the later counts: the operator's follow the driver's.
    let mut missing: BTreeMap<String, &NodePart> = parts.iter().map(|part| (name(node, part), part)).collect();
    let mut reported = Vec::new();
    // Capacity is withdrawn before any is added, so that a renamed device never counts twice.
    for (old, revision) in stored(reader, root)? {
        let change = match missing.remove(&old.name) {
            Some(part) => {
                reported.push((old, revision, part));
                continue;
            }
            None => deletion(reader, &old, revision).unwrap_or_else(|| {
                let inventories = old.inventories.iter().map(|(class, old)| (class.clone(), withdrawn(old))).collect();
                replacement(world, &old, revision, Provider { inventories, ..old.clone() })
            }),
        };
        if !change.ops.is_empty() && !batch.add(change) {
            return Ok(());
        }
    }
    let updates = reported.into_iter().map(|(old, revision, part)| update(world, reader, &old, revision, part));
    let creations = missing.into_iter().map(|(name, part)| creation(world, root, name, part));
    fill(batch, updates.chain(creations));
    Ok(())
}

/// Deletes the node's child providers that have neither allocations nor children, leaving those created by others.
pub(crate) fn delete_unused(
    reader: &Reader<'_>,
    root: ProviderId,
    batch: &mut BatchBuilder,
) -> Result<(), DecodeError> {
    fill(batch, stored(reader, root)?.iter().filter_map(|(part, revision)| deletion(reader, part, *revision)));
    Ok(())
}

fn fill(batch: &mut BatchBuilder, changes: impl Iterator<Item = Txn>) {
    for change in changes.filter(|change| !change.ops.is_empty()) {
        if !batch.add(change) {
            return;
        }
    }
}

/// The child providers that the node has reported.
fn stored(reader: &Reader<'_>, root: ProviderId) -> Result<Vec<(Provider, Revision)>, DecodeError> {
    let mut children = reader.by::<Provider>(tree::BY_PARENT, &root.to_string()).collect::<Result<Vec<_>, _>>()?;
    children.retain(|(child, _)| managed::is_managed(reader, child));
    Ok(children)
}

fn inventories(part: &NodePart) -> BTreeMap<String, Inventory> {
    part.resources.iter().map(|(class, total)| (class.clone(), Inventory::plain(*total, 1000))).collect()
}

fn traits(part: &NodePart) -> Vec<String> {
    part.traits.iter().collect::<BTreeSet<_>>().into_iter().cloned().collect()
}

/// An inventory that retains the allocations of `old`, and allows no new ones.
fn withdrawn(old: &Inventory) -> Inventory {
    Inventory::plain(0, 1000).after(old)
}

fn creation(world: &World, root: ProviderId, name: String, part: &NodePart) -> Txn {
    let provider = Provider {
        parent: Some(root),
        inventories: inventories(part),
        traits: traits(part),
        updated: world.wall(),
        ..Provider::new(ProviderId::random(world), name)
    };
    let mut txn = Txn::new();
    txn.create(provider.key(), provider.encode());
    txn.absent(name_key(&provider.name));
    txn
}

/// Applies a part's report. A class that it no longer has is treated like a part that the node no longer has.
fn update(world: &World, reader: &Reader<'_>, old: &Provider, revision: Revision, part: &NodePart) -> Txn {
    let mut inventories = inventories(part);
    let mut txn = Txn::new();
    for (class, before) in &old.inventories {
        if let Some(now) = inventories.get_mut(class) {
            *now = now.clone().after(before);
            continue;
        }
        let used = used_key(old.id, class);
        if reader.counter(&used) > 0 {
            inventories.insert(class.clone(), withdrawn(before));
            continue;
        }
        // A concurrent allocation increments the generation.
        txn.counter_is(generation_key(old.id), generation(reader, old.id));
        if reader.entry(&used).is_some() {
            txn.delete(used);
        }
    }
    txn.merge(replacement(world, old, revision, Provider { inventories, traits: traits(part), ..old.clone() }));
    txn
}

/// `None` while the part has allocations or children.
fn deletion(reader: &Reader<'_>, part: &Provider, revision: Revision) -> Option<Txn> {
    let is_allocated = part.inventories.keys().any(|class| reader.counter(&used_key(part.id, class)) > 0);
    if is_allocated || reader.keys_by(tree::BY_PARENT, &part.id.to_string()).next().is_some() {
        return None;
    }
    let mut txn = Txn::new();
    register::erase(reader, part, revision, &mut txn);
    Some(txn)
}

/// Empty if the part is unchanged.
fn replacement(world: &World, old: &Provider, revision: Revision, now: Provider) -> Txn {
    let mut txn = Txn::new();
    if *old != now {
        let now = Provider { updated: world.wall(), ..now };
        txn.replace(now.key(), revision, now.encode());
        txn.add(generation_key(now.id), 1, None);
    }
    txn
}

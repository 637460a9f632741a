//! Parts of a node (a NUMA cell, a device), as child providers of the node's provider.

use std::collections::BTreeMap;

use placement::provider::{generation_key, name_key, used_key};
use placement::{Inventory, Provider, ProviderId, managed, register, tree};
use proto::coordinator::v1::NodePart;
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::World;

/// The provider name of a part of `node`.
pub(crate) fn name(node: &str, part: &NodePart) -> String {
    format!("{node}_{}", part.name)
}

/// Syncs the node's child providers with the reported parts in `txn`, leaving those created by others. A part that is
/// no longer reported is deleted once it has no allocations; until then its capacity is zero.
pub(crate) fn sync(
    world: &World,
    reader: &Reader<'_>,
    node: (ProviderId, &str),
    parts: &[NodePart],
    txn: &mut Txn,
) -> Result<(), DecodeError> {
    let (root, name) = node;
    let mut known: BTreeMap<String, (Provider, Revision)> = BTreeMap::new();
    for (part, revision) in tree::descendants(reader, root)? {
        if part.parent == Some(root) && managed::is_managed(reader, &part) {
            known.insert(part.name.clone(), (part, revision));
        }
    }
    for part in parts {
        let name = self::name(name, part);
        let mut traits = part.traits.clone();
        traits.sort();
        traits.dedup();
        let has = |(class, total): (&String, &u64)| (class.clone(), Inventory::plain(*total, 1000));
        let inventories: BTreeMap<String, Inventory> = part.resources.iter().map(has).collect();
        match known.remove(&name) {
            Some((old, revision)) => {
                let after = |(class, now): (String, Inventory)| {
                    let now = old.inventories.get(&class).map_or(now.clone(), |before| now.after(before));
                    (class, now)
                };
                let now = Provider { inventories: inventories.into_iter().map(after).collect(), traits, ..old.clone() };
                replace(world, &old, revision, now, txn);
            }
            None => {
                let created = Provider {
                    parent: Some(root),
                    inventories,
                    traits,
                    ..Provider::new(ProviderId::random(world), name)
                };
                let created = Provider { updated: world.wall(), ..created };
                txn.create(created.key(), created.encode());
                txn.absent(name_key(&created.name));
            }
        }
    }
    for (part, revision) in known.into_values() {
        let is_allocated = part.inventories.keys().any(|class| reader.counter(&used_key(part.id, class)) > 0);
        if !is_allocated && tree::descendants(reader, part.id)?.is_empty() {
            register::erase(reader, &part, revision, txn);
            continue;
        }
        let nothing = |(class, old): (&String, &Inventory)| (class.clone(), Inventory::plain(0, 1000).after(old));
        let now = Provider { inventories: part.inventories.iter().map(nothing).collect(), ..part.clone() };
        replace(world, &part, revision, now, txn);
    }
    Ok(())
}

fn replace(world: &World, old: &Provider, revision: Revision, now: Provider, txn: &mut Txn) {
    if *old != now {
        let now = Provider { updated: world.wall(), ..now };
        txn.replace(now.key(), revision, now.encode());
        txn.add(generation_key(now.id), 1, None);
    }
}

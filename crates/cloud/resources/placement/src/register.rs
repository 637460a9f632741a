//! Provider changes through the placement API: create, rename, re-parent, delete, and set traits and aggregates.
//!
//! The cell manages nodes and their child providers: clients may add attributes and children to them, but cannot
//! rename, re-parent or delete them ([`managed`]).
//!
//! A commit that sets a provider's parent has all ancestors as preconditions and increments a counter; a commit that
//! re-parents a subtree also requires that counter to be unchanged. So if two concurrent changes would together form a
//! cycle or too deep a tree, one is retried.

use std::collections::BTreeSet;

use store::{Key, Reader, Record, Revision, Txn};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::catalog::CatalogKind;
use crate::draft::Draft;
use crate::node::Node;
use crate::provider::{Provider, ProviderId, ProviderTerm, any_with_term, generation_key, name_key, used_key};
use crate::refusal::Refusal;
use crate::{managed, tree};

/// Incremented whenever a provider gets a parent.
pub(crate) const PARENT_CHANGES: Key = Key::from_static(b"p/parts-hung");

/// A provider to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderSpec {
    /// Its id.
    pub id: ProviderId,
    /// Its name.
    pub name: String,
    /// Its parent.
    pub parent: Option<ProviderId>,
}

/// Which parent changes a client may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reparenting {
    /// Only a root may get a parent.
    Once,
    /// Any change.
    Any,
}

/// Adds to `txn` the creation of a provider.
///
/// # Errors
/// If its id or name is taken, or its parent is invalid.
pub fn create(reader: &Reader<'_>, spec: &ProviderSpec, now: Wall, txn: &mut Txn) -> Result<Provider, Refusal> {
    if spec.name.is_empty() {
        return Err(Refusal::InvalidProvider("a name is required.".into()));
    }
    if spec.parent == Some(spec.id) {
        let text = "parent provider UUID cannot be same as UUID: leave it out if there is no parent.";
        return Err(Refusal::InvalidProvider(text.into()));
    }
    let provider = Provider { parent: spec.parent, updated: now, ..Provider::new(spec.id, spec.name.clone()) };
    guard_ancestors(reader, &provider, 0, txn)?;
    if reader.entry(&provider.key()).is_some() {
        return Err(Refusal::Duplicate { attribute: "uuid", value: spec.id.to_string() });
    }
    reserve_name(reader, &provider, txn)?;
    txn.create(provider.key(), provider.encode());
    Ok(provider)
}

/// Adds to `txn` a change of a provider's name and, if `parent` is given, of its parent.
///
/// # Errors
/// If the provider does not exist, the name is taken, the parent is invalid, or the cell manages the provider.
pub fn update(
    reader: &Reader<'_>,
    id: ProviderId,
    name: &str,
    parent: Option<Option<ProviderId>>,
    reparenting: Reparenting,
    now: Wall,
    txn: &mut Txn,
) -> Result<Provider, Refusal> {
    let (before, revision) = reader.get::<Provider>(&id)?.ok_or_else(|| Refusal::NoProvider(id.to_string()))?;
    let parent = parent.unwrap_or(before.parent);
    let after = Provider { name: name.to_owned(), parent, updated: now, ..before.clone() };
    if after.parent != before.parent {
        check_reparent(&before, parent, reparenting)?;
        let descendants = tree::descendants(reader, id)?;
        if parent == Some(id) || descendants.iter().any(|(part, _)| Some(part.id) == parent) {
            return Err(Refusal::InvalidProvider("creating loop in the provider tree is not allowed.".into()));
        }
        guard_ancestors(reader, &after, tree::height(id, &descendants), txn)?;
        if parent.is_some() {
            txn.counter_is(PARENT_CHANGES, reader.counter(&PARENT_CHANGES));
        }
    }
    if after.name == before.name && after.parent == before.parent {
        return Ok(before);
    }
    if managed::is_managed(reader, &before) {
        return Err(managed::refusal(&before, "its name and its parent"));
    }
    if after.name != before.name {
        if name.is_empty() {
            return Err(Refusal::InvalidProvider("a name is required.".into()));
        }
        reserve_name(reader, &after, txn)?;
        txn.delete(name_key(&before.name));
    }
    txn.replace(after.key(), revision, after.encode());
    Ok(after)
}

fn check_reparent(before: &Provider, to: Option<ProviderId>, reparenting: Reparenting) -> Result<(), Refusal> {
    let text = match (reparenting, before.parent, to) {
        (Reparenting::Any, _, _) | (Reparenting::Once, None, _) => return Ok(()),
        (Reparenting::Once, Some(_), Some(_)) => "re-parenting a provider is not currently allowed.",
        (Reparenting::Once, Some(_), None) => "un-parenting a provider is not currently allowed.",
    };
    Err(Refusal::InvalidProvider(text.into()))
}

/// Requires that the ancestors of `provider` are unchanged. `below` is the height of its subtree.
fn guard_ancestors(reader: &Reader<'_>, provider: &Provider, below: usize, txn: &mut Txn) -> Result<(), Refusal> {
    let ancestors = tree::ancestors(reader, provider)?;
    if provider.parent.is_some() && ancestors.is_empty() {
        return Err(Refusal::InvalidProvider("parent provider UUID does not exist.".into()));
    }
    if ancestors.len() + below > tree::DEPTH_MAX {
        let text = format!("a provider can be at most {} steps from the root of its tree.", tree::DEPTH_MAX);
        return Err(Refusal::InvalidProvider(text));
    }
    if provider.parent.is_some() {
        txn.add(PARENT_CHANGES, 1, None);
    }
    for (one, revision) in ancestors {
        txn.unchanged(one.key(), revision);
    }
    Ok(())
}

/// Reserves the provider's name, which must be unique.
fn reserve_name(reader: &Reader<'_>, provider: &Provider, txn: &mut Txn) -> Result<(), Refusal> {
    let name = &provider.name;
    let node = Node::key_of(name);
    if any_with_term(reader, ProviderTerm::Name(name)) || reader.entry(&node).is_some() {
        return Err(Refusal::Duplicate { attribute: "name", value: name.clone() });
    }
    if node.as_bytes().len() <= store::port::LIMITS.key_bytes {
        // Conflicts with a node that joins concurrently under this name.
        txn.absent(node);
    }
    txn.create(name_key(name), provider.id.to_string());
    Ok(())
}

/// Adds to `txn` the deletion of a provider with all its attributes.
///
/// # Errors
/// If it does not exist, has allocations or children, or the cell manages it.
pub fn remove(reader: &Reader<'_>, id: ProviderId, txn: &mut Txn) -> Result<(), Refusal> {
    let (provider, revision) = reader.get::<Provider>(&id)?.ok_or_else(|| Refusal::NoProvider(id.to_string()))?;
    if managed::is_managed(reader, &provider) {
        return Err(managed::refusal(&provider, "whether it exists"));
    }
    if reader.keys_by(tree::BY_PARENT, &id.to_string()).next().is_some() {
        return Err(Refusal::HasChildren(id));
    }
    if provider.inventories.keys().any(|class| reader.counter(&used_key(id, class)) > 0) {
        return Err(Refusal::HasClaims(id));
    }
    txn.delete(name_key(&provider.name));
    erase(reader, &provider, revision, txn);
    Ok(())
}

/// Adds to `txn` the deletion of a provider and its counters. It must have no children and no allocations in `reader`.
pub fn erase(reader: &Reader<'_>, provider: &Provider, revision: Revision, txn: &mut Txn) {
    txn.remove(provider.key(), revision);
    // A concurrent allocation increments the generation, and a concurrent new child the other counter.
    let generation = generation_key(provider.id);
    txn.counter_is(generation.clone(), reader.counter(&generation));
    txn.counter_is(PARENT_CHANGES, reader.counter(&PARENT_CHANGES));
    let counters = provider.inventories.keys().map(|class| used_key(provider.id, class));
    for key in counters.chain([generation]).filter(|key| reader.entry(key).is_some()) {
        txn.delete(key);
    }
}

/// Adds to `txn` the replacement of a provider's traits. Increments its generation if they change. Returns the provider
/// and its generation.
///
/// # Errors
/// If the provider does not exist, the generation is stale, or a trait is unknown.
pub fn set_traits(
    reader: &Reader<'_>,
    id: ProviderId,
    traits: BTreeSet<String>,
    expected: Option<i128>,
    now: Wall,
    txn: &mut Txn,
) -> Result<(Provider, u64), Refusal> {
    let mut draft = Draft::new(reader, now);
    let row = draft.row(id)?;
    if let Some(expected) = expected {
        row.expect(expected)?;
    }
    let is_new = |name: &&String| !row.after.has(name) && !CatalogKind::Trait.is_known(reader, name);
    let unknown: Vec<String> = traits.iter().filter(is_new).cloned().collect();
    if !unknown.is_empty() {
        return Err(Refusal::NoTraits(unknown));
    }
    let traits: Vec<String> = traits.into_iter().collect();
    if row.after.traits == traits {
        return Ok((row.after.clone(), row.generation));
    }
    managed::check_traits(reader, &row.after, &traits)?;
    row.after.traits = traits;
    row.bump();
    let changed = (row.after.clone(), row.generation + 1);
    draft.write(txn)?;
    Ok(changed)
}

/// Adds to `txn` the replacement of a provider's aggregates. Increments its generation if `expected` is given. Returns
/// the generation.
///
/// # Errors
/// If the provider does not exist, or the generation is stale.
pub fn set_aggregates(
    reader: &Reader<'_>,
    id: ProviderId,
    aggregates: BTreeSet<Uuid>,
    expected: Option<i128>,
    now: Wall,
    txn: &mut Txn,
) -> Result<u64, Refusal> {
    let mut draft = Draft::new(reader, now);
    let row = draft.row(id)?;
    let mut generation = row.generation;
    if let Some(expected) = expected {
        row.expect(expected)?;
        row.bump();
        generation += 1;
    }
    if row.after.aggregates == aggregates && expected.is_none() {
        return Ok(generation);
    }
    row.after.aggregates = aggregates;
    draft.write(txn)?;
    Ok(generation)
}

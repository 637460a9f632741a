//! Changes to a provider's inventories: one class, or all at once.
//!
//! Capacity may be lowered below usage: existing allocations remain, and new ones are rejected. An inventory with
//! allocations cannot be removed.

use std::collections::BTreeMap;

use store::{Reader, Txn};
use world::Wall;

use crate::catalog::CatalogKind;
use crate::draft::{Draft, Row};
use crate::inventory::Inventory;
use crate::managed;
use crate::provider::{Provider, ProviderId, ResourceClass};
use crate::refusal::Refusal;

/// A change to a provider's inventories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds the inventory of a new class.
    Add(ResourceClass, Inventory),
    /// Replaces the inventory of a class.
    Replace(ResourceClass, Inventory),
    /// Removes the inventory of a class.
    Remove(ResourceClass),
    /// Replaces all inventories.
    Set(BTreeMap<ResourceClass, Inventory>),
}

/// Adds `change` to `txn`. Returns the provider and its incremented generation.
///
/// # Errors
/// If the provider does not exist, the generation is stale, a class is unknown or missing, or an inventory to be
/// removed is in use.
pub fn change(
    reader: &Reader<'_>,
    id: ProviderId,
    change: &Change,
    expected: Option<i128>,
    now: Wall,
    txn: &mut Txn,
) -> Result<(Provider, u64), Refusal> {
    let mut draft = Draft::new(reader, now);
    let row = draft.row(id)?;
    if let Some(expected) = expected {
        row.expect(expected)?;
    }
    let mut inventories = row.after.inventories.clone();
    let missing = |class: &ResourceClass| Refusal::NoInventory { provider: id, class: class.clone() };
    match change {
        Change::Add(class, inventory) => {
            require_known_class(reader, class)?;
            if inventories.insert(class.clone(), inventory.clone()).is_some() {
                return Err(Refusal::InventoryExists { provider: id, class: class.clone() });
            }
        }
        Change::Replace(class, inventory) => {
            require_known_class(reader, class)?;
            inventories.insert(class.clone(), inventory.clone()).ok_or_else(|| missing(class))?;
        }
        Change::Remove(class) => {
            require_known_class(reader, class)?;
            inventories.remove(class).ok_or_else(|| missing(class))?;
        }
        Change::Set(all) => inventories.clone_from(all),
    }
    set(reader, row, inventories)?;
    row.bump();
    let changed = (row.after.clone(), row.generation + 1);
    draft.write(txn)?;
    Ok(changed)
}

/// Replaces the inventories of a provider in a draft.
pub(crate) fn set(
    reader: &Reader<'_>,
    row: &mut Row,
    inventories: BTreeMap<ResourceClass, Inventory>,
) -> Result<(), Refusal> {
    for class in inventories.keys().filter(|class| !row.after.inventories.contains_key(*class)) {
        require_known_class(reader, class)?;
    }
    managed::check_inventories(reader, &row.after, &inventories)?;
    let before = std::mem::take(&mut row.after.inventories);
    let after = |(class, inventory): (ResourceClass, Inventory)| match before.get(&class) {
        Some(before) => (class, inventory.after(before)),
        None => (class, inventory),
    };
    row.after.inventories = inventories.into_iter().map(after).collect();
    Ok(())
}

fn require_known_class(reader: &Reader<'_>, class: &str) -> Result<(), Refusal> {
    if CatalogKind::Class.is_known(reader, class) { Ok(()) } else { Err(Refusal::NoClass(class.to_owned())) }
}

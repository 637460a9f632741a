//! Collects changes to providers and their usage before they are added to a transaction.
//!
//! Inventory updates, allocations and reshapes all use a draft, which enforces their common rules: usage stays within
//! capacity, an inventory in use is not deleted, and provider generations advance. Allocating and releasing change only
//! counters, not the provider's record, so they can run concurrently; changing a provider rewrites its record, which
//! makes concurrent allocations retry.

use std::collections::{BTreeMap, BTreeSet};

use store::{DecodeError, Reader, Record, Revision, Txn};
use world::Wall;

use crate::catalog::{self, CatalogKind};
use crate::inventory::Inventory;
use crate::provider::{Provider, ProviderId, ResourceClass, generation, generation_key, used_key};
use crate::refusal::Refusal;

/// Pending changes to providers and their usage.
pub(crate) struct Draft<'a, 'r> {
    pub(crate) reader: &'a Reader<'r>,
    now: Wall,
    rows: BTreeMap<ProviderId, Row>,
    /// Changes in usage.
    deltas: BTreeMap<(ProviderId, ResourceClass), i128>,
    /// Providers that are allocated from, or whose consumers release everything.
    touched: BTreeSet<ProviderId>,
}

/// One provider in the draft.
pub(crate) struct Row {
    before: Provider,
    revision: Revision,
    /// The provider after the change.
    pub(crate) after: Provider,
    /// Its generation.
    pub(crate) generation: u64,
    /// Whether the change is conditional on that generation.
    generation_checked: bool,
    bump: u64,
}

impl Row {
    /// Makes the change conditional on the generation that the client has read.
    pub(crate) fn expect(&mut self, given: i128) -> Result<(), Refusal> {
        if given != i128::from(self.generation) {
            return Err(Refusal::Stale { provider: self.after.id, actual: self.generation, given });
        }
        self.generation_checked = true;
        Ok(())
    }

    /// Increments the generation.
    pub(crate) fn bump(&mut self) {
        self.bump += 1;
    }

    /// The new inventory of `class`, or the old one if it is being removed.
    fn inventory(&self, class: &str) -> Option<&Inventory> {
        self.after.inventories.get(class).or_else(|| self.before.inventories.get(class))
    }

    /// The classes whose inventory is removed, standard classes first.
    fn dropped(&self) -> Vec<&ResourceClass> {
        let dropped = self.before.inventories.keys().filter(|class| !self.after.inventories.contains_key(*class));
        let mut dropped: Vec<_> = dropped.collect();
        let position = |class: &str| CatalogKind::Class.standard().iter().position(|known| *known == class);
        dropped.sort_by_key(|class| position(class).unwrap_or(usize::MAX));
        dropped
    }
}

impl<'a, 'r> Draft<'a, 'r> {
    /// An empty draft.
    pub(crate) fn new(reader: &'a Reader<'r>, now: Wall) -> Draft<'a, 'r> {
        Draft { reader, now, rows: BTreeMap::new(), deltas: BTreeMap::new(), touched: BTreeSet::new() }
    }

    /// The provider's row, if the provider exists.
    pub(crate) fn find(&mut self, id: ProviderId) -> Result<Option<&mut Row>, DecodeError> {
        if !self.rows.contains_key(&id) {
            let Some((before, revision)) = self.reader.get::<Provider>(&id)? else { return Ok(None) };
            let generation = generation(self.reader, id);
            let row = Row { after: before.clone(), before, revision, generation, generation_checked: false, bump: 0 };
            self.rows.insert(id, row);
        }
        Ok(self.rows.get_mut(&id))
    }

    /// The provider's row.
    pub(crate) fn row(&mut self, id: ProviderId) -> Result<&mut Row, Refusal> {
        self.find(id)?.ok_or_else(|| Refusal::NoProvider(id.to_string()))
    }

    /// Allocates from a provider, if its inventory allows this amount.
    pub(crate) fn take(&mut self, id: ProviderId, class: &ResourceClass, amount: u64) -> Result<(), Refusal> {
        let Some(row) = self.find(id)? else { return Err(Refusal::UnknownAllocationProvider(id.to_string())) };
        let inventory = row.inventory(class);
        let inventory = inventory.ok_or_else(|| Refusal::InvalidInventory { provider: id, class: class.clone() })?;
        if !inventory.allows(amount) {
            return Err(Refusal::WrongAmount { provider: id, class: class.clone() });
        }
        *self.deltas.entry((id, class.clone())).or_default() += i128::from(amount);
        self.touched.insert(id);
        Ok(())
    }

    /// Releases an amount.
    pub(crate) fn release(&mut self, id: ProviderId, class: &ResourceClass, amount: u64) {
        *self.deltas.entry((id, class.clone())).or_default() -= i128::from(amount);
    }

    /// Marks a provider whose consumer releases everything.
    pub(crate) fn touch(&mut self, id: ProviderId) {
        self.touched.insert(id);
    }

    /// Adds the draft to `txn`.
    ///
    /// # Errors
    /// If capacity is exceeded, or an inventory to be removed is in use.
    pub(crate) fn write(mut self, txn: &mut Txn) -> Result<(), Refusal> {
        // Shrinking is allowed regardless of capacity.
        for ((id, class), delta) in self.deltas.iter().filter(|(_, delta)| **delta > 0) {
            let capacity = self.rows.get(id).and_then(|row| row.inventory(class)).map_or(0, Inventory::capacity);
            let used = self.reader.counter(&used_key(*id, class));
            if i128::from(used) + delta > i128::from(capacity) {
                return Err(Refusal::NoCapacity { provider: *id, class: class.clone() });
            }
        }
        for (id, row) in &self.rows {
            drop_classes(self.reader, *id, row, &mut self.deltas, txn)?;
        }
        for ((id, class), delta) in self.deltas.iter().filter(|(_, delta)| **delta != 0) {
            let capacity = self.rows.get(id).and_then(|row| row.inventory(class)).map(Inventory::capacity);
            // Amounts that overflow a counter were rejected above.
            let delta = i64::try_from(*delta).unwrap_or(i64::MIN);
            txn.add(used_key(*id, class), delta, capacity);
        }
        for id in self.touched {
            txn.add(generation_key(id), 1, None);
        }
        for row in self.rows.into_values() {
            write_row(self.reader, row, self.now, txn);
        }
        Ok(())
    }
}

/// Adds the provider's new record, or a precondition that it is unchanged.
fn write_row(reader: &Reader<'_>, row: Row, now: Wall, txn: &mut Txn) {
    let Row { before, revision, mut after, generation, generation_checked, bump } = row;
    if generation_checked {
        txn.counter_is(generation_key(after.id), generation);
    }
    if after == before && bump == 0 {
        txn.unchanged(after.key(), revision);
        return;
    }
    let classes = after.inventories.keys().filter(|class| !before.inventories.contains_key(*class));
    let traits = after.traits.iter().filter(|name| !before.has(name));
    catalog::record_use(reader, classes.chain(traits).map(String::as_str), txn);
    after.updated = now;
    txn.replace(after.key(), revision, after.encode());
    if bump > 0 {
        txn.add(generation_key(after.id), i64::try_from(bump).unwrap_or(i64::MAX), None);
    }
}

/// Deletes the usage counters of the classes that a provider loses.
fn drop_classes(
    reader: &Reader<'_>,
    id: ProviderId,
    row: &Row,
    deltas: &mut BTreeMap<(ProviderId, ResourceClass), i128>,
    txn: &mut Txn,
) -> Result<(), Refusal> {
    let mut in_use = Vec::new();
    for class in row.dropped() {
        let key = used_key(id, class);
        let counter = reader.entry(&key).map(store::Entry::counter);
        let used = counter.unwrap_or(0);
        let delta = deltas.remove(&(id, class.clone())).unwrap_or(0);
        if i128::from(used) + delta != 0 {
            in_use.push(class.clone());
            continue;
        }
        // Every allocation increments the generation, so a generation check covers all counters that are zero.
        if used > 0 || !row.generation_checked {
            txn.counter_is(key.clone(), used);
        }
        if counter.is_some() {
            txn.delete(key);
        }
    }
    if in_use.is_empty() { Ok(()) } else { Err(Refusal::InventoryInUse { provider: id, classes: in_use }) }
}

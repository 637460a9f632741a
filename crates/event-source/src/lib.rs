//! Which events a transaction is, when it has happened.
//!
//! Everything in the cell that becomes true does so in a transaction, so the events are read off what is committed: a pure
//! function, [`of`], of the state before and of the transaction. The process that committed publishes ([`Herald`]); one that
//! dies in between has lost its events, and none is ever told of what is not so.
//!
//! Names are those of OpenStack's notifications: each table says its own ([`store::About::events`]), and [`types()`] lists them
//! all. Records that have none (claims, works, counters) are no events.
//!
//! Deliberately absent: reading anything else than records; remembering; waiting.

mod servers;
#[cfg(test)]
mod tests;
mod types;

use std::sync::{Arc, Weak};

use bus::{Bus, Draft};
use store::ride::Witness;
use store::{Batch, Key, Op, Precondition, Reader, Revision, Txn, View};
use world::{Wall, World};

pub use types::{EventType, types};

/// The events that `txn` is once it has happened to the state of `reader`; `now`: when.
pub fn of(reader: &Reader<'_>, txn: &Txn, now: Wall) -> Vec<Draft> {
    let mut drafts = servers::of(reader, txn, now);
    for op in &txn.ops {
        let Some(table) = records::table_of(op.key().as_bytes()) else { continue };
        let Some((kind, [made, changed, removed])) = table.events else { continue };
        let absent = || txn.preconditions.contains(&Precondition::Absent(op.key().clone()));
        let (word, data) = match op {
            Op::Put(_, value) if absent() => (made, (table.data)(value)),
            Op::Put(_, value) => (changed, (table.data)(value)),
            Op::Delete(key) => {
                let Some(before) = reader.entry(key).and_then(store::Entry::record) else { continue };
                (removed, (table.data)(before))
            }
            Op::Add { .. } => continue,
        };
        let data = data.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
        drafts.push(Draft { kind: format!("{kind}.{word}"), subject: last_of(op.key()), at: now, data });
    }
    drafts
}

/// The events of what any process has committed, for those who follow the store. `reader` has `batch` already, so of what was removed only
/// servers are told: their last state is kept.
pub fn of_batch(reader: &Reader<'_>, batch: &Batch, now: Wall) -> Vec<Draft> {
    let mut txn = Txn::new();
    for (key, entry) in batch.events.iter().filter_map(|event| Some((&event.key, event.entry.as_ref()?))) {
        let Some(value) = entry.record() else { continue };
        txn.ops.push(Op::Put(key.clone(), value.clone()));
        txn.preconditions.extend((entry.created == batch.revision).then(|| Precondition::Absent(key.clone())));
    }
    let mut drafts = of(reader, &txn, now);
    drafts.extend(txn.ops.iter().filter_map(|op| servers::deleted(op, now)));
    drafts
}

/// The id in a key.
fn last_of(key: &Key) -> String {
    key.to_text().rsplit('/').next().unwrap_or_default().to_owned()
}

/// Publishes what is committed through a view.
pub struct Herald {
    world: World,
    view: Weak<View>,
    bus: Arc<dyn Bus>,
}

impl Herald {
    /// From now on `bus` is told of everything that is committed through `view`.
    pub fn start(world: &World, view: &Arc<View>, bus: &Arc<dyn Bus>) {
        let herald = Herald { world: world.clone(), view: Arc::downgrade(view), bus: Arc::clone(bus) };
        view.witnessed_by(Arc::new(herald));
    }
}

impl Witness for Herald {
    fn about_to(&self, txn: &Txn) -> Option<Box<dyn FnOnce(Revision) + Send>> {
        let view = self.view.upgrade()?;
        let now = self.world.wall();
        // What is removed is shown as it was: afterwards it cannot be read any more.
        let drafts = view.peek(|reader| of(reader, txn, now));
        if drafts.is_empty() {
            return None;
        }
        let bus = Arc::clone(&self.bus);
        Some(Box::new(move |_| drafts.into_iter().for_each(|draft| bus.publish(draft))))
    }
}

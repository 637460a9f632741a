//! Derives the events of a committed transaction.
//!
//! Every change in the cell is a transaction, so events are derived from commits by a pure function, [`of`], of the
//! previous state and the transaction. The committing process publishes them ([`Publisher`]). If it dies in between,
//! its events are lost; no event is ever published for an uncommitted change.
//!
//! Names are those of OpenStack's notifications: each table declares its own ([`store::About::events`]), and
//! [`types()`] lists them all. Records without names (claims, operations, counters) produce no events.
//!
//! Deliberately absent: input other than records; state; waiting.

mod servers;
#[cfg(test)]
mod tests;
mod types;

use std::sync::{Arc, Weak};

use bus::{Bus, Draft};
use store::commit_hook::CommitObserver;
use store::{Batch, Key, Op, Precondition, Reader, Revision, Txn, View};
use world::{Wall, World};

pub use types::{EventType, types};

/// The events of committing `txn` on the state of `reader`, at the time `now`.
pub fn of(reader: &Reader<'_>, txn: &Txn, now: Wall) -> Vec<Draft> {
    let mut drafts = servers::of(reader, txn, now);
    for op in &txn.ops {
        let Some(table) = crate::table_of(op.key().as_bytes()) else { continue };
        let Some((kind, [created, changed, removed])) = table.events else { continue };
        let absent = || txn.preconditions.contains(&Precondition::Absent(op.key().clone()));
        let (word, data) = match op {
            Op::Put(_, value) if absent() => (created, (table.data)(value)),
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

/// The events of a commit by any process, for followers of the store. `reader` already includes `batch`, so deletions
/// are reported only for servers, whose last state is retained.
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

/// The number of events that [`of`] returns for a transaction that deletes only existing records. It decodes nothing.
fn count(txn: &Txn) -> usize {
    let is_declared = |key: &Key| crate::table_of(key.as_bytes()).is_some_and(|table| table.events.is_some());
    let of_op = |op: &Op| match op {
        Op::Put(key, _) | Op::Delete(key) => usize::from(servers::has_event(op)) + usize::from(is_declared(key)),
        Op::Add { .. } => 0,
    };
    txn.ops.iter().map(of_op).sum()
}

/// The id in a key.
fn last_of(key: &Key) -> String {
    key.to_text().rsplit('/').next().unwrap_or_default().to_owned()
}

/// Publishes the events of commits through a view.
pub struct Publisher {
    world: World,
    view: Weak<View>,
    bus: Arc<dyn Bus>,
}

impl Publisher {
    /// Starts publishing the events of all commits through `view` on `bus`.
    pub fn start(world: &World, view: &Arc<View>, bus: &Arc<dyn Bus>) {
        let publisher = Publisher { world: world.clone(), view: Arc::downgrade(view), bus: Arc::clone(bus) };
        view.set_commit_observer(Arc::new(publisher));
    }
}

impl CommitObserver for Publisher {
    fn read_inputs(&self, reader: &Reader<'_>, txn: &Txn) {
        of(reader, txn, self.world.wall());
    }

    fn before_commit(&self, txn: &Txn) -> Option<Box<dyn FnOnce(Revision) + Send>> {
        if !self.bus.has_receivers() {
            let events = Some(count(txn) as u64).filter(|events| *events > 0)?;
            let bus = Arc::clone(&self.bus);
            return Some(Box::new(move |_| bus.count_unsent(events)));
        }
        let view = self.view.upgrade()?;
        let now = self.world.wall();
        // Read removed records before the commit: afterwards they are gone.
        let drafts = view.try_peek(|reader| of(reader, txn, now));
        let drafts =
            drafts.inspect_err(|error| tracing::warn!(%error, "the events of a commit are not published")).ok()?;
        if drafts.is_empty() {
            return None;
        }
        let bus = Arc::clone(&self.bus);
        Some(Box::new(move |_| drafts.into_iter().for_each(|draft| bus.publish(draft))))
    }
}

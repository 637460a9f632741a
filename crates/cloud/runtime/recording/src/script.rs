//! A recorded transition as the source of a replay's inputs. Pure.
//!
//! Each source has a position of its own: the third call of a method gets the third recorded response of that method. So
//! changed code that adds or reorders unrelated inputs still gets the right ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::recording::v1::event::Kind;
use proto::recording::v1::{self as wire, StepOutcome};
use store::{Batch, Entry, Event, Index, Key, ReadError, Revision, State, Value};

/// The recorded inputs, and how many of each were used.
pub(crate) struct Script {
    recorded: wire::Transition,
    indexes: Vec<Index>,
    /// The index of the next unused event, by source.
    positions: BTreeMap<String, usize>,
    monotonic_used: usize,
    wall_used: usize,
    random_used: usize,
}

impl Script {
    pub(crate) fn new(recorded: &wire::Transition, indexes: &[Index]) -> Script {
        let (recorded, indexes) = (recorded.clone(), indexes.to_vec());
        Script { recorded, indexes, positions: BTreeMap::new(), monotonic_used: 0, wall_used: 0, random_used: 0 }
    }

    /// The next event of `source` that `select` accepts.
    pub(crate) fn next<T>(&mut self, source: &str, select: impl Fn(&Kind) -> Option<T>) -> Option<T> {
        let position = self.positions.entry(source.to_owned()).or_default();
        self.recorded.events.iter().skip(*position).find_map(|event| {
            *position += 1;
            select(event.kind.as_ref()?)
        })
    }

    pub(crate) fn was_interrupted(&self) -> bool {
        self.kinds().any(|kind| matches!(kind, Kind::Step(step) if step.outcome() == StepOutcome::Interrupted))
    }

    pub(crate) fn monotonic_ns(&mut self) -> u64 {
        next_reading(&self.recorded.monotonic_ns, &mut self.monotonic_used).unwrap_or(0)
    }

    pub(crate) fn wall_us(&mut self) -> u64 {
        next_reading(&self.recorded.wall_us, &mut self.wall_used).unwrap_or(self.recorded.began_us)
    }

    /// After the recorded bytes come others that vary, so that a search for a free value ends.
    pub(crate) fn fill_random(&mut self, bytes: &mut [u8]) {
        for byte in bytes {
            let position = self.random_used as u64;
            let generated = position.wrapping_mul(position).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0];
            *byte = self.recorded.random.get(self.random_used).copied().unwrap_or(generated);
            self.random_used += 1;
        }
    }

    /// The state for the next read; `None` if that read never returned.
    ///
    /// The state has the entries that the recorded read saw, and none that it would have seen had they existed. So the same
    /// code gets the same result. For changed code it also has the entries that the transition's other reads saw.
    pub(crate) fn next_state(&mut self) -> Option<Result<State, ReadError>> {
        let own = self.next("read", |kind| as_read(kind).cloned());
        match &own {
            Some(wire::Read { is_complete: false, .. }) => return None,
            Some(wire::Read { error: Some(reason), .. }) => return Some(Err(ReadError { reason: reason.clone() })),
            Some(_) | None => {}
        }
        let reads = || self.kinds().filter_map(as_read);
        let revision = own.as_ref().or_else(|| reads().last()).map_or(0, |read| read.revision);
        let others = reads().flat_map(|read| &read.entries);
        let others = others.filter(|entry| own.as_ref().is_none_or(|own| !covers(own, &entry.key)));
        let entries: BTreeMap<&Bytes, &wire::Entry> =
            others.chain(own.iter().flat_map(|own| &own.entries)).map(|entry| (&entry.key, entry)).collect();
        let events = entries.into_values().map(|entry| Event {
            key: Key::new(entry.key.clone()),
            entry: Some(Entry {
                value: entry.counter.map_or_else(|| Value::Record(entry.record.clone()), Value::Counter),
                created: Revision::from_u64(entry.created),
                modified: Revision::from_u64(entry.modified),
            }),
        });
        let mut state = State::new(self.indexes.clone());
        state.apply(&Batch { revision: Revision::from_u64(revision), events: events.collect() });
        Some(Ok(state))
    }

    fn kinds(&self) -> impl Iterator<Item = &Kind> {
        self.recorded.events.iter().filter_map(|event| event.kind.as_ref())
    }
}

fn as_read(kind: &Kind) -> Option<&wire::Read> {
    if let Kind::Read(read) = kind { Some(read) } else { None }
}

/// The next reading of a clock, which stops at its last one.
fn next_reading(readings: &[u64], used: &mut usize) -> Option<u64> {
    *used += 1;
    readings.get(*used - 1).or(readings.last()).copied()
}

/// Whether `read` could have seen `key`, other than by finding it directly.
fn covers(read: &wire::Read, key: &Bytes) -> bool {
    read.absent.contains(key)
        || read.ranges.iter().any(|range| *key >= range.start && range.end.as_ref().is_none_or(|end| key < end))
        || read.indexed_tables.iter().any(|table| key.starts_with(table))
}

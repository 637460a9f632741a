//! The events of one transition, encoded in one buffer. Pure.
//!
//! Few recordings are ever read. So an event is retained in its protobuf form, and shares no memory with the records,
//! transaction or message that it describes. It is decoded only for a [snapshot](EventLog::snapshot).
//!
//! An event has a *slot*, and consists of parts: its start, and later its result. The buffer has each part's slot and length,
//! and then the part as a [`wire::Event`]. Protobuf merges the parts of a slot.

use bytes::{Buf, Bytes};
use prost::{Message, decode_length_delimiter, encode_length_delimiter};
use proto::recording::v1 as wire;
use proto::recording::v1::change::Operation;
use proto::recording::v1::event::Kind;
use proto::recording::v1::precondition::Condition;
use store::{Key, KeyRange, Op, Precondition, ReadSet, Revision, Txn, Value};

/// The most events, and the most readings of clocks and random bytes, in a transition.
const EVENTS_MAX: usize = 4096;
/// The most bytes in the events of a transition.
const BYTES_MAX: usize = 4 << 20;
/// The initial size of the buffer, which suffices for a step of an ordinary boot.
const BYTES_USUAL: usize = 8 << 10;
/// An entry of a read is omitted if it repeats one of this many before it.
const REPEATS_WITHIN: usize = 16;
/// The slot of an event that was not retained.
const NO_SLOT: usize = usize::MAX;

/// A transition as it is retained in memory.
#[derive(Default)]
pub(crate) struct EventLog {
    /// Everything but the events and the random bytes.
    pub(crate) transition: wire::Transition,
    random: Vec<u8>,
    parts: Vec<u8>,
    slots: usize,
    /// The slot of the latest read, and the offset of its first part.
    last_read: Option<(usize, usize)>,
    /// The first reason for which the step failed, or is retried.
    error: Option<String>,
}

impl EventLog {
    /// The log of `transition`, which has no events yet.
    pub(crate) fn new(transition: wire::Transition) -> EventLog {
        EventLog { transition, parts: Vec::with_capacity(BYTES_USUAL), ..EventLog::default() }
    }

    /// Empties it for the transition that begins at `before`, and retains its memory.
    pub(crate) fn restart(&mut self, before: wire::Position, began_us: u64) {
        let EventLog { transition, random, parts, slots, last_read, error } = self;
        let wire::Transition { mut monotonic_ns, mut wall_us, .. } = std::mem::take(transition);
        monotonic_ns.clear();
        wall_us.clear();
        *transition = wire::Transition { before: Some(before), began_us, monotonic_ns, wall_us, ..<_>::default() };
        random.clear();
        parts.clear();
        parts.reserve(BYTES_USUAL);
        (*slots, *last_read, *error) = (0, None, None);
    }

    /// Whether its buffer has not shrunk, and has doubled at most once.
    pub(crate) fn has_usual_size(&self) -> bool {
        (BYTES_USUAL..=2 * BYTES_USUAL).contains(&self.parts.capacity())
    }

    /// Appends an event, and returns its slot.
    pub(crate) fn push(&mut self, event: &Kind) -> usize {
        let reason = match event {
            Kind::Step(step) => Some(&step.reason).filter(|reason| !reason.is_empty()),
            Kind::Retry(reason) => Some(reason),
            Kind::Read(_) | Kind::Call(_) | Kind::Input(_) | Kind::Commit(_) | Kind::Times(_) => None,
        };
        if self.error.is_none() {
            self.error = reason.cloned();
        }
        self.begin(event)
    }

    /// Merges `result` into the event in `slot`. The result of a read replaces an earlier one.
    pub(crate) fn complete(&mut self, slot: usize, result: &Kind) {
        self.append(slot, result.encoded_len(), |out| result.encode(out));
    }

    /// Appends a read that has not returned yet.
    pub(crate) fn push_read(&mut self) -> usize {
        self.last_read = Some((self.slots, self.parts.len()));
        self.begin(&Kind::Read(wire::Read::default()))
    }

    /// Sets the result of the read in `slot`.
    pub(crate) fn complete_read(&mut self, slot: usize, revision: Revision, read_set: &ReadSet<'_>) {
        self.transition.is_truncated |= read_set.is_truncated;
        if !self.transition.is_truncated {
            self.complete(slot, &Kind::Read(convert_read(revision, read_set)));
        }
    }

    /// Appends a call that has no result yet.
    pub(crate) fn push_call(&mut self, target: &str, method: &str, request: &impl Message) -> usize {
        let request = request.encode_to_vec().into();
        self.begin(&Kind::Call(wire::Call { target: target.into(), method: method.into(), request, ..<_>::default() }))
    }

    /// Sets the response of the call in `slot`.
    pub(crate) fn complete_call(&mut self, slot: usize, response: &impl Message) {
        let response = Some(response.encode_to_vec().into());
        self.complete(slot, &Kind::Call(wire::Call { response, ..<_>::default() }));
    }

    /// Appends an input that has no value yet.
    pub(crate) fn push_input(&mut self, name: &'static str) -> usize {
        self.begin(&Kind::Input(wire::Input { name: name.into(), ..<_>::default() }))
    }

    /// Sets the value of the input in `slot`.
    pub(crate) fn complete_input(&mut self, slot: usize, values: Vec<String>) {
        self.complete(slot, &Kind::Input(wire::Input { is_complete: true, values, ..<_>::default() }));
    }

    /// Appends a commit that has no outcome yet; without `txn`, one that repeats an earlier transaction.
    pub(crate) fn push_commit(&mut self, txn: Option<&Txn>) -> usize {
        self.begin(&Kind::Commit(txn.map(convert_txn).unwrap_or_default()))
    }

    /// Sets the outcome of the commit in `slot`.
    pub(crate) fn complete_commit(&mut self, slot: usize, outcome: wire::CommitOutcome, detail: &str) {
        let result = wire::Commit { outcome: outcome.into(), detail: detail.into(), ..<_>::default() };
        self.complete(slot, &Kind::Commit(result));
    }

    /// Removes the latest read and the events after it.
    pub(crate) fn discard_last_read(&mut self) {
        let Some((slot, offset)) = self.last_read.take().filter(|_| !self.transition.is_truncated) else { return };
        self.slots = slot;
        let later = Bytes::from(self.parts.split_off(offset));
        for (earlier, part) in parts_of(later).filter(|(of, _)| *of < slot) {
            self.append(earlier, part.len(), |out| out.extend_from_slice(&part));
        }
    }

    /// Records readings of the clocks, or random bytes.
    pub(crate) fn add_reading(&mut self, add: impl FnOnce(&mut wire::Transition, &mut Vec<u8>)) {
        let EventLog { transition, random, .. } = self;
        if transition.monotonic_ns.len() + transition.wall_us.len() + random.len() / 16 < EVENTS_MAX {
            add(transition, random);
        } else {
            transition.is_truncated = true;
        }
    }

    /// The reason for the undo that follows the transition, or else for its retry.
    pub(crate) fn error(&self) -> Option<&str> {
        let undo = self.transition.after.as_ref().and_then(|after| after.undo.as_ref());
        undo.map(|undo| undo.reason.as_str()).or(self.error.as_deref())
    }

    /// Frees the buffer's spare memory if that is most of it.
    pub(crate) fn shrink(&mut self) {
        if self.parts.len() < self.parts.capacity() / 4 {
            self.parts.shrink_to_fit();
        }
    }

    /// Its approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<EventLog>() + self.parts.capacity()
    }

    /// The transition with its events so far.
    pub(crate) fn snapshot(&self) -> wire::Transition {
        let mut transition = wire::Transition { random: self.random.clone().into(), ..self.transition.clone() };
        transition.events.resize_with(self.slots, wire::Event::default);
        for (slot, part) in parts_of(Bytes::copy_from_slice(&self.parts)) {
            let Some(event) = transition.events.get_mut(slot) else { continue };
            event.kind.take_if(|kind| matches!(kind, Kind::Read(_)));
            transition.is_truncated |= event.merge(part).is_err();
        }
        transition
    }

    fn begin(&mut self, event: &Kind) -> usize {
        self.transition.is_truncated |= self.slots >= EVENTS_MAX;
        let slot = self.slots;
        self.complete(slot, event);
        if self.transition.is_truncated {
            return NO_SLOT;
        }
        self.slots += 1;
        slot
    }

    /// Appends a part of `length` bytes, unless the transition is truncated or becomes too large.
    fn append(&mut self, slot: usize, length: usize, write: impl FnOnce(&mut Vec<u8>)) {
        self.transition.is_truncated |= self.parts.len() + length > BYTES_MAX;
        if self.transition.is_truncated {
            return;
        }
        for number in [slot, length] {
            encode_length_delimiter(number, &mut self.parts).expect("a vector grows");
        }
        write(&mut self.parts);
    }
}

/// The parts in `buffer`, each with its slot.
fn parts_of(mut buffer: Bytes) -> impl Iterator<Item = (usize, Bytes)> {
    std::iter::from_fn(move || {
        let slot = buffer.has_remaining().then(|| decode_length_delimiter(&mut buffer).ok())??;
        let length = decode_length_delimiter(&mut buffer).ok()?;
        (length <= buffer.len()).then(|| (slot, buffer.split_to(length)))
    })
}

fn convert_read(revision: Revision, read_set: &ReadSet<'_>) -> wire::Read {
    let mut entries = Vec::with_capacity(read_set.entries.len());
    for (index, (key, entry)) in read_set.entries.iter().enumerate() {
        let earlier = &read_set.entries[index.saturating_sub(REPEATS_WITHIN)..index];
        if earlier.iter().any(|(_, other)| std::ptr::eq(*other, *entry)) {
            continue;
        }
        entries.push(wire::Entry {
            key: key.to_bytes(),
            record: entry.record().cloned().unwrap_or_default(),
            counter: if let Value::Counter(counter) = entry.value { Some(counter) } else { None },
            created: entry.created.as_u64(),
            modified: entry.modified.as_u64(),
        });
    }
    let convert_range =
        |range: &KeyRange| wire::KeyRange { start: range.start.to_bytes(), end: range.end.as_ref().map(Key::to_bytes) };
    wire::Read {
        is_complete: true,
        error: None,
        revision: revision.as_u64(),
        entries,
        absent: read_set.absent.iter().map(Key::to_bytes).collect(),
        ranges: read_set.ranges.iter().map(convert_range).collect(),
        indexed_tables: read_set.indexed_tables.iter().map(|table| Bytes::from(*table)).collect(),
    }
}

fn convert_txn(txn: &Txn) -> wire::Commit {
    let preconditions = txn.preconditions.iter().map(|precondition| {
        let condition = match precondition {
            Precondition::Absent(_) => Condition::Exists(false),
            Precondition::Exists(_) => Condition::Exists(true),
            Precondition::RevisionIs(_, revision) => Condition::Revision(revision.as_u64()),
            Precondition::CounterIs(_, counter) => Condition::Counter(*counter),
        };
        wire::Precondition { key: precondition.key().to_bytes(), condition: Some(condition) }
    });
    let changes = txn.ops.iter().map(|op| {
        let key = op.key().to_bytes();
        match op {
            Op::Put(_, value) => wire::Change { key, operation: Some(Operation::Put(value.clone())), limit: None },
            Op::Delete(_) => wire::Change { key, operation: None, limit: None },
            Op::Add { delta, limit, .. } => {
                wire::Change { key, operation: Some(Operation::Add(*delta)), limit: *limit }
            }
        }
    });
    wire::Commit { preconditions: preconditions.collect(), changes: changes.collect(), ..<_>::default() }
}

#[cfg(test)]
mod tests {
    use store::{Batch, Entry, Event, State};

    use super::*;

    fn key(text: &str) -> Key {
        Key::from(text.to_owned())
    }

    fn kinds(log: &EventLog) -> Vec<Kind> {
        log.snapshot().events.into_iter().map(|event| event.kind.unwrap()).collect()
    }

    fn input(name: &'static str, is_complete: bool) -> Kind {
        Kind::Input(wire::Input { name: name.into(), is_complete, values: Vec::new() })
    }

    #[test]
    fn read_decodes_as_its_latest_result() {
        let (created, modified) = (Revision::from_u64(2), Revision::from_u64(300));
        let record = Bytes::from(vec![7; 20_000]);
        let values = [("a/1", Value::Record(record.clone())), ("a/2", Value::Counter(0))];
        let events =
            values.map(|(name, value)| Event { key: key(name), entry: Some(Entry { value, created, modified }) });
        let mut state = State::new(Vec::new());
        state.apply(&Batch { revision: modified, events: events.into_iter().collect() });
        let mut log = EventLog::default();
        let slot = log.push_read();
        assert_eq!(kinds(&log), [Kind::Read(wire::Read::default())]);
        for _ in 0..2 {
            state.read(|reader| {
                let (_, read_set) = reader.observed(|reader| {
                    let count = reader.range(KeyRange::prefix(b"a/")).count();
                    (count, reader.entry(&key("a/1")).is_some(), reader.counter(&key("b")))
                });
                log.complete_read(slot, modified, &read_set);
            });
        }
        let entry = wire::Entry { created: 2, modified: 300, ..<_>::default() };
        let expected = wire::Read {
            is_complete: true,
            revision: 300,
            entries: vec![
                wire::Entry { key: "a/1".into(), record, ..entry.clone() },
                wire::Entry { key: "a/2".into(), counter: Some(0), ..entry },
            ],
            absent: vec!["b".into()],
            ranges: vec![wire::KeyRange { start: "a/".into(), end: Some("a0".into()) }],
            ..<_>::default()
        };
        assert_eq!(kinds(&log), [Kind::Read(expected)]);
    }

    #[test]
    fn results_merge_into_their_commit_and_call() {
        let mut txn = Txn::new();
        txn.create(key("a"), Bytes::new());
        txn.remove(key("b"), Revision::from_u64(9));
        txn.add(key("c"), 3, Some(7));
        let mut log = EventLog::default();
        let (commit, call) = (log.push_commit(Some(&txn)), log.push_call("agent/n1", "/Method", &"x".to_owned()));
        log.complete_call(call, &());
        log.complete_commit(commit, wire::CommitOutcome::Conflict, "b");
        let requires = |key: &'static str, it| wire::Precondition { key: key.into(), condition: Some(it) };
        let change = |key: &'static str, operation, limit| wire::Change { key: key.into(), operation, limit };
        let commit = wire::Commit {
            preconditions: vec![requires("a", Condition::Exists(false)), requires("b", Condition::Revision(9))],
            changes: vec![
                change("a", Some(Operation::Put(Bytes::new())), None),
                change("b", None, None),
                change("c", Some(Operation::Add(3)), Some(7)),
            ],
            outcome: 2,
            detail: "b".into(),
        };
        let call = wire::Call {
            target: "agent/n1".into(),
            method: "/Method".into(),
            request: "x".to_owned().encode_to_vec().into(),
            response: Some(Bytes::new()),
            error: None,
        };
        assert_eq!(kinds(&log), [Kind::Commit(commit), Kind::Call(call)]);
    }

    #[test]
    fn discarded_read_leaves_results_of_earlier_events() {
        let mut log = EventLog::default();
        let timer = log.push_input("timer");
        log.push_read();
        log.push(&input("later", true));
        log.complete_input(timer, Vec::new());
        log.discard_last_read();
        log.push(&input("next", false));
        assert_eq!(kinds(&log), [input("timer", true), input("next", false)]);
    }

    #[test]
    fn restarted_log_has_nothing_of_its_earlier_transition() {
        let (mut used, mut fresh) = (EventLog::default(), EventLog::default());
        used.push(&Kind::Retry("busy".into()));
        used.push_read();
        used.add_reading(|transition, random| {
            (transition.monotonic_ns, transition.wall_us, *random) = (vec![1], vec![2], vec![3]);
        });
        used.transition.is_truncated = true;
        for log in [&mut used, &mut fresh] {
            log.restart(wire::Position::default(), 7);
            let slot = log.push_input("nodes");
            log.complete_input(slot, vec!["n1".into(), String::new()]);
            log.discard_last_read();
        }
        assert_eq!((used.snapshot(), used.error(), used.has_usual_size()), (fresh.snapshot(), None, true));
        let values = vec!["n1".to_owned(), String::new()];
        assert_eq!(kinds(&used), [Kind::Input(wire::Input { name: "nodes".into(), is_complete: true, values })]);
    }

    #[test]
    fn oversized_event_truncates_the_transition() {
        let mut log = EventLog::default();
        log.push(&input("first", true));
        let slot = log.push_call("agent/n1", "/Method", &"x".repeat(BYTES_MAX));
        log.complete_call(slot, &());
        log.push(&input("last", true));
        assert_eq!(kinds(&log), [input("first", true)]);
        assert!(log.snapshot().is_truncated && log.bytes() < BYTES_USUAL);
    }
}

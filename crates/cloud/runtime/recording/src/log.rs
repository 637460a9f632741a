//! The events of one transition, encoded in one buffer. Pure.
//!
//! Few recordings are ever read. So an event is appended in its protobuf form, straight from the records, transaction or
//! message that it describes, and shares no memory with them. It is decoded only for a [snapshot](EventLog::snapshot).
//! A read of 20 entries takes 0.7 µs that way, and 2.0 µs through generated messages, under the view's lock.
//!
//! An event has a *slot*, and consists of parts: its start, and later its result. Each part is a field whose number is the
//! slot plus one, and whose value is a [`wire::Event`]. Protobuf merges the parts of a slot.

use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use proto::recording::v1 as wire;
use proto::recording::v1::event::Kind;
use store::{Op, Precondition, ReadSet, Revision, Txn, Value};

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

/// The numbers of the fields of [`wire::Event`].
const READ: u32 = 1;
const CALL: u32 = 2;
const INPUT: u32 = 3;
const COMMIT: u32 = 5;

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
        self.begin(|out| event.encode(out))
    }

    /// Merges `result` into the event in `slot`. The result of a read replaces an earlier one.
    pub(crate) fn complete(&mut self, slot: usize, result: &Kind) {
        self.append(slot, |out| result.encode(out));
    }

    /// Appends a read that has not returned yet.
    pub(crate) fn push_read(&mut self) -> usize {
        self.last_read = Some((self.slots, self.parts.len()));
        self.begin(|out| nested(READ, out, |_| {}))
    }

    /// Sets the result of the read in `slot`.
    pub(crate) fn complete_read(&mut self, slot: usize, revision: Revision, read_set: &ReadSet<'_>) {
        let record_bytes = read_set.entries.iter().filter_map(|(_, entry)| entry.record()).map(Bytes::len);
        self.transition.is_truncated |= read_set.is_truncated || record_bytes.sum::<usize>() > BYTES_MAX;
        self.append(slot, |out| nested(READ, out, |out| write_read(revision, read_set, out)));
    }

    /// Appends a call that has no result yet.
    pub(crate) fn push_call(&mut self, target: &str, method: &str, request: &impl Message) -> usize {
        self.begin(|out| {
            nested(CALL, out, |out| {
                write_bytes(1, target.as_bytes(), out);
                write_bytes(2, method.as_bytes(), out);
                nested(3, out, |out| request.encode_raw(out));
            });
        })
    }

    /// Sets the response of the call in `slot`.
    pub(crate) fn complete_call(&mut self, slot: usize, response: &impl Message) {
        self.append(slot, |out| nested(CALL, out, |out| nested(4, out, |out| response.encode_raw(out))));
    }

    /// Appends an input that has no value yet.
    pub(crate) fn push_input(&mut self, name: &str) -> usize {
        self.begin(|out| nested(INPUT, out, |out| write_bytes(1, name.as_bytes(), out)))
    }

    /// Sets the value of the input in `slot`.
    pub(crate) fn complete_input(&mut self, slot: usize, texts: &[String]) {
        self.append(slot, |out| {
            nested(INPUT, out, |out| {
                write_number(2, 1, out);
                texts.iter().for_each(|text| write_bytes(3, text.as_bytes(), out));
            });
        });
    }

    /// Appends a commit that has no outcome yet; without `txn`, one that repeats an earlier transaction.
    pub(crate) fn push_commit(&mut self, txn: Option<&Txn>) -> usize {
        self.begin(|out| nested(COMMIT, out, |out| txn.into_iter().for_each(|txn| write_txn(txn, out))))
    }

    /// Sets the outcome of the commit in `slot`.
    pub(crate) fn complete_commit(&mut self, slot: usize, outcome: wire::CommitOutcome, detail: &str) {
        self.append(slot, |out| {
            nested(COMMIT, out, |out| {
                write_number(3, outcome as u64, out);
                write_bytes(4, detail.as_bytes(), out);
            });
        });
    }

    /// Removes the latest read and the events after it.
    pub(crate) fn discard_last_read(&mut self) {
        let Some((slot, offset)) = self.last_read.take().filter(|_| !self.transition.is_truncated) else { return };
        self.slots = slot;
        let later = Bytes::from(self.parts.split_off(offset));
        for (earlier, part) in parts_of(later).filter(|(of, _)| *of < slot) {
            self.append(earlier, |out| out.extend_from_slice(&part));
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

    fn begin(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        self.transition.is_truncated |= self.slots >= EVENTS_MAX;
        let slot = self.slots;
        self.append(slot, write);
        if self.transition.is_truncated {
            return NO_SLOT;
        }
        self.slots += 1;
        slot
    }

    /// Appends a part, unless the transition is truncated or becomes too large.
    fn append(&mut self, slot: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(slot) = u32::try_from(slot).ok().filter(|_| !self.transition.is_truncated) else { return };
        let before = self.parts.len();
        nested(slot + 1, &mut self.parts, write);
        if self.parts.len() > BYTES_MAX {
            self.parts.truncate(before);
            self.parts.shrink_to_fit();
            self.transition.is_truncated = true;
        }
    }
}

/// The parts in `buffer`, each with its slot.
fn parts_of(mut buffer: Bytes) -> impl Iterator<Item = (usize, Bytes)> {
    std::iter::from_fn(move || {
        let (number, _) = buffer.has_remaining().then(|| decode_key(&mut buffer).ok())??;
        let length = usize::try_from(decode_varint(&mut buffer).ok()?).ok()?;
        (length <= buffer.len()).then(|| (number as usize - 1, buffer.split_to(length)))
    })
}

/// Writes a field whose content is written by `write`. The length is filled in afterwards, as a varint of four bytes.
fn nested(number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    encode_key(number, WireType::LengthDelimited, out);
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    write(out);
    let length = out.len() - start;
    let group = |index: usize| ((length >> (7 * index)) & 0x7f) as u8;
    out[start - 4..start].copy_from_slice(&[group(0) | 0x80, group(1) | 0x80, group(2) | 0x80, group(3)]);
}

fn write_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn write_number(number: u32, value: u64, out: &mut Vec<u8>) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

/// Writes the fields of a [`wire::Read`].
fn write_read(revision: Revision, read_set: &ReadSet<'_>, out: &mut Vec<u8>) {
    write_number(1, 1, out);
    write_number(3, revision.as_u64(), out);
    for (index, (key, entry)) in read_set.entries.iter().enumerate() {
        let earlier = &read_set.entries[index.saturating_sub(REPEATS_WITHIN)..index];
        if earlier.iter().any(|(_, other)| std::ptr::eq(*other, *entry)) {
            continue;
        }
        nested(4, out, |out| {
            write_bytes(1, key.as_bytes(), out);
            match &entry.value {
                Value::Record(record) => write_bytes(2, record, out),
                Value::Counter(counter) => write_number(3, *counter, out),
            }
            write_number(4, entry.created.as_u64(), out);
            write_number(5, entry.modified.as_u64(), out);
        });
    }
    for key in &read_set.absent {
        write_bytes(5, key.as_bytes(), out);
    }
    for range in &read_set.ranges {
        nested(6, out, |out| {
            write_bytes(1, range.start.as_bytes(), out);
            if let Some(end) = &range.end {
                write_bytes(2, end.as_bytes(), out);
            }
        });
    }
    for table in &read_set.indexed_tables {
        write_bytes(7, table.as_bytes(), out);
    }
}

/// Writes the fields of a [`wire::Commit`].
fn write_txn(txn: &Txn, out: &mut Vec<u8>) {
    for precondition in &txn.preconditions {
        nested(1, out, |out| {
            write_bytes(1, precondition.key().as_bytes(), out);
            match precondition {
                Precondition::Absent(_) => write_number(2, 0, out),
                Precondition::Exists(_) => write_number(2, 1, out),
                Precondition::RevisionIs(_, revision) => write_number(3, revision.as_u64(), out),
                Precondition::CounterIs(_, counter) => write_number(4, *counter, out),
            }
        });
    }
    for op in &txn.ops {
        nested(2, out, |out| {
            write_bytes(1, op.key().as_bytes(), out);
            match op {
                Op::Put(_, value) => write_bytes(2, value, out),
                Op::Delete(_) => {}
                Op::Add { delta, limit, .. } => {
                    prost::encoding::sint64::encode(3, delta, out);
                    if let Some(limit) = limit {
                        write_number(4, *limit, out);
                    }
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use proto::recording::v1::change::Operation;
    use proto::recording::v1::precondition::Condition;
    use store::{Batch, Entry, Event, Key, KeyRange, State};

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
        log.complete_input(timer, &[]);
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
            log.complete_input(slot, &["n1".into(), String::new()]);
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

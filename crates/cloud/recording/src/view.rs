//! Reads of the store, through the current tape.

use std::sync::Arc;

use bytes::Bytes;
use proto::recording::v1 as wire;
use proto::recording::v1::event::Kind;
use store::{DecideError, DecideOutcome, ReadError, ReadSet, Reader, Revision, State, Txn, Value, View};

use crate::tape::{Tape, read_size};

/// The part of a [`View`] that can be recorded. Cloning is cheap.
#[derive(Clone)]
pub struct RecordedView(Arc<View>);

impl RecordedView {
    /// Over `view`.
    pub fn new(view: &Arc<View>) -> RecordedView {
        RecordedView(Arc::clone(view))
    }

    /// [`View::read`].
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        let recorded = RecordedRead::begin();
        if let Some(script) = recorded.tape.as_ref().and_then(|tape| tape.script()) {
            let state = script.lock().next_state();
            return match state {
                Some(state) => state.map(|state| state.read(|reader| recorded.run(reader, read))),
                None => std::future::pending().await,
            };
        }
        let recorded = &recorded;
        let result = self.0.read(move |reader| recorded.run(reader, &read)).await;
        result.inspect_err(|error| recorded.fail(error))
    }

    /// [`View::peek`].
    pub fn peek<T>(&self, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        let recorded = RecordedRead::begin();
        let state = recorded.tape.as_ref().and_then(|tape| tape.script()).map(|script| script.lock().next_state());
        let read = |reader: &Reader<'_>| recorded.run(reader, read);
        match state.flatten().and_then(Result::ok) {
            Some(state) => State::read(&state, read),
            None => self.0.peek(read),
        }
    }

    /// [`View::advanced`], for a step that repeats its latest read until the result is final. The recording retains only
    /// the last of these reads.
    pub async fn advanced(&self, seen: Revision) -> Revision {
        let revision = self.0.advanced(seen).await;
        if let Some(tape) = Tape::current() {
            tape.discard_last_read();
        }
        revision
    }

    /// [`View::decide`]. It is not recorded, so it belongs in [`world::inputs::unrecorded`].
    pub async fn decide<T, E: From<DecideError>>(
        &self,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, E>,
    ) -> Result<DecideOutcome<T>, E> {
        self.0.decide(decide).await
    }
}

/// A read's event on the current tape, if there is one.
struct RecordedRead {
    tape: Option<Arc<Tape>>,
    slot: usize,
}

impl RecordedRead {
    fn begin() -> RecordedRead {
        let tape = Tape::current();
        let slot = tape.as_ref().map_or(0, |tape| tape.push(Kind::Read(wire::Read::default())));
        RecordedRead { tape, slot }
    }

    fn run<T>(&self, reader: &Reader<'_>, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        if self.tape.is_none() {
            return read(reader);
        }
        let (found, read_set) = reader.observed(read);
        self.succeed(reader.revision(), read_set);
        found
    }

    fn succeed(&self, revision: Revision, read_set: ReadSet) {
        if let Some(tape) = self.tape.as_ref().filter(|_| read_set.is_truncated) {
            tape.truncate();
        }
        let entries = read_set.entries.into_iter().map(|(key, entry)| {
            let (record, counter) = match entry.value {
                Value::Record(record) => (record, None),
                Value::Counter(counter) => (Bytes::new(), Some(counter)),
            };
            let (created, modified) = (entry.created.as_u64(), entry.modified.as_u64());
            wire::Entry { key: key.into_bytes(), record, counter, created, modified }
        });
        let ranges = read_set.ranges.into_iter().map(|range| wire::KeyRange {
            start: range.start.into_bytes(),
            end: range.end.map(store::Key::into_bytes),
        });
        self.complete(wire::Read {
            is_complete: true,
            error: None,
            revision: revision.as_u64(),
            entries: entries.collect(),
            absent: read_set.absent.into_iter().map(store::Key::into_bytes).collect(),
            ranges: ranges.collect(),
            indexed_tables: read_set.indexed_tables.into_iter().map(Bytes::from).collect(),
        });
    }

    fn fail(&self, error: &ReadError) {
        self.complete(wire::Read { is_complete: true, error: Some(error.reason.clone()), ..<_>::default() });
    }

    fn complete(&self, read: wire::Read) {
        if let Some(tape) = &self.tape {
            tape.update(self.slot, read_size(&read), |event| *event = Kind::Read(read));
        }
    }
}

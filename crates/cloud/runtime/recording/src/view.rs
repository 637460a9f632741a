//! Reads of the store, through the current tape.

use std::sync::Arc;

use proto::recording::v1 as wire;
use proto::recording::v1::event::Kind;
use store::{CompleteView, DecideError, DecideOutcome, ReadError, Reader, Revision, State, Txn};

use crate::tape::Tape;

/// The part of a [`store::View`] that can be recorded. Cloning is cheap.
#[derive(Clone)]
pub struct RecordedView(CompleteView);

impl RecordedView {
    /// Over `view`.
    pub fn new(view: &CompleteView) -> RecordedView {
        RecordedView(view.clone())
    }

    /// [`store::View::read`].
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

    /// [`RecordedView::read`] without a request to the store: the state is at least as new as that of the previous read.
    /// For the further reads of a step.
    pub async fn read_again<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        if let Some(found) = self.0.peek(|reader| cannot_fail(reader).then(|| RecordedRead::begin().run(reader, &read)))
        {
            return Ok(found);
        }
        self.read(read).await
    }

    /// [`RecordedView::read`] without a request to the store: the state is at least that of `revision`. Without a
    /// revision, as in every replay, it is the newest state.
    pub async fn read_after<T>(
        &self,
        revision: Option<Revision>,
        read: impl Fn(&Reader<'_>) -> T,
    ) -> Result<T, ReadError> {
        let Some(revision) = revision else { return self.read(read).await };
        // Before the wait, so that a step which is interrupted there replays with the same events.
        let recorded = &RecordedRead::begin();
        self.0.reach(revision).await.inspect_err(|error| recorded.fail(error))?;
        if let Some(found) = self.0.peek(|reader| cannot_fail(reader).then(|| recorded.run(reader, &read))) {
            return Ok(found);
        }
        let result = self.0.read(move |reader| recorded.run(reader, &read)).await;
        result.inspect_err(|error| recorded.fail(error))
    }

    /// [`CompleteView::peek`].
    pub fn peek<T>(&self, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        let recorded = RecordedRead::begin();
        let state = recorded.tape.as_ref().and_then(|tape| tape.script()).map(|script| script.lock().next_state());
        let read = |reader: &Reader<'_>| recorded.run(reader, read);
        match state.flatten().and_then(Result::ok) {
            Some(state) => State::read(&state, read),
            None => self.0.peek(read),
        }
    }

    /// [`store::View::advanced`], for a step that repeats its latest read until the result is final. The recording retains only
    /// the last of these reads.
    pub async fn advanced(&self, seen: Revision) -> Revision {
        let revision = self.0.advanced(seen).await;
        if let Some(tape) = Tape::current() {
            tape.log().discard_last_read();
        }
        revision
    }

    /// Waits until `is_met`, which depends only on the keys under `prefixes`. It is not recorded, so it belongs in
    /// [`world::inputs::wait`].
    pub async fn until(&self, prefixes: &'static [&'static str], is_met: impl Fn(&Reader<'_>) -> bool) {
        while let Some(seen) = self.0.peek(|reader| (!is_met(reader)).then(|| reader.revision())) {
            self.0.changed(prefixes, seen).await;
        }
    }

    /// [`store::View::decide`]. It is not recorded, so it belongs in [`world::inputs::unrecorded`].
    pub async fn decide<T, E: From<DecideError>>(
        &self,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, E>,
    ) -> Result<DecideOutcome<T>, E> {
        self.0.decide(decide).await
    }
}

/// Whether a peek suffices: a read would not fail. The view of a replay stays at revision zero.
fn cannot_fail(reader: &Reader<'_>) -> bool {
    reader.revision() > Revision::ZERO && !reader.has_unreadable()
}

/// A read's event on the current tape, if there is one.
struct RecordedRead {
    tape: Option<Arc<Tape>>,
    slot: usize,
}

impl RecordedRead {
    fn begin() -> RecordedRead {
        let tape = Tape::current();
        let slot = tape.as_ref().map_or(0, |tape| tape.log().push_read());
        RecordedRead { tape, slot }
    }

    fn run<T>(&self, reader: &Reader<'_>, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        let Some(tape) = &self.tape else { return read(reader) };
        let (found, read_set) = reader.observed(read);
        tape.log().complete_read(self.slot, reader.revision(), &read_set);
        found
    }

    fn fail(&self, error: &ReadError) {
        if let Some(tape) = &self.tape {
            let failed = wire::Read { is_complete: true, error: Some(error.reason.clone()), ..<_>::default() };
            tape.log().complete(self.slot, &Kind::Read(failed));
        }
    }
}

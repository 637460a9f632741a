//! The events of one transition. A replay writes them too, so that the two can be compared.

use std::any::Any;
use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::recording::v1 as wire;
use proto::recording::v1::event::Kind;
use store::Index;
use world::inputs::{self, Inputs, Source};

use crate::script::Script;

/// The most events, and the most readings of clocks and random bytes, in a transition.
const EVENTS_MAX: usize = 4096;
/// The most bytes in the events of a transition. Most of them are shared with the view.
const BYTES_MAX: usize = 4 << 20;
/// The memory of an event, entry or change besides its keys and values.
const OVERHEAD_BYTES: usize = 128;
/// The slot of an event that was not retained.
const NO_SLOT: usize = usize::MAX;

/// Records one transition, or replays one.
pub struct Tape {
    written: Mutex<EventLog>,
    script: Option<Mutex<Script>>,
}

#[derive(Default)]
struct EventLog {
    transition: wire::Transition,
    random: Vec<u8>,
    bytes: usize,
}

impl Tape {
    /// A tape that records the transition that begins at `before`.
    pub fn recording(before: wire::Position, began_us: u64) -> Arc<Tape> {
        let (events, monotonic_ns) = (Vec::with_capacity(16), Vec::with_capacity(8));
        let transition = wire::Transition { before: Some(before), began_us, events, monotonic_ns, ..<_>::default() };
        Arc::new(Tape { written: Mutex::new(EventLog { transition, ..EventLog::default() }), script: None })
    }

    /// A tape that takes its inputs from `recorded`. `indexes` are those of the cell's view.
    pub fn replaying(recorded: &wire::Transition, indexes: &[Index]) -> Arc<Tape> {
        let (number, began_us, before) = (recorded.number, recorded.began_us, recorded.before.clone());
        let transition = wire::Transition { number, began_us, before, ..<_>::default() };
        let script = Some(Mutex::new(Script::new(recorded, indexes)));
        Arc::new(Tape { written: Mutex::new(EventLog { transition, ..EventLog::default() }), script })
    }

    /// The tape of the running task.
    pub fn current() -> Option<Arc<Tape>> {
        let inputs: Arc<dyn Any + Send + Sync> = inputs::current()?;
        inputs.downcast().ok()
    }

    /// Runs `future` with `tape` as its current tape.
    pub fn scope<F: Future>(tape: Option<Arc<Tape>>, future: F) -> impl Future<Output = F::Output> {
        inputs::scope(tape.map(|tape| tape as Arc<dyn Inputs>), future)
    }

    /// Adds a decision to the current tape, if there is one.
    pub fn decision(event: impl FnOnce() -> Kind) {
        if let Some(tape) = Tape::current() {
            tape.push(event());
        }
    }

    /// Records the times of an operation's attempts on the current tape. Returns the recorded ones in a replay.
    pub fn step_times(live: impl FnOnce() -> wire::StepTimes) -> Option<wire::StepTimes> {
        let tape = Tape::current()?;
        let Some(script) = tape.script() else {
            tape.push(Kind::Times(live()));
            return None;
        };
        script.lock().next("times", |kind| if let Kind::Times(times) = kind { Some(times.clone()) } else { None })
    }

    /// Whether this is a replay of a step that was interrupted.
    pub fn was_interrupted(&self) -> bool {
        self.script().is_some_and(|script| script.lock().was_interrupted())
    }

    /// A copy of the events so far.
    pub fn snapshot(&self) -> wire::Transition {
        let written = self.written.lock();
        wire::Transition { random: written.random.clone().into(), ..written.transition.clone() }
    }

    /// Removes the transition, and returns it with its approximate size in memory.
    pub(crate) fn take(&self) -> (wire::Transition, usize) {
        let EventLog { transition, random, bytes } = std::mem::take(&mut *self.written.lock());
        (wire::Transition { random: random.into(), ..transition }, bytes)
    }

    /// The recorded inputs, in a replay.
    pub(crate) fn script(&self) -> Option<&Mutex<Script>> {
        self.script.as_ref()
    }

    /// Appends an event, and returns its slot.
    pub(crate) fn push(&self, event: Kind) -> usize {
        let mut written = self.written.lock();
        if written.transition.events.len() >= EVENTS_MAX {
            written.transition.is_truncated = true;
        }
        if !written.admits(size(&event)) {
            return NO_SLOT;
        }
        written.transition.events.push(wire::Event { kind: Some(event) });
        written.transition.events.len() - 1
    }

    /// Adds the result, of about `bytes`, to the event in `slot`.
    pub(crate) fn update(&self, slot: usize, bytes: usize, update: impl FnOnce(&mut Kind)) {
        let mut written = self.written.lock();
        if written.admits(bytes)
            && let Some(event) = written.transition.events.get_mut(slot).and_then(|event| event.kind.as_mut())
        {
            update(event);
        }
    }

    /// Marks the transition as lacking inputs.
    pub(crate) fn truncate(&self) {
        self.written.lock().transition.is_truncated = true;
    }

    /// Removes the latest read and the events after it.
    pub(crate) fn discard_last_read(&self) {
        let written = &mut *self.written.lock();
        let events = &mut written.transition.events;
        if let Some(position) = events.iter().rposition(|event| matches!(event.kind, Some(Kind::Read(_))))
            && !written.transition.is_truncated
        {
            let freed: usize = events.drain(position..).filter_map(|event| event.kind).map(|kind| size(&kind)).sum();
            written.bytes = written.bytes.saturating_sub(freed);
        }
    }

    /// Records readings of the clocks, or random bytes.
    pub(crate) fn add_reading(&self, add: impl FnOnce(&mut wire::Transition, &mut Vec<u8>)) {
        let EventLog { transition, random, .. } = &mut *self.written.lock();
        if transition.monotonic_ns.len() + transition.wall_us.len() + random.len() / 16 < EVENTS_MAX {
            add(transition, random);
        } else {
            transition.is_truncated = true;
        }
    }
}

impl EventLog {
    fn admits(&mut self, bytes: usize) -> bool {
        self.transition.is_truncated |= self.bytes + bytes > BYTES_MAX;
        if !self.transition.is_truncated {
            self.bytes += bytes;
        }
        !self.transition.is_truncated
    }
}

impl Inputs for Tape {
    fn begin(&self, name: &'static str) -> Source {
        let input = wire::Input { name: Bytes::from_static(name.as_bytes()), ..<_>::default() };
        let Some(script) = self.script() else { return Source::Live(self.push(Kind::Input(input))) };
        let recorded = script.lock().next(name, |kind| {
            let Kind::Input(recorded) = kind else { return None };
            (recorded.name == input.name).then(|| recorded.clone())
        });
        let input = recorded.unwrap_or(input);
        self.push(Kind::Input(input.clone()));
        if input.is_complete { Source::Recorded(input.values) } else { Source::Missing }
    }

    fn complete(&self, slot: usize, texts: Vec<String>) {
        self.update(slot, texts_size(&texts), |event| {
            if let Kind::Input(input) = event {
                (input.is_complete, input.values) = (true, texts);
            }
        });
    }
}

fn texts_size(texts: &[String]) -> usize {
    texts.iter().map(|text| size_of::<String>() + text.len()).sum()
}

/// The approximate memory of a read's result.
pub(crate) fn read_size(read: &wire::Read) -> usize {
    let entries: usize = read.entries.iter().map(|entry| entry.key.len() + entry.record.len()).sum();
    entries + (read.entries.len() + read.absent.len() + read.ranges.len()) * OVERHEAD_BYTES
}

/// The approximate memory of an event.
fn size(event: &Kind) -> usize {
    let content = match event {
        Kind::Read(read) => read_size(read),
        Kind::Call(call) => call.request.len() + call.response.as_ref().map_or(0, Bytes::len),
        Kind::Input(input) => texts_size(&input.values),
        Kind::Step(step) => step.reason.len(),
        Kind::Commit(commit) => {
            let puts = commit.changes.iter().map(|change| match &change.operation {
                Some(wire::change::Operation::Put(value)) => value.len(),
                Some(wire::change::Operation::Add(_)) | None => 0,
            });
            puts.sum::<usize>() + (commit.changes.len() + commit.preconditions.len()) * OVERHEAD_BYTES
        }
        Kind::Retry(reason) => reason.len(),
        Kind::Times(times) => {
            times.times.iter().map(|time| OVERHEAD_BYTES + time.error.as_ref().map_or(0, String::len)).sum()
        }
    };
    OVERHEAD_BYTES + content
}

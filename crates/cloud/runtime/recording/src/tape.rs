//! The events of one transition. A replay writes them too, so that the two can be compared.

use std::any::Any;
use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use proto::recording::v1 as wire;
use proto::recording::v1::event::Kind;
use store::Index;
use world::inputs::{self, Inputs, Source};

use crate::log::EventLog;
use crate::script::Script;

/// Records one transition, or replays one.
pub struct Tape {
    written: Mutex<EventLog>,
    script: Option<Box<Mutex<Script>>>,
}

impl Tape {
    /// A tape that records into `log`.
    pub(crate) fn recording(log: EventLog) -> Arc<Tape> {
        Arc::new(Tape { written: Mutex::new(log), script: None })
    }

    /// A tape that takes its inputs from `recorded`. `indexes` are those of the cell's view.
    pub fn replaying(recorded: &wire::Transition, indexes: &[Index]) -> Arc<Tape> {
        let (number, began_us, before) = (recorded.number, recorded.began_us, recorded.before.clone());
        let transition = wire::Transition { number, began_us, before, ..<_>::default() };
        let script = Some(Box::new(Mutex::new(Script::new(recorded, indexes))));
        Arc::new(Tape { written: Mutex::new(EventLog::new(transition)), script })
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
            tape.push(&event());
        }
    }

    /// Records the times of an operation's attempts on the current tape. Returns the recorded ones in a replay.
    pub fn step_times(live: impl FnOnce() -> wire::StepTimes) -> Option<wire::StepTimes> {
        let tape = Tape::current()?;
        let Some(script) = tape.script() else {
            tape.push(&Kind::Times(live()));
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
        self.log().snapshot()
    }

    /// The events so far.
    pub(crate) fn log(&self) -> MutexGuard<'_, EventLog> {
        self.written.lock()
    }

    /// The recorded inputs, in a replay.
    pub(crate) fn script(&self) -> Option<&Mutex<Script>> {
        self.script.as_deref()
    }

    /// Appends an event, and returns its slot.
    fn push(&self, event: &Kind) -> usize {
        self.log().push(event)
    }

    /// Marks the transition as lacking inputs.
    pub(crate) fn truncate(&self) {
        self.log().transition.is_truncated = true;
    }
}

impl Inputs for Tape {
    fn begin(&self, name: &'static str) -> Source {
        let Some(script) = self.script() else { return Source::Live(self.log().push_input(name)) };
        let input = wire::Input { name: Bytes::from_static(name.as_bytes()), ..<_>::default() };
        let recorded = script.lock().next(name, |kind| {
            let Kind::Input(recorded) = kind else { return None };
            (recorded.name == input.name).then(|| recorded.clone())
        });
        let input = recorded.unwrap_or(input);
        self.push(&Kind::Input(input.clone()));
        if input.is_complete { Source::Recorded(input.values) } else { Source::Missing }
    }

    fn complete(&self, slot: usize, texts: Vec<String>) {
        self.log().complete_input(slot, texts);
    }
}

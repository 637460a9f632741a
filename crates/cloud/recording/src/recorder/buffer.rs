//! One recording in memory, and the transitions that it retains. Pure.

use std::sync::Arc;

use bytes::Bytes;
use proto::recording::v1::{self as wire, Outcome};
use world::Wall;

use super::SubjectName;
use crate::log::EventLog;
use crate::tape::Tape;

/// The most transitions in a recording, and their size. Those in the middle are omitted first.
pub(super) const TRANSITIONS_MAX: usize = 64;
const BYTES_MAX: usize = 8 << 20;
/// Of the attempts in a row that fail, this many are retained, and the latest one.
const RETRIES_RETAINED: u32 = 3;
/// The longest error in a summary.
const ERROR_BYTES_MAX: usize = 1024;

pub(super) struct RecordingBuffer {
    summary: wire::Summary,
    operation: Bytes,
    transitions: Vec<EventLog>,
    count: u32,
    /// The tape of the transition in progress.
    pub(super) current: Option<Arc<Tape>>,
}

impl RecordingBuffer {
    pub(super) fn new(mut summary: wire::Summary, operation: Bytes, now: Wall) -> RecordingBuffer {
        (summary.began_us, summary.updated_us) = (now.as_micros(), now.as_micros());
        summary.set_outcome(Outcome::Running);
        RecordingBuffer { summary, operation, transitions: Vec::new(), count: 0, current: None }
    }

    pub(super) fn set_outcome(&mut self, outcome: Outcome) {
        self.summary.set_outcome(outcome);
    }

    /// Retains the transition in progress, if there is one. Returns the size of the recording.
    pub(super) fn end_transition(&mut self, after: Option<wire::Position>, now: Wall, has_memory: bool) -> usize {
        if let Some(tape) = self.current.take() {
            let mut log = std::mem::take(&mut *tape.log());
            log.shrink();
            self.count += 1;
            self.summary.updated_us = now.as_micros();
            let took_us = now.as_micros().saturating_sub(log.transition.began_us);
            (log.transition.number, log.transition.after, log.transition.took_us) = (self.count, after, took_us);
            if let Some(error) = log.error() {
                error[..error.floor_char_boundary(ERROR_BYTES_MAX)].clone_into(&mut self.summary.error);
            }
            let failures = |log: &EventLog| log.transition.before.as_ref().map_or(0, |it| it.failures);
            self.transitions.pop_if(|last| (RETRIES_RETAINED..failures(&log)).contains(&failures(last)));
            self.transitions.push(log);
        }
        let count_max = if has_memory { TRANSITIONS_MAX } else { 2 };
        while self.transitions.len() > count_max || (self.transitions.len() > 2 && self.bytes() > BYTES_MAX) {
            self.transitions.remove(self.transitions.len() / 2);
        }
        self.bytes()
    }

    pub(super) fn summary(&mut self, subject_name: SubjectName, now: Wall) -> wire::Summary {
        if self.summary.subject_name.is_empty() {
            let name_in = |transition: &wire::Transition| subject_name(&self.summary.subject, transition);
            let name = self.transitions.iter().find_map(|log| name_in(&log.snapshot()));
            let name = name.or_else(|| name_in(&self.current.as_ref()?.snapshot()));
            self.summary.subject_name = name.unwrap_or_default();
        }
        let updated_us = if self.current.is_some() { now.as_micros() } else { self.summary.updated_us };
        wire::Summary { updated_us, ..self.summary.clone() }
    }

    /// The recording so far, with the transition in progress.
    pub(super) fn snapshot(&mut self, subject_name: SubjectName, now: Wall) -> wire::Recording {
        let summary = Some(self.summary(subject_name, now));
        let current = self.current.iter().map(|tape| {
            let transition = tape.snapshot();
            let took_us = now.as_micros().saturating_sub(transition.began_us);
            wire::Transition { number: self.count + 1, took_us, ..transition }
        });
        let transitions = self.transitions.iter().map(EventLog::snapshot).chain(current);
        wire::Recording { summary, operation: self.operation.clone(), transitions: transitions.collect() }
    }

    fn bytes(&self) -> usize {
        self.operation.len() + self.transitions.iter().map(EventLog::bytes).sum::<usize>()
    }
}

//! One recording in memory, and the transitions that it retains. Pure.

use std::sync::Arc;

use bytes::Bytes;
use proto::recording::v1::{self as wire, Outcome};
use world::Wall;

use super::{DescribeOperation, SubjectName};
use crate::log::EventLog;
use crate::tape::Tape;

/// The most transitions in a recording, and their size. Those in the middle are omitted first.
pub(super) const TRANSITIONS_MAX: usize = 64;
const BYTES_MAX: usize = 8 << 20;
/// The first transitions retain their spare memory, so that their logs can be used again.
const TRANSITIONS_USUAL: u32 = 4;
/// Of the attempts in a row that fail, this many are retained, and the latest one.
const RETRIES_RETAINED: u32 = 3;
/// The longest error in a summary.
const ERROR_BYTES_MAX: usize = 1024;

pub(super) struct RecordingBuffer {
    /// The operation as it is stored.
    record: Bytes,
    describe: DescribeOperation,
    /// The result of `describe`, once it was needed.
    described: Option<Box<(wire::Summary, Bytes)>>,
    has_predecessor: bool,
    began_us: u64,
    updated_us: u64,
    outcome: Outcome,
    error: String,
    transitions: Vec<EventLog>,
    count: u32,
    /// The tape of the transition in progress.
    pub(super) current: Option<Arc<Tape>>,
}

impl RecordingBuffer {
    pub(super) fn new(record: Bytes, has_predecessor: bool, describe: DescribeOperation, now: Wall) -> RecordingBuffer {
        RecordingBuffer {
            record,
            describe,
            described: None,
            has_predecessor,
            began_us: now.as_micros(),
            updated_us: now.as_micros(),
            outcome: Outcome::Running,
            error: String::new(),
            transitions: Vec::new(),
            count: 0,
            current: None,
        }
    }

    pub(super) fn into_logs(self) -> Vec<EventLog> {
        self.transitions
    }

    pub(super) fn set_outcome(&mut self, outcome: Outcome) {
        self.outcome = outcome;
    }

    /// Retains the transition in progress, if there is one. Returns the size of the recording.
    pub(super) fn end_transition(&mut self, after: Option<wire::Position>, now: Wall, has_memory: bool) -> usize {
        if let Some(tape) = self.current.take() {
            let mut log = std::mem::take(&mut *tape.log());
            self.count += 1;
            if self.count > TRANSITIONS_USUAL {
                log.shrink();
            }
            self.updated_us = now.as_micros();
            let took_us = now.as_micros().saturating_sub(log.transition.began_us);
            (log.transition.number, log.transition.after, log.transition.took_us) = (self.count, after, took_us);
            if let Some(error) = log.error() {
                error[..error.floor_char_boundary(ERROR_BYTES_MAX)].clone_into(&mut self.error);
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
        let (described, _) = &mut **self.described.get_or_insert_with(|| Box::new((self.describe)(&self.record)));
        if described.subject_name.is_empty() {
            let name_in = |transition: &wire::Transition| subject_name(&described.subject, transition);
            let name = self.transitions.iter().find_map(|log| name_in(&log.snapshot()));
            let name = name.or_else(|| name_in(&self.current.as_ref()?.snapshot()));
            described.subject_name = name.unwrap_or_default();
        }
        wire::Summary {
            began_us: self.began_us,
            updated_us: if self.current.is_some() { now.as_micros() } else { self.updated_us },
            outcome: self.outcome.into(),
            error: self.error.clone(),
            has_predecessor: self.has_predecessor,
            ..described.clone()
        }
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
        let operation = self.described.as_deref().map(|(_, operation)| operation.clone()).unwrap_or_default();
        wire::Recording { summary, operation, transitions: transitions.collect() }
    }

    fn bytes(&self) -> usize {
        self.record.len() + self.transitions.iter().map(EventLog::bytes).sum::<usize>()
    }
}

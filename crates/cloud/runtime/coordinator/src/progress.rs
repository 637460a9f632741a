//! An operation's position and next step: a pure function of its journal.
//!
//! Steps run forward in order. A failure names the step that failed and the step from which to retry, if any. It is
//! journalled before anything is undone, so that a successor continues the undo. Undo runs backwards from the failed
//! step, which counts as possibly done unless the failure is clean.
//!
//! A step may take several transactions, forward or back: each but the last journals its progress. The entries before
//! [`Progress::since`] are not needed to find the position.

use bytes::Bytes;
use node_spec::Failure;
use planted::Bug;
use proto::recording::v1 as recorded;

use crate::record::{Event, JournalEntry};

/// Maximum number of steps in a workflow.
pub const STEPS_MAX: u32 = 32;
/// Bits of a command number below the restore count. A journal cannot overflow them: its keys allow fewer entries.
const COMMAND_BITS: u32 = 26;
/// Maximum number of restores that a command number can represent.
pub const RESTORES_MAX: u32 = (1 << (u32::BITS - COMMAND_BITS)) - 1;

/// The next transition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Run this step.
    Run(usize),
    /// Undo this step.
    Undo(usize),
    /// All steps are done: end the operation.
    Succeed,
    /// Everything is undone: end the operation for this reason.
    Fail(Failure),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Mode {
    Forward,
    /// Undo steps `at`, `at - 1`, … down to `down_to`; then go forward from there, or give up.
    Undo {
        at: Option<usize>,
        down_to: usize,
        resume: bool,
        reason: Failure,
    },
}

/// An operation's position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    mode: Mode,
    next: usize,
    steps: usize,
    /// The workflow's state.
    pub state: Bytes,
    /// The number of the journal's next entry.
    pub entries: u32,
    /// The number of the first entry that still matters.
    pub since: u32,
    /// The step whose partial progress the last entry reports.
    partly: Option<usize>,
    /// How often the operation was restored from a backup.
    restores: u32,
}

/// A step's position, for a recording.
pub(crate) fn step_number(step: usize) -> u32 {
    u32::try_from(step).unwrap_or(u32::MAX)
}

impl Progress {
    /// The start of a workflow of `steps` steps.
    pub fn start(steps: usize) -> Progress {
        Progress {
            mode: Mode::Forward,
            next: 0,
            steps,
            state: Bytes::new(),
            entries: 0,
            since: 0,
            partly: None,
            restores: 0,
        }
    }

    /// The position after `journal`.
    pub fn replay<'a>(steps: usize, journal: impl IntoIterator<Item = &'a JournalEntry>) -> Progress {
        let mut progress = Progress::start(steps);
        for entry in journal {
            progress.apply(entry);
        }
        progress
    }

    /// The same position, for an operation that was restored from a backup this many times.
    #[must_use]
    pub fn restored(self, restores: u32) -> Progress {
        Progress { restores: restores.min(RESTORES_MAX), ..self }
    }

    /// Its part of a recorded position.
    pub(crate) fn to_recorded(&self) -> recorded::Position {
        let undo = match &self.mode {
            Mode::Forward => None,
            Mode::Undo { at, down_to, resume, reason } => Some(recorded::Undo {
                step: at.map(step_number),
                down_to: step_number(*down_to),
                resumes: *resume,
                reason: reason.to_string(),
                cause: reason.cause(),
            }),
        };
        recorded::Position {
            next_step: step_number(self.next),
            undo,
            state: self.state.clone(),
            entries: self.entries,
            since: self.since,
            partly_done: self.partly.map(step_number),
            ..recorded::Position::default()
        }
    }

    /// The recorded position in a workflow of `steps` steps.
    pub(crate) fn from_recorded(steps: usize, position: &recorded::Position) -> Progress {
        let mode = position.undo.as_ref().map_or(Mode::Forward, |undo| Mode::Undo {
            at: undo.step.map(|step| step as usize),
            down_to: undo.down_to as usize,
            resume: undo.resumes,
            reason: Failure::from_fields(undo.reason.clone(), undo.cause.clone()),
        });
        Progress {
            mode,
            next: position.next_step as usize,
            state: position.state.clone(),
            entries: position.entries,
            since: position.since,
            partly: position.partly_done.map(|step| step as usize),
            ..Progress::start(steps)
        }
    }

    /// Advances by one entry.
    pub fn apply(&mut self, entry: &JournalEntry) {
        self.entries = entry.number + 1;
        self.state = entry.state.clone();
        self.partly = (entry.event == Event::Progress).then_some(entry.step);
        if self.mode == Mode::Forward || matches!(entry.event, Event::Failed { .. }) {
            self.since = entry.number;
        }
        match &entry.event {
            Event::Done => self.next = entry.step + 1,
            // Calls before this step are done: their end is journalled with the next transaction.
            Event::Progress if self.mode == Mode::Forward => self.next = entry.step,
            Event::Progress => {}
            Event::Failed { clean, resume, reason } => {
                let last = if *clean || planted::is(Bug::AFailureIsClean) {
                    entry.step.checked_sub(1)
                } else {
                    Some(entry.step)
                };
                let down_to = resume.unwrap_or(0);
                self.mode = Mode::Undo {
                    at: last.filter(|step| *step >= down_to),
                    down_to,
                    resume: resume.is_some(),
                    reason: reason.clone(),
                };
                self.settle();
            }
            Event::Undone => {
                if let Mode::Undo { at, down_to, .. } = &mut self.mode {
                    *at = entry.step.checked_sub(1).filter(|step| *step >= *down_to);
                }
                self.settle();
            }
        }
    }

    fn settle(&mut self) {
        if let Mode::Undo { at: None, down_to, resume: true, .. } = &self.mode {
            self.next = *down_to;
            self.mode = Mode::Forward;
        }
    }

    /// The next transition.
    pub fn next(&self) -> NextStep {
        match &self.mode {
            Mode::Forward if self.next >= self.steps => NextStep::Succeed,
            Mode::Forward => NextStep::Run(self.next),
            Mode::Undo { at: Some(step), .. } => NextStep::Undo(*step),
            Mode::Undo { at: None, reason, .. } => NextStep::Fail(reason.clone()),
        }
    }

    /// The current number of a command that `step` sends to another process: the same when resent after a crash, higher
    /// for each later step and after each entry, and different for undo and run.
    ///
    /// An operation restored from a backup starts above all numbers that it may have used before: responses that a node
    /// stored for those belong to the lost period, and must not be reused. A copy loses nothing, and retains its
    /// numbers.
    pub fn command_number(&self, step: usize) -> u32 {
        let within = u32::try_from(step).unwrap_or(STEPS_MAX - 1).min(STEPS_MAX - 1);
        let number = (self.entries * STEPS_MAX + within) * 2 + u32::from(matches!(self.mode, Mode::Undo { .. }));
        self.restores << COMMAND_BITS | number
    }

    /// Why the operation is being undone, if it is.
    pub fn reason(&self) -> Option<&Failure> {
        match &self.mode {
            Mode::Forward => None,
            Mode::Undo { reason, .. } => Some(reason),
        }
    }

    /// Whether the last entry reports that a part of `step` was done or undone.
    pub fn is_partly(&self, step: usize) -> bool {
        self.partly == Some(step)
    }

    /// Whether the operation is being undone.
    pub fn undoing(&self) -> bool {
        matches!(self.mode, Mode::Undo { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::OperationId;
    use world::Wall;

    /// Replays `journal` (`d0` done, `p1` progress, `f2` failed dirty, `c2` failed clean, `c2>1` resume at 1, `u1`
    /// undone) on three steps and checks the next transition.
    fn check(journal: &str, want: &str) {
        let entries: Vec<JournalEntry> =
            journal.split_whitespace().enumerate().map(|(at, word)| entry(at, word)).collect();
        let progress = Progress::replay(3, &entries);
        let got = match progress.next() {
            NextStep::Run(step) => format!("run {step}"),
            NextStep::Undo(step) => format!("undo {step}"),
            NextStep::Succeed => "succeed".into(),
            NextStep::Fail(reason) => format!("fail: {reason}"),
        };
        assert_eq!(got, want, "after {journal:?}");
    }

    fn entry(number: usize, word: &str) -> JournalEntry {
        let (head, resume) = word.split_once('>').map_or((word, None), |(head, at)| (head, at.parse().ok()));
        let step = head[1..].parse().unwrap();
        let event = match &head[..1] {
            "d" => Event::Done,
            "p" => Event::Progress,
            "u" => Event::Undone,
            "f" => Event::Failed { clean: false, resume, reason: "why".into() },
            "c" => Event::Failed { clean: true, resume, reason: "why".into() },
            other => panic!("{other}"),
        };
        JournalEntry {
            operation: OperationId::from_uuid(world::ids::uuid::Uuid::nil()),
            number: u32::try_from(number).unwrap(),
            event,
            step,
            state: Bytes::new(),
            left_ms: 0,
            at: Wall::default(),
            epoch: 1,
        }
    }

    #[test]
    fn forward() {
        check("", "run 0");
        check("d0", "run 1");
        check("d0 p1", "run 1");
        check("p1", "run 1");
        check("d0 d2", "succeed");
    }

    #[test]
    fn failed_step_is_undone_unless_clean() {
        check("d0 f1", "undo 1");
        check("d0 c1", "undo 0");
        check("d0 f1 u1", "undo 0");
        check("d0 f1 u1 u0", "fail: why");
        check("c0", "fail: why");
    }

    #[test]
    fn partial_undo_continues_until_done() {
        check("d0 f1 u1 p0 p0", "undo 0");
        check("d0 f1 u1 p0 u0", "fail: why");
    }

    #[test]
    fn shortened_journal_replays_to_the_same_position() {
        for journal in ["p0 p0 d0 p1", "d0 f1>0 u1 p0 u0 d0", "d0 f1>0 u1 u0", "p0 c1>0 u0 d0 d1 f2 u2 p1"] {
            let words: Vec<JournalEntry> =
                journal.split_whitespace().enumerate().map(|(at, word)| entry(at, word)).collect();
            let whole = Progress::replay(3, &words);
            let shortened = Progress::replay(3, &words[whole.since as usize..]);
            assert_eq!((shortened.next(), shortened.entries), (whole.next(), whole.entries), "{journal}");
        }
    }

    #[test]
    fn undo_to_the_resume_point_runs_forward_again() {
        check("d0 c1>0", "undo 0");
        check("d0 c1>0 u0", "run 0");
        check("d0 f1>1", "undo 1");
        check("d0 f1>1 u1", "run 1");
        check("d0 c1>1", "run 1");
        check("d0 c1>0 u0 d0", "run 1");
    }

    #[test]
    fn command_numbers_increase_with_the_journal() {
        let mut progress = Progress::start(3);
        let mut numbers = vec![progress.command_number(0), progress.command_number(1)];
        for (at, word) in ["d0", "f2>0", "u2", "u1", "u0", "d0"].iter().enumerate() {
            progress.apply(&entry(at, word));
            match progress.next() {
                NextStep::Run(step) | NextStep::Undo(step) => numbers.push(progress.command_number(step)),
                NextStep::Succeed | NextStep::Fail(_) => {}
            }
        }
        assert!(numbers.windows(2).all(|pair| pair[0] < pair[1]), "{numbers:?}");
        let restored = Progress::start(3).restored(1);
        assert!(
            restored.command_number(0) > *numbers.last().unwrap(),
            "a restored operation reuses no number, regardless of its progress"
        );
        assert!(
            Progress { entries: 999_999, ..restored.clone() }.command_number(31)
                < restored.restored(2).command_number(0)
        );
    }
}

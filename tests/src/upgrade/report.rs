//! The figures of a scenario, and whether it has passed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::deployment::Release;
use crate::workload::Tally;

/// A class of failures. The count of each must be zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Problem {
    /// An acknowledged change is missing, duplicated or does not complete.
    LostOrStuck,
    /// A request was refused, or retries never got a result.
    FailedRequest,
    /// A guest stopped or restarted without a request.
    GuestDisturbed,
    /// An audit has findings.
    Audit,
}

/// The result of a scenario.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub(super) problems: Vec<(Problem, String)>,
    /// A check failed and ended the run early.
    pub(super) aborted: bool,
    /// Completed steps of the workload, by kind.
    pub(super) steps: BTreeMap<&'static str, usize>,
    pub(super) requests: Tally,
    pub(super) clean_audits: usize,
    flips: usize,
    /// The longest pause in writes during the flips.
    longest_pause: Duration,
    /// The same for later phases, by name.
    other_pauses: BTreeMap<&'static str, Duration>,
    /// Operations that the other release had started, by the release that finished them and by kind.
    handed_over: BTreeMap<Release, BTreeMap<String, usize>>,
}

impl Report {
    /// Whether nothing failed, and operations were handed over in each direction that was flipped.
    pub fn passed(&self) -> bool {
        !self.aborted && self.problems.is_empty() && self.handed_over.values().all(|kinds| !kinds.is_empty())
    }

    pub(super) fn add_flip(&mut self, longest_pause: Duration) {
        self.flips += 1;
        self.longest_pause = self.longest_pause.max(longest_pause);
    }

    pub(super) fn add_pause(&mut self, phase: &'static str, pause: Duration) {
        let longest = self.other_pauses.entry(phase).or_default();
        *longest = pause.max(*longest);
    }

    pub(super) fn add_handovers(&mut self, to: Release, handed_over: Vec<String>) {
        let kinds = self.handed_over.entry(to).or_default();
        handed_over.into_iter().for_each(|kind| *kinds.entry(kind).or_default() += 1);
    }

    fn count(&self, class: Problem) -> usize {
        self.problems.iter().filter(|(problem, _)| *problem == class).count()
    }
}

/// `5 (2 boot, 3 delete)`.
fn counts<K: fmt::Display>(by_kind: &BTreeMap<K, usize>) -> String {
    let each: Vec<String> = by_kind.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    format!("{} ({})", by_kind.values().sum::<usize>(), each.join(", "))
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut row = |name: &str, value: String| writeln!(f, "  {name:<34} {value}");
        row("flips", self.flips.to_string())?;
        row("steps of the workload", counts(&self.steps))?;
        let Tally { writes, retries, replayed, .. } = self.requests;
        row("writes", format!("{writes}; {retries} retries, {replayed} replayed answers"))?;
        for (to, kinds) in &self.handed_over {
            let note = if kinds.is_empty() { ": at least one is required" } else { "" };
            row(&format!("operations {} -> {to}", to.other()), format!("{}{note}", counts(kinds)))?;
        }
        row("lost or stuck operations", self.count(Problem::LostOrStuck).to_string())?;
        row("failed requests", self.count(Problem::FailedRequest).to_string())?;
        row("longest pause in writes", format!("{:.2} s (target: under 2 s)", self.longest_pause.as_secs_f64()))?;
        for (phase, pause) in &self.other_pauses {
            row(&format!("longest pause, {phase}"), format!("{:.2} s", pause.as_secs_f64()))?;
        }
        row("guests disturbed", self.count(Problem::GuestDisturbed).to_string())?;
        row("audits", format!("{} clean, {} with findings", self.clean_audits, self.count(Problem::Audit)))?;
        for (class, detail) in &self.problems {
            writeln!(f, "  {class:?}: {detail}")?;
        }
        if self.aborted {
            writeln!(f, "  the run ended early; the reason is printed above")?;
        }
        Ok(())
    }
}

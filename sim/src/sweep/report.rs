//! The results of a sweep, as a table.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::outcome::Outcome;
use super::trial::{self, Injection, Trial};
use super::{Extent, Runs, Script, branch};
use crate::store::WorkflowId;

/// The result of sweeping one script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptResult {
    /// The script.
    pub script: Script,
    /// Boundaries in the fault-free run.
    pub points: usize,
    /// Pairs of a crash and a second crash during recovery.
    pub pairs: usize,
    /// Crash pairs that were run.
    pub pairs_run: usize,
    /// Pairs of a failure and a persistent failure during rollback.
    pub undone: usize,
    /// Failure pairs that were run.
    pub undone_run: usize,
    /// Total number of runs.
    pub runs: usize,
    /// Runs that never reached the injection point of their fault.
    pub missed: usize,
    /// Runs that violated an invariant.
    pub leaked: usize,
    /// Runs that left unfinished operations.
    pub stuck: usize,
    /// The largest number of effects from a crash until all operations finished.
    pub worst_effects: usize,
    /// The longest simulated time from a crash until all operations finished, in nanoseconds.
    pub worst_nanos: u64,
    /// Workflows that ran after the preparation.
    pub workflows: BTreeSet<WorkflowId>,
    /// Steps that were undone.
    pub undone_steps: BTreeSet<(WorkflowId, usize)>,
    /// Violations, each with the command that reproduces it.
    pub findings: Vec<String>,
    seed: u64,
}

/// Maximum number of retained findings: the first ones are representative.
const FINDINGS_MAX: usize = 12;

impl ScriptResult {
    pub(super) fn new(script: Script, seed: u64, plain: &Trial) -> ScriptResult {
        ScriptResult {
            script,
            points: plain.points.len(),
            pairs: 0,
            pairs_run: 0,
            undone: 0,
            undone_run: 0,
            runs: 0,
            missed: 0,
            leaked: 0,
            stuck: 0,
            worst_effects: 0,
            worst_nanos: 0,
            workflows: BTreeSet::new(),
            undone_steps: BTreeSet::new(),
            findings: Vec::new(),
            seed,
        }
    }

    pub(super) fn run(&mut self, label: &str, extent: Extent, plans: Vec<Vec<Injection>>) -> Runs {
        let outcomes = branch::run_all(self.script, self.seed, extent.processes, &plans);
        let runs: Runs = plans.into_iter().zip(outcomes).collect();
        for (plan, outcome) in &runs {
            self.judge(label, plan, outcome);
            if label == "crash" || label == "two crashes" {
                self.worst_effects = self.worst_effects.max(outcome.recovery_effects);
                self.worst_nanos = self.worst_nanos.max(outcome.recovery_nanos);
            }
        }
        runs
    }

    /// Repeats a forked run from the start, as `--strikes` would, and reports a different outcome.
    pub(super) fn repeat(&mut self, plan: &[Injection], forked: &Outcome) {
        if Outcome::of(plan, &trial::run(self.script, self.seed, plan)) != *forked {
            self.findings.push(format!("{}: the run is not reproducible: {}", self.script.name(), forked.faults));
        }
    }

    pub(super) fn judge(&mut self, label: &str, plan: &[Injection], trial: &Outcome) {
        self.runs += 1;
        self.missed += usize::from(!trial.injected);
        self.leaked += usize::from(!trial.violations.is_empty());
        self.stuck += usize::from(!trial.stuck.is_empty());
        self.workflows.extend(trial.workflows.iter().cloned());
        self.undone_steps.extend(trial.undone.iter().cloned());
        let wrong = trial.violations.iter().map(|text| format!("wrong: {text}"));
        let stuck = trial.stuck.iter().map(|text| format!("left: {text}"));
        let missed = (!trial.injected).then(|| "the run never reached the injection point".to_owned());
        let found: Vec<String> = wrong.chain(stuck).chain(missed).collect();
        if !found.is_empty() && self.findings.len() < FINDINGS_MAX {
            let points = &trial.faults;
            let injections = plan.iter().map(Injection::to_string).collect::<Vec<_>>().join(",");
            self.findings.push(format!(
                "{label}: {points}\n    {}\n    again: cargo xtask sweep --script {} --seed {} --strikes '{injections}'",
                found.join("\n    "),
                self.script.name(),
                self.seed,
            ));
        }
    }

    /// Whether every planned fault was injected and no violation was found.
    pub fn is_clean(&self) -> bool {
        self.missed == 0 && self.leaked == 0 && self.stuck == 0 && self.findings.is_empty()
    }
}

/// Human-readable table of all results.
pub struct Table<'a>(pub &'a [ScriptResult]);

impl std::fmt::Display for Table<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(
            f,
            "{:<19} {:>6} {:>15} {:>15} {:>7} {:>7} {:>7} {:>6} {:>17}",
            "workflow", "points", "crash pairs", "failure pairs", "runs", "missed", "leaked", "stuck", "worst recovery"
        )?;
        for line in self.0 {
            writeln!(
                f,
                "{:<19} {:>6} {:>15} {:>15} {:>7} {:>7} {:>7} {:>6} {:>8} {:>6.1} s",
                line.script.name(),
                line.points,
                format!("{} of {}", line.pairs_run, line.pairs),
                format!("{} of {}", line.undone_run, line.undone),
                line.runs,
                line.missed,
                line.leaked,
                line.stuck,
                line.worst_effects,
                line.worst_nanos as f64 / 1e9,
            )?;
        }
        Ok(())
    }
}

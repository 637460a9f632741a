//! What a sweep retains of one run.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::FAILURES_LASTING;
use super::trial::{FaultKind, Injection, Trial};
use crate::store::WorkflowId;

/// The summary of a [`Trial`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// The number of boundaries.
    pub points: usize,
    /// The persistent failures that are possible after the last fault.
    pub later_failures: Vec<Injection>,
    /// The faults with their boundaries, in words.
    pub faults: String,
    pub injected: bool,
    pub stuck: Vec<String>,
    pub violations: Vec<String>,
    pub recovery_effects: usize,
    pub recovery_nanos: u64,
    pub workflows: BTreeSet<WorkflowId>,
    pub undone: BTreeSet<(WorkflowId, usize)>,
    pub fingerprint: u64,
}

impl Outcome {
    pub(super) fn of(plan: &[Injection], trial: &Trial) -> Outcome {
        let later = trial.points.iter().enumerate().skip(plan.last().map_or(0, |injection| injection.at + 1));
        let later_failures = later.flat_map(|(at, point)| {
            let modes = point.boundary.failures().iter();
            modes.map(move |failure| Injection { at, fault: FaultKind::Fail(*failure, FAILURES_LASTING) })
        });
        Outcome {
            points: trial.points.len(),
            later_failures: later_failures.collect(),
            faults: plan.iter().map(|injection| describe(trial, injection)).collect::<Vec<_>>().join(", then "),
            injected: trial.injected,
            stuck: trial.stuck.clone(),
            violations: trial.violations.clone(),
            recovery_effects: trial.recovery_effects,
            recovery_nanos: trial.recovery_nanos,
            workflows: trial.workflows.clone(),
            undone: trial.undone.clone(),
            fingerprint: trial.fingerprint,
        }
    }
}

fn describe(trial: &Trial, injection: &Injection) -> String {
    let point = trial.points.get(injection.at);
    let point = point.map(|point| format!("{} at {} {}", point.who, point.boundary.name(), point.detail));
    format!("{injection} ({})", point.unwrap_or_default())
}

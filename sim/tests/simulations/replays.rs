//! The redacted recordings of simulated runs replay without a divergence: those of every workflow, and across faults.

use std::collections::BTreeSet;

use sim::replays::{assert_replays, record};
use sim::sweep::trial::{self, FaultKind, Injection};
use sim::sweep::{self, Change, Script, script};

/// The texts of the replays of about `count` runs with one fault each.
fn assert_replays_with_faults(script: Script, count: usize) -> String {
    let plans = sweep::single_faults(script, 1);
    let texts = plans
        .iter()
        .step_by(plans.len().div_ceil(count))
        .map(|plan| assert_replays(&record(script, plan), &format!("{} with {plan:?}", script.name())));
    texts.collect()
}

#[test]
fn every_workflow_replays_after_redaction() {
    let mut missing: BTreeSet<&str> = script::workflows().iter().map(|workflow| workflow.kind).collect();
    for script in Script::all() {
        let evidence = record(script, &[]);
        assert_replays(&evidence, script.name());
        missing.retain(|kind| evidence.operations.iter().all(|operation| operation.summary.kind != *kind));
    }
    assert_eq!(missing, BTreeSet::new());
}

#[test]
fn boots_with_faults_replay() {
    let text = assert_replays_with_faults(Script::Boot, 60);
    for expected in ["retry after a backoff", "undo \"claim manifest\"", "is interrupted", "still in progress"] {
        assert!(text.contains(expected), "no replay has {expected:?}");
    }
}

#[test]
fn live_migrations_with_faults_replay() {
    assert!(assert_replays_with_faults(Script::Change(Change::Live), 15).contains("Perform (migration)"));
}

#[test]
fn missing_recording_of_a_predecessor_is_reported() {
    const NOTE: &str = "the bundle lacks the recording of its previous coordinator";
    let points = trial::run(Script::Boot, 1, &[]).points.len();
    let crashes = (0..points).rev().map(|at| record(Script::Boot, &[Injection { at, fault: FaultKind::Crash }]));
    let mut resumed = crashes.filter(|evidence| evidence.operations.iter().any(|it| it.recordings.len() == 2));
    let mut evidence = resumed.next().expect("one crash interrupts the coordinator");
    assert!(!assert_replays(&evidence, "both").contains(NOTE));
    evidence.operations.retain(|operation| operation.recordings.len() == 2);
    evidence.operations[0].recordings.remove(0);
    assert!(assert_replays(&evidence, "the successor").contains(NOTE));
}

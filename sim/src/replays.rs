//! Tests that the redacted recordings of simulated runs replay without a divergence: of every workflow, and across faults.

use std::collections::BTreeSet;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use planted::Bug;
use recording::Query;
use replay::{Evidence, Replay, Report};

use crate::sweep::trial::{self, FaultKind, Injection};
use crate::sweep::{self, Change, Script, script};

/// The recordings of a run.
fn record(script: Script, plan: &[Injection]) -> Evidence {
    let mut recordings = Vec::new();
    for recorder in trial::recorders(script, 1, plan) {
        let query = Query::default();
        let mut found = pin!(recorder.recordings(&query, usize::MAX));
        // A recorder without a folder only yields.
        let mut polls = std::iter::repeat_with(|| found.as_mut().poll(&mut Context::from_waker(Waker::noop())));
        if let Some(Poll::Ready((found, _))) = polls.find(Poll::is_ready) {
            recordings.extend(found);
        }
    }
    Evidence::new(recordings, Vec::new())
}

fn replay_all(evidence: &Evidence) -> Vec<Report> {
    let replay = Replay::new(evidence);
    evidence.operations.iter().map(|operation| replay.run(operation)).collect()
}

/// The texts of the replays, none of which may diverge.
fn assert_replays(evidence: &Evidence, run: &str) -> String {
    let texts = replay_all(evidence).into_iter().map(|report| {
        let is_same = report.divergence.is_none() && report.skipped == 0;
        assert!(is_same, "{run}:\n{}{}", report.text(false), report.verdict());
        report.text(false)
    });
    texts.collect()
}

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
    assert!(missing.iter().all(|kind| redact::is_known_workflow(kind)), "{missing:?}");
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

#[test]
fn changed_code_diverges_at_the_changed_write() {
    let evidence = record(Script::Delete, &[]);
    let _planted = planted::plant(Some(Bug::DeleteKeepsTheClaim));
    let divergences: Vec<_> = replay_all(&evidence).into_iter().filter_map(|report| report.divergence).collect();
    assert_eq!(divergences.len(), 1, "{divergences:?}");
    let divergence = &divergences[0];
    assert!(
        divergence.recorded.starts_with("commit: ") && divergence.recorded != divergence.replayed,
        "{divergence:?}"
    );
}

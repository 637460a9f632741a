//! Replays the redacted recordings of simulated runs, as `mainstay replay` does for a bundle.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use recording::Query;
use replay::{Evidence, Replay, Report};

use crate::sweep::Script;
use crate::sweep::trial::{self, Injection};

/// The recordings of a run.
pub fn record(script: Script, plan: &[Injection]) -> Evidence {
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
///
/// # Panics
/// If one does. `run` names the run in the message.
pub fn assert_replays(evidence: &Evidence, run: &str) -> String {
    let texts = replay_all(evidence).into_iter().map(|report| {
        let is_same = report.divergence.is_none() && report.skipped == 0;
        assert!(is_same, "{run}:\n{}{}", report.text(false), report.verdict());
        report.text(false)
    });
    texts.collect()
}

#[cfg(test)]
mod tests {
    use planted::Bug;

    use super::*;
    use crate::sweep::{Change, script};

    #[test]
    fn every_workflow_has_redaction_rules() {
        for workflow in script::workflows() {
            assert!(
                records::REDACTOR.is_known_workflow(workflow.kind),
                "the input message of {} needs the option (input_of)",
                workflow.kind
            );
        }
    }

    #[test]
    fn balancer_with_certificates_replays() {
        let script = Script::Balancer(crate::sweep::script::BalancerCase::Certificates);
        let text = assert_replays(&record(script, &[]), script.name());
        assert!(text.contains("apply on node") && !text.contains("key 75"), "{text}");
    }

    #[test]
    fn automatic_backup_replays() {
        let script = Script::Schedule(script::ScheduleCase::Automatic);
        let text = assert_replays(&record(script, &[]), script.name());
        assert!(text.contains("add volume backups"), "{text}");
    }

    #[test]
    fn live_migration_replays() {
        let text = assert_replays(&record(Script::Change(Change::Live), &[]), "live migration");
        assert!(text.contains("Perform (build)") && text.contains("Perform (migration)"), "{text}");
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
}

//! Faults at a sample of the boundaries of the longer scripts.

use sim::sweep::sample::{survives, survives_crashes};
use sim::sweep::trial::{self, FaultKind, Injection};
use sim::sweep::{Change, Data, DeviceCase, Script};
use world_sim::exec::points::{Boundary, Failure};

const LONG_SCRIPT_STRIDE: usize = 13;

#[test]
fn live_migration_survives_crashes() {
    survives(Script::Change(Change::Live), FaultKind::Crash, 40, LONG_SCRIPT_STRIDE);
}

#[test]
fn guest_exit_around_resume_is_shown_as_stopped() {
    survives(Script::Change(Change::Resume), FaultKind::GuestsEnd, 20, 1);
}

#[test]
fn corrupt_backup_never_replaces_a_volume() {
    survives_crashes(Script::Data(Data::RestoreCorrupt), 10);
}

#[test]
fn drained_volumes_keep_their_content_across_crashes() {
    survives(Script::Data(Data::Drain), FaultKind::Crash, 40, LONG_SCRIPT_STRIDE);
}

#[test]
fn devices_are_not_leaked_by_crashes() {
    survives(Script::Device(DeviceCase::Boot), FaultKind::Crash, 5, LONG_SCRIPT_STRIDE);
    survives(Script::Device(DeviceCase::Delete), FaultKind::Crash, 5, LONG_SCRIPT_STRIDE);
}

#[test]
fn import_from_the_web_survives_crashes() {
    survives_crashes(Script::Import, 10);
}

#[test]
fn import_of_staged_data_survives_crashes() {
    survives_crashes(Script::ImportStaged, 10);
}

/// The suite `sweep` injects faults into them.
#[test]
fn storage_scripts_reach_their_results() {
    use Script::{Nfs, Relocation, RootDisk, Schedule, ServerBackup, Streamed};
    let is_storage = |script: &Script| {
        matches!(script, Nfs(_) | Relocation(_) | RootDisk(_) | Schedule(_) | ServerBackup(_) | Streamed(_))
    };
    let mut failures = Vec::new();
    for script in Script::all().filter(is_storage) {
        let trial = trial::run(script, 1, &[]);
        if !trial.violations.is_empty() || !trial.stuck.is_empty() {
            failures.push(format!("{}: {:?}, stuck: {:?}", script.name(), trial.violations, trial.stuck));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The cleanup is the script's last operation. It can finish before its first commit is resent.
#[test]
fn balancer_cleanup_begins_once_if_responses_are_lost() {
    let script = Script::Balancer(sim::sweep::script::BalancerCase::DeleteAfterHostLoss);
    for seed in 1..=4 {
        let points = trial::run(script, seed, &[]).points;
        let begun = points.iter().rposition(|it| it.detail == "audit/entry lb/stale w/busy w/work").unwrap();
        let sent = |it: &trial::Point| it.boundary == Boundary::CallSent && it.detail == "Commit";
        let at = points[..begun].iter().rposition(sent).unwrap();
        let fault = FaultKind::Fail(Failure::DoneUnacknowledged, 6);
        let trial = trial::run(script, seed, &[Injection { at, fault }]);
        assert!(trial.injected);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "seed {seed}");
    }
}

//! Randomised simulation of whole cells on simulated time, with all kinds of faults at once.

use sim::cell::Daemon;
use sim::run::{self, Scenario};
use sim::sweep::Script;
use sim::sweep::trial::{self, FaultKind, Injection, Point};

#[test]
fn same_seed_is_deterministic() {
    for scenario in Scenario::ALL {
        let (once, again) = (run::scenario(scenario, 7, None, false), run::scenario(scenario, 7, None, false));
        for (line, same) in once.lines.iter().zip(&again.lines) {
            assert_eq!(line, same);
        }
        assert_eq!(once.lines.len(), again.lines.len());
        assert_eq!(once.fingerprint, again.fingerprint);
        assert_ne!(once.fingerprint, run::scenario(scenario, 8, None, false).fingerprint);
    }
}

#[test]
fn nothing_leaks_and_all_operations_finish() {
    for seed in 100..104 {
        for scenario in Scenario::STORMS {
            let report = run::scenario(scenario, seed, None, false);
            let again = format!("cargo xtask sim --scenario {} --seed {seed}", scenario.name());
            assert!(report.complaints.is_empty(), "{again}\n{}", report.complaints.join("\n"));
            assert!(
                report.counts.kills > 5 && report.counts.accepted > 20,
                "{again} exercised too little: {:?}",
                report.counts
            );
        }
    }
}

#[test]
fn deletion_release_and_undo_race_without_loss() {
    let mut accepted = 0;
    for seed in 1..9 {
        let report = run::scenario(Scenario::Undo, seed, None, false);
        assert!(report.complaints.is_empty(), "seed {seed}\n{}", report.complaints.join("\n"));
        accepted += report.lines.iter().filter(|line| line.contains("undo") && line.ends_with(" items")).count();
    }
    assert!(accepted > 20, "only {accepted} undos were accepted");
}

#[test]
fn agent_with_lost_log_leaves_guests_intact() {
    for seed in 1..9 {
        let report = run::scenario(Scenario::LostLog, seed, None, false);
        assert!(report.complaints.is_empty(), "seed {seed}\n{}", report.complaints.join("\n"));
        assert!(report.counts.accepted > 10, "seed {seed} exercised too little: {:?}", report.counts);
    }
}

#[test]
fn overload_sustains_itself_without_admission_control() {
    let report = run::scenario(Scenario::Unprotected, sim::overload::SMALLEST_SEED, None, false);
    let is_sustained = report.complaints.iter().any(|complaint| complaint.contains("overload sustains itself"));
    assert!(is_sustained, "{:?} {:?}", report.complaints, report.counts);
}

/// Recovery cost depends on the operations in flight, not on the size of the cell. In a process without the store every
/// read is a call, so effects include reads: a reconnecting node reports each of its guests, and each is looked up.
/// Effects do not include the initial load of a starting process's view.
#[test]
fn recovery_does_not_grow_with_the_cell() {
    let alone = trial::run(Script::Boot, 1, &[]);
    let cost = |others: usize| -> usize {
        let crashed = |(at, _): (usize, &Point)| {
            let trial = trial::run_among(Script::Boot, others, 1, &[Injection { at, fault: FaultKind::Crash }]);
            assert!(
                trial.violations.is_empty() && trial.stuck.is_empty(),
                "{others} others, a crash at {at}: {trial:?}"
            );
            trial.recovery_effects
        };
        let central = alone.points.iter().enumerate().filter(|(_, point)| !matches!(point.who, Daemon::Agent(_)));
        central.step_by(3).map(crashed).sum()
    };
    let (few, many) = (cost(0), cost(6));
    println!("effects of all recoveries of one boot: {few} in an empty cell, {many} beside six servers");
    assert!(many * 4 <= few * 5, "{many} effects beside six servers, {few} without");
}

#[test]
fn server_with_250_volumes_migrates_and_is_deleted() {
    use sim::sweep::script::{ManyVolumes, Script};
    let trial = sim::sweep::trial::run(Script::ManyVolumes(ManyVolumes::Lifetime), 1, &[]);
    assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", trial.lines.join("\n"));
}

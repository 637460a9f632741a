//! Short versions of all storms, run for every change.

use super::Plan;
use super::storm::{self, Storm};

/// How long each storm lasts here, in seconds; `cargo xtask bench liveness` gives them half an hour.
const SECONDS: u64 = 120;

fn plan(seed: u64) -> Plan {
    Plan { seed, instances: 3, machines: 12, processes: 60, watchers: 3, latency_us: 300 }
}

#[test]
fn no_storm_reports_a_living_process_dead() {
    for seed in 1..=2 {
        for kind in Storm::ALL {
            let outcome = storm::run(kind, plan(seed), SECONDS);
            let complaints = outcome.complaints.join("\n");
            assert!(outcome.complaints.is_empty(), "{}, seed {seed}\n{complaints}", kind.name());
            assert!(outcome.compared > 20, "{} made too few comparisons", kind.name());
        }
    }
}

#[test]
fn connected_processes_are_never_unreachable() {
    // In a partition the halves report each other, as does an isolated instance; in all other storms no reachable
    // process is reported as unreachable.
    for kind in
        [Storm::Starved, Storm::Lossy, Storm::InstanceKilled, Storm::Rolling, Storm::AllAtOnce, Storm::ClockJumps]
    {
        assert_eq!(storm::run(kind, plan(3), SECONDS).false_unreachable, 0, "{}", kind.name());
    }
}

#[test]
fn a_seed_gives_the_same_run() {
    let run = |seed| {
        let outcome = storm::run(Storm::Churn, plan(seed), 30);
        (outcome.events, outcome.traffic.bytes, outcome.tries, outcome.ended)
    };
    assert_eq!(run(5), run(5));
    assert_ne!(run(5), run(6));
}

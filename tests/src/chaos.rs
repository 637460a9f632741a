//! Chaos test (a storm): injects every fault that this machine allows into a cell under load, heals the cell and
//! verifies it.
//!
//! [`plan`] derives the faults and their targets from a seed. [`testbed`] injects them into real processes, while
//! a [`Workload`] runs tenants that record every acknowledgement, against which [`verdict`] then checks the cell. Events go
//! to an [`event_log`] and are counted in a [`Tally`]. A seed reproduces the plan, not the timing.
//!
//! There are deliberately no latency bounds: on a busy machine a storm takes longer and is equally valid.

mod event_log;
mod plan;
mod tally;
mod testbed;
mod verdict;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

pub use plan::Layout;
pub use tally::Tally;

use crate::workload::{Retry, Tenant, Workload, change_quotas};
use crate::{SeededRng, pause, until};
use event_log::EventLog;
use plan::Fault;
use testbed::Testbed;

/// Steps that a storm must interrupt: an uninterrupted step is untested.
const STEPS: [&str; 5] = ["claim manifest", "build on node", "activate server", "destroy on node", "release claims"];
/// With real guests, only the steps that run on the node; the rest is the same code.
const STEPS_OF_GUESTS: [&str; 2] = ["build on node", "destroy on node"];
/// Maximum number of extra kills if the plan left some step uninterrupted.
const MORE_KILLS_MAX: u32 = 50;
/// The quiet period before each extra kill grows by this much: if a build takes longer than the time between two kills,
/// no server ever starts and none is destroyed.
const QUIET_PERIOD_STEP: Duration = Duration::from_millis(200);
/// Minimum number of accepted requests between two faults: no fault is injected until the cell serves again.
const ACCEPTED_BETWEEN: usize = 30;
/// The same for real guests, which are slower.
const ACCEPTED_BETWEEN_OF_GUESTS: usize = 6;
/// Longer than all backoffs and retries of a recovering cell.
const SERVES_AGAIN_WITHIN: Duration = Duration::from_secs(120);
/// How often a sleep checks whether the storm was aborted.
const ABORT_POLL: Duration = Duration::from_millis(100);
/// Upper bounds for the delay before a fault, in milliseconds: the interrupted steps take from a few to hundreds.
const FAULT_DELAY_MS: [usize; 3] = [50, 200, 600];
/// Tenants usually delete a server within this time.
const DELETES_WITHIN: Duration = Duration::from_secs(10);

/// The parameters of a storm.
#[derive(Clone, Copy, Debug)]
pub struct Storm {
    /// The cell's process layout.
    pub layout: Layout,
    /// The seed of the plan.
    pub seed: u64,
    /// The duration; `None` runs the short plan once.
    pub span: Option<Duration>,
}

/// Set when the user aborts the storm.
static ABORTED: AtomicBool = AtomicBool::new(false);

/// Aborts the running storm as soon as possible: it fails and cleans up.
pub fn abort() {
    ABORTED.store(true, Ordering::Relaxed);
}

/// Panics if the storm was aborted.
fn check_not_aborted() {
    assert!(!ABORTED.load(Ordering::Relaxed), "the storm was aborted");
}

/// A [`pause`] that an abort interrupts.
fn abortable_pause(span: Duration) {
    let begun = Instant::now();
    while begun.elapsed() < span {
        check_not_aborted();
        pause(ABORT_POLL.min(span.saturating_sub(begun.elapsed())));
    }
}

/// A different seed on each call.
pub fn any_seed() -> u64 {
    u64::from(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.subsec_micros()))
}

/// Runs a storm and returns its statistics.
///
/// # Panics
/// If an acknowledged request did not take effect, or a resource leaked. The last events are printed, and the cell's
/// directory is retained.
pub fn run(storm: &Storm) -> Tally {
    let event_log = EventLog::new();
    event_log.note("storm", &format!("{} with seed {}", storm.layout.name(), storm.seed));
    let mut testbed = Testbed::build(storm.layout, &event_log);
    let ended = catch_unwind(AssertUnwindSafe(|| run_faults(storm, &mut testbed, &event_log)));
    ended.unwrap_or_else(|panic| {
        if ABORTED.load(Ordering::Relaxed) {
            resume_unwind(panic);
        }
        let retained = testbed.cell.retain_dir();
        eprintln!("--- the storm failed; its last events:\n{}", event_log.last());
        eprintln!("--- logs, store and nodes are kept in {}", retained.display());
        eprintln!("--- again: cargo xtask chaos --driver {} --seed {}", storm.layout.driver(), storm.seed);
        resume_unwind(panic)
    })
}

fn run_faults(storm: &Storm, testbed: &mut Testbed<'_>, event_log: &EventLog) -> Tally {
    let begun = Instant::now();
    let mut dice = SeededRng::new(storm.seed);
    let tenants = testbed.tenants();
    let before = testbed.at_rest();
    let load = Workload::new(Retry::Never);
    let mut tally = Tally::default();
    let (between, steps): (usize, &[&str]) = match storm.layout {
        Layout::Guests => (ACCEPTED_BETWEEN_OF_GUESTS, &STEPS_OF_GUESTS),
        Layout::Together => (ACCEPTED_BETWEEN, &STEPS),
        // The store keeps running while other roles are killed and cannot be read, so the interrupted steps are
        // unknown.
        Layout::Split => (ACCEPTED_BETWEEN, &[]),
    };
    std::thread::scope(|scope| {
        // Stops the tenants even on a panic.
        let _over = load.finish_on_drop();
        for (number, tenant) in tenants.iter().enumerate() {
            let (seed, load) = (storm.seed ^ (number as u64 + 1), &load);
            scope.spawn(move || tenant.run(load, seed));
        }
        let (seed, load, admin, all) = (storm.seed, &load, testbed.admin.clone(), &tenants);
        scope.spawn(move || change_quotas(load, &admin, all, seed));

        let mut moment = SeededRng::new(storm.seed.wrapping_add(1));
        let mut inject = |fault: Fault, at: FaultTiming, tally: &mut Tally| {
            wait_serving(load, between);
            match at {
                FaultTiming::Random => {
                    let within = FAULT_DELAY_MS[moment.below(FAULT_DELAY_MS.len())];
                    abortable_pause(Duration::from_millis(moment.below(within) as u64));
                }
                FaultTiming::Deletion => await_deletion(load),
            }
            testbed.inject(fault, tally);
            testbed.assert_guests_unique();
        };
        match storm.span {
            None => plan::short(storm.layout, &mut dice)
                .into_iter()
                .for_each(|fault| inject(fault, FaultTiming::Random, &mut tally)),
            Some(span) => {
                while begun.elapsed() < span {
                    for fault in plan::round(storm.layout, &mut dice, span) {
                        inject(fault, FaultTiming::Random, &mut tally);
                        if begun.elapsed() >= span {
                            break;
                        }
                    }
                }
            }
        }
        let mut more = 0;
        while more < MORE_KILLS_MAX && !missed(&tally, steps).is_empty() {
            more += 1;
            abortable_pause(QUIET_PERIOD_STEP * more);
            let at = if more % 2 == 1 { FaultTiming::Deletion } else { FaultTiming::Random };
            inject(plan::kill(storm.layout, &mut dice), at, &mut tally);
        }
        wait_serving(load, between);
    });
    event_log.note("storm", "over; no more faults are injected");
    let missed = missed(&tally, steps);
    assert!(missed.is_empty(), "no kill interrupted {missed:?}: these steps are untested");
    load.assert_no_violations();
    tally.requests = load.tally().requests;
    tally.servers_by_state = verdict::verify(testbed, &tenants, event_log);
    verdict::leave_nothing(testbed, &tenants, &before, event_log);
    tally.duration = begun.elapsed();
    tally
}

/// When a fault is injected.
#[derive(Clone, Copy)]
enum FaultTiming {
    /// At any moment.
    Random,
    /// Right after a server deletion is accepted: the node finishes it so quickly that a random moment rarely hits it.
    Deletion,
}

/// Waits until a tenant's deletion is accepted. If there is none for a long time, any moment will do.
fn await_deletion(load: &Workload) {
    let deleted = || load.tally().accepted("delete");
    let (begun, from) = (Instant::now(), deleted());
    while deleted() == from && begun.elapsed() < DELETES_WITHIN {
        check_not_aborted();
        pause(Duration::from_millis(1));
    }
}

/// Waits until `between` more requests are accepted, or a tenant reports a violation.
fn wait_serving(load: &Workload, between: usize) {
    let from = load.tally().total_accepted();
    until("the cell serves", SERVES_AGAIN_WITHIN, || {
        load.assert_no_violations();
        check_not_aborted();
        let now = load.tally().total_accepted() - from;
        if now >= between {
            Ok(())
        } else {
            Err(format!("{now} requests accepted; last answer: {}", load.tally().last_failure))
        }
    });
}

/// The steps that no kill has interrupted.
fn missed<'a>(tally: &Tally, steps: &[&'a str]) -> Vec<&'a str> {
    let hit: BTreeSet<&str> = tally.interrupted.keys().map(|(_, step)| step.as_str()).collect();
    steps.iter().copied().filter(|step| !hit.contains(step)).collect()
}

/// All tenants of a storm.
type Tenants = [Tenant];

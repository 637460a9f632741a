//! Fault injection for every workflow, at every boundary between effects.
//!
//! A [`script`] runs one workflow on a small cell. A fault-free run numbers every [boundary](crate::exec::points) that
//! any process reaches. The script then runs again for each boundary: with the process killed there; with a second
//! crash at any boundary of the recovery; with the process paused for longer than any timeout (and replaced meanwhile,
//! if its role allows a second instance); in a cell with two coordinators, with one of them permanently lost or paused,
//! so that the other must take over; with the effect failing in every possible way, including late and duplicate
//! messages; with each effect failing during the rollback of each failure; with all guests powering off, observed or
//! not; and with the server deleted. After each run the cell is left alone: all operations must finish, and the
//! [invariants](crate::invariants) must hold.
//!
//! Boundaries are not listed by hand: a new workflow step is swept because it has effects, and a new workflow without a
//! script is reported as not covered.

mod branch;
pub mod coverage;
mod outcome;
mod passed;
pub mod report;
pub mod sample;
pub mod script;
pub mod trial;

use planted::Bug;

use crate::cell::Daemon;
use crate::exec::points::{Boundary, Failure};
use crate::rng::Rng;

use outcome::Outcome;
pub use passed::PassedCases;
pub use report::{ScriptResult, Table};
pub use script::{
    Change, Data, DedicatedCase, DeviceCase, NfsCase, RelocationCase, RootDiskCase, Script, ServerBackupCase,
    StoppedRollbackCase, StreamedCase, Wide,
};
use trial::{FaultKind, Injection, Trial};

/// Number of failures in a persistent fault: more than any retry limit.
const FAILURES_LASTING: u32 = 6;

/// Number of boundaries after a coordinator's restart at which faults are injected: enough for it to resume all its
/// operations.
const AFTER_RETURN: usize = 12;
/// In late-return plans, the coordinator is killed at every n-th of its boundaries.
const LATE_RETURNS_STEP: usize = 8;

/// How much of the sweep to run.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// Maximum number of runs for each kind of fault pair; sampled with `seed` if there are more.
    pub pairs_max: usize,
    /// Determines the sampling and the task order.
    pub seed: u64,
    /// Number of parallel runs.
    pub processes: usize,
    /// The bug to plant in the product.
    pub planted: Option<Bug>,
}

/// Plans with their outcomes.
type Runs = Vec<(Vec<Injection>, Outcome)>;

/// Sweeps `script`.
///
/// # Panics
/// If the process has a second thread, or cannot fork.
pub fn sweep(script: Script, extent: Extent) -> ScriptResult {
    let _planted = planted::plant(extent.planted);
    let plain = trial::run(script, extent.seed, &[]);
    let mut line = ScriptResult::new(script, extent.seed, &plain);
    line.judge("unharmed", &[], &Outcome::of(&[], &plain));
    if !plain.violations.is_empty() {
        return line;
    }
    let recovered = line.run("crash", extent, everywhere(&plain, FaultKind::Crash));
    if let Some((plan, outcome)) = recovered.get(recovered.len() / 2) {
        line.repeat(plan, outcome);
    }
    line.run("pause", extent, everywhere(&plain, FaultKind::Pause));
    line.run("guests end", extent, guests_end(&plain));
    // The tenant that deletes owns no imported server.
    if !matches!(script, Script::Takeover(_)) {
        line.run("delete", extent, everywhere(&plain, FaultKind::Delete));
    }

    let two = trial::run_with_two(script, extent.seed);
    line.judge("no faults, with two coordinators", &[], &Outcome::of(&[], &two));
    let taken_over = line.run("take-over", extent, losses(&two));
    let failed = line.run("failure", extent, failures(&plain));
    let points = |injection| failed.iter().find(|(plan, _)| *plan == [injection]).map_or(0, |(_, run)| run.points);
    line.run("late calls", extent, late_calls(&plain, points).collect());

    let mut rng = Rng::new(extent.seed, &format!("pairs {}", script.name()));
    let crashes = recovered.iter().chain(&taken_over).flat_map(|(plan, outcome)| {
        let after = plan.last().map_or(0, |injection| injection.at + 1);
        (after..outcome.points).map(|at| (plan.as_slice(), Injection { at, fault: FaultKind::Crash }))
    });
    let (drawn, pairs) = draw_pairs(crashes.collect(), extent.pairs_max, &mut rng);
    (line.pairs_run, line.pairs) = (drawn.len(), pairs);
    line.run("two crashes", extent, drawn);

    // Failures during rollback: each undo fails persistently.
    let undone =
        failed.iter().flat_map(|(plan, outcome)| outcome.later_failures.iter().map(|later| (plan.as_slice(), *later)));
    let (drawn, pairs) = draw_pairs(undone.collect(), extent.pairs_max, &mut rng);
    (line.undone_run, line.undone) = (drawn.len(), pairs);
    line.run("two failures", extent, drawn);
    line
}

/// Every plan that injects a single fault at one boundary of `script`.
pub fn single_faults(script: Script, seed: u64) -> Vec<Vec<Injection>> {
    let plain = trial::run(script, seed, &[]);
    let lost = losses(&trial::run_with_two(script, seed));
    let deleted = everywhere(&plain, FaultKind::Delete);
    [
        everywhere(&plain, FaultKind::Crash),
        failures(&plain),
        guests_end(&plain),
        deleted,
        lost,
        everywhere(&plain, FaultKind::Pause),
    ]
    .concat()
}

/// Plans in which a call is delivered late, when it is obsolete: the server was deleted before any attempt of the call
/// arrived, or all guests powered off after the call was first served.
pub fn changed_meanwhile(script: Script, seed: u64) -> impl Iterator<Item = Vec<Injection>> {
    late_calls(&trial::run(script, seed, &[]), move |injection| trial::run(script, seed, &[injection]).points.len())
}

/// [`changed_meanwhile`], given the number of boundaries of a run with one fault.
fn late_calls<F: Fn(Injection) -> usize>(plain: &Trial, points: F) -> impl Iterator<Item = Vec<Injection>> + use<F> {
    let is_call = |(at, point): (usize, &trial::Point)| (point.boundary == Boundary::CallSent).then_some(at);
    let calls: Vec<usize> = plain.points.iter().enumerate().filter_map(is_call).collect();
    calls.into_iter().flat_map(move |at| {
        let late = Injection { at, fault: FaultKind::Fail(Failure::DoneLate, FAILURES_LASTING) };
        let again = Injection { at, fault: FaultKind::Fail(Failure::DoneAgain, 1) };
        let last = |injection| points(injection).saturating_sub(1);
        let deleted = (last(late) > at).then(|| vec![late, Injection { at: at + 1, fault: FaultKind::Delete }]);
        let end = last(again);
        let ended = (end > at).then(|| vec![again, Injection { at: end, fault: FaultKind::GuestsEnd }]);
        deleted.into_iter().chain(ended)
    })
}

/// Plans with three faults, for bugs in stale processes: a coordinator is killed, paused at one of the first boundaries
/// after its restart while a replacement takes its name, and resumed when the replacement reaches a boundary.
pub fn late_returns(script: Script, seed: u64) -> impl Iterator<Item = Vec<Injection>> {
    let next = move |plan: Vec<Injection>, fault: FaultKind, after: usize| {
        let points = trial::run(script, seed, &plan).points;
        let is_next = |at: &usize| matches!(points[*at].who, Daemon::Coordinator(_));
        let from = plan.last().map_or(0, |injection| injection.at + 1);
        let boundaries: Vec<usize> = (from..points.len()).filter(is_next).take(after).collect();
        boundaries.into_iter().map(move |at| [plan.as_slice(), &[Injection { at, fault }]].concat())
    };
    let crashes = next(Vec::new(), FaultKind::Crash, usize::MAX).step_by(LATE_RETURNS_STEP);
    let paused = crashes.flat_map(move |plan| next(plan, FaultKind::Pause, AFTER_RETURN));
    paused.flat_map(move |plan| next(plan, FaultKind::Wake, AFTER_RETURN))
}

fn everywhere(plain: &Trial, fault: FaultKind) -> Vec<Vec<Injection>> {
    (0..plain.points.len()).map(|at| vec![Injection { at, fault }]).collect()
}

/// All guests power off at each boundary, and also while the agent is down at each boundary of an agent.
fn guests_end(plain: &Trial) -> Vec<Vec<Injection>> {
    let of_agents = plain.points.iter().enumerate().filter(|(_, point)| matches!(point.who, Daemon::Agent(_)));
    let unseen = of_agents.map(|(at, _)| vec![Injection { at, fault: FaultKind::GuestsEndUnseen }]);
    everywhere(plain, FaultKind::GuestsEnd).into_iter().chain(unseen).collect()
}

/// One of two coordinators is lost or paused at each boundary that it reaches.
fn losses(two: &Trial) -> Vec<Vec<Injection>> {
    let of_coordinators =
        two.points.iter().enumerate().filter(|(_, point)| matches!(point.who, Daemon::Coordinator(_)));
    of_coordinators
        .flat_map(|(at, _)| [FaultKind::Lost, FaultKind::PauseUnreplaced].map(|fault| vec![Injection { at, fault }]))
        .collect()
}

/// Each effect fails in every possible way, once and persistently.
fn failures(plain: &Trial) -> Vec<Vec<Injection>> {
    let mut all = Vec::new();
    for times in [1, FAILURES_LASTING] {
        for (at, point) in plain.points.iter().enumerate() {
            let modes = point.boundary.failures().iter();
            all.extend(modes.map(|failure| vec![Injection { at, fault: FaultKind::Fail(*failure, times) }]));
        }
    }
    all
}

/// Samples at most `most` plans with a further fault, uniformly. Also returns the number of candidates.
fn draw_pairs(mut from: Vec<(&[Injection], Injection)>, most: usize, rng: &mut Rng) -> (Vec<Vec<Injection>>, usize) {
    let (mut drawn, candidates) = (Vec::new(), from.len());
    while drawn.len() < most && !from.is_empty() {
        let (plan, second) = from.swap_remove(rng.index(from.len()));
        drawn.push([plan, &[second]].concat());
    }
    (drawn, candidates)
}

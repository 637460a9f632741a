//! Every workflow, harmed at every boundary between effects.
//!
//! A [`script`] runs one workflow on a small cell. First it is run unharmed, and every [boundary](crate::exec::points) that
//! any process comes to is numbered. Then it is run again for each number, with the process that comes to it killed there;
//! for each pair of a first crash and a second one at any boundary of the recovery; with the process held there for longer
//! than any timeout instead (and where a second one of its name can be, replaced meanwhile); in a cell with two
//! coordinators, with the one that comes to it gone for good, or held for that long, so that the other has to take over;
//! with the effect failing in each way in which it can, a message also by coming long afterwards, or once more then; with
//! each effect failing on the way back from each failure; with all guests ending there by themselves, seen or unseen; and
//! with the server being deleted there.
//! After each run the cell is left alone: all work must end, and the [invariants](crate::invariants) must hold.
//!
//! Nobody lists the places: a step that is added to a workflow is swept because it does something, and a workflow that is
//! added without a script is named as not covered.

pub mod coverage;
pub mod report;
pub mod script;
pub mod trial;

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use planted::Bug;

use crate::cell::Who;
use crate::exec::points::{Boundary, Failure};
use crate::rng::Rng;

pub use report::{Line, Table};
pub use script::{Change, Data, Script};
use trial::{Harm, Strike, Trial};

/// How often an effect fails that fails for a while: more often than anything is tried before it is given up.
const FAILURES_LASTING: u32 = 6;

/// Boundaries of a coordinator that has just begun at which something is done: enough for it to take up all that it has.
const AFTER_RETURN: usize = 12;
/// A coordinator that is to return late is killed at one in so many of its boundaries.
const LATE_RETURNS_STEP: usize = 8;

/// How much of the sweep is done.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// Runs of each kind of pair, at most; drawn from `seed` if there are more.
    pub pairs_max: usize,
    /// What is drawn, and the order of tasks, come from it.
    pub seed: u64,
    /// Runs side by side.
    pub threads: usize,
    /// This bug is in the product.
    pub planted: Option<Bug>,
}

/// Sweeps `script`.
pub fn sweep(script: Script, extent: Extent) -> Line {
    let _planted = planted::plant(extent.planted);
    let plain = trial::run(script, extent.seed, &[]);
    let mut line = Line::new(script, &plain);
    line.judge("unharmed", &[], &plain);
    if !plain.complaints.is_empty() {
        return line;
    }
    let recovered = line.run("crash", script, extent, &everywhere(&plain, Harm::Crash));
    line.run("pause", script, extent, &everywhere(&plain, Harm::Pause));
    line.run("guests end", script, extent, &guests_end(&plain));
    line.run("delete", script, extent, &everywhere(&plain, Harm::Delete));
    line.run("late calls", script, extent, &changed_meanwhile(script, extent.seed).collect::<Vec<_>>());

    let two = trial::run_with_two(script, extent.seed);
    line.judge("unharmed, with two coordinators", &[], &two);
    let taken_over = line.run("take-over", script, extent, &losses(&two));
    let failed = line.run("failure", script, extent, &failures(&plain));

    let mut rng = Rng::new(extent.seed, &format!("pairs {}", script.name()));
    let second = |trials: &[(Vec<Strike>, Trial)], harms: &dyn Fn(&trial::Point) -> Vec<Harm>| {
        let mut pairs = Vec::new();
        for (plan, trial) in trials {
            let after = plan.last().map_or(0, |strike| strike.at + 1);
            for at in after..trial.points.len() {
                for harm in harms(&trial.points[at]) {
                    pairs.push([plan.as_slice(), &[Strike { at, harm }]].concat());
                }
            }
        }
        pairs
    };
    let mut pairs = second(&recovered, &|_| vec![Harm::Crash]);
    pairs.extend(second(&taken_over, &|_| vec![Harm::Crash]));
    line.pairs = pairs.len();
    let drawn = draw(pairs, extent.pairs_max, &mut rng);
    line.pairs_run = drawn.len();
    line.run("two crashes", script, extent, &drawn);

    // What fails on the way back: each undo, for a while.
    let undone = second(&failed, &|point| {
        let ways = point.boundary.failures().iter();
        ways.map(|failure| Harm::Fail(*failure, FAILURES_LASTING)).collect()
    });
    line.undone = undone.len();
    let drawn = draw(undone, extent.pairs_max, &mut rng);
    line.undone_run = drawn.len();
    line.run("two failures", script, extent, &drawn);
    line
}

/// Every plan with a single harm: all that can be done to one run of `script` at one boundary.
pub fn single_harms(script: Script, seed: u64) -> Vec<Vec<Strike>> {
    let plain = trial::run(script, seed, &[]);
    let lost = losses(&trial::run_with_two(script, seed));
    let deleted = everywhere(&plain, Harm::Delete);
    [
        everywhere(&plain, Harm::Crash),
        failures(&plain),
        guests_end(&plain),
        deleted,
        lost,
        everywhere(&plain, Harm::Pause),
    ]
    .concat()
}

/// Plans in which a call comes long afterwards, and what it asks for is not wanted any more: the server was deleted before
/// any try of the call had arrived, or all guests have ended since the call was served for the first time.
pub fn changed_meanwhile(script: Script, seed: u64) -> impl Iterator<Item = Vec<Strike>> {
    let plain = trial::run(script, seed, &[]);
    let is_call = |(at, point): (usize, &trial::Point)| (point.boundary == Boundary::CallSent).then_some(at);
    let calls: Vec<usize> = plain.points.iter().enumerate().filter_map(is_call).collect();
    calls.into_iter().flat_map(move |at| {
        let late = Strike { at, harm: Harm::Fail(Failure::DoneLate, FAILURES_LASTING) };
        let again = Strike { at, harm: Harm::Fail(Failure::DoneAgain, 1) };
        let last = |strike| trial::run(script, seed, &[strike]).points.len() - 1;
        let deleted = (last(late) > at).then(|| vec![late, Strike { at: at + 1, harm: Harm::Delete }]);
        let end = last(again);
        let ended = (end > at).then(|| vec![again, Strike { at: end, harm: Harm::GuestsEnd }]);
        deleted.into_iter().chain(ended)
    })
}

/// Plans with three harms, for mistakes of those who come back late: a coordinator is killed, held at one of the first
/// boundaries after its return while another one takes its name, and goes on when that one comes to one of its own.
pub fn late_returns(script: Script, seed: u64) -> impl Iterator<Item = Vec<Strike>> {
    let next = move |plan: Vec<Strike>, harm: Harm, after: usize| {
        let points = trial::run(script, seed, &plan).points;
        let is_next = |at: &usize| matches!(points[*at].who, Who::Coordinator(_));
        let from = plan.last().map_or(0, |strike| strike.at + 1);
        let places: Vec<usize> = (from..points.len()).filter(is_next).take(after).collect();
        places.into_iter().map(move |at| [plan.as_slice(), &[Strike { at, harm }]].concat())
    };
    let crashes = next(Vec::new(), Harm::Crash, usize::MAX).step_by(LATE_RETURNS_STEP);
    let held = crashes.flat_map(move |plan| next(plan, Harm::Pause, AFTER_RETURN));
    held.flat_map(move |plan| next(plan, Harm::Wake, AFTER_RETURN))
}

fn everywhere(plain: &Trial, harm: Harm) -> Vec<Vec<Strike>> {
    (0..plain.points.len()).map(|at| vec![Strike { at, harm }]).collect()
}

/// All guests end at each boundary, and at each boundary of an agent while it is away.
fn guests_end(plain: &Trial) -> Vec<Vec<Strike>> {
    let of_agents = plain.points.iter().enumerate().filter(|(_, point)| matches!(point.who, Who::Agent(_)));
    let unseen = of_agents.map(|(at, _)| vec![Strike { at, harm: Harm::GuestsEndUnseen }]);
    everywhere(plain, Harm::GuestsEnd).into_iter().chain(unseen).collect()
}

/// A coordinator is lost, or held, at each boundary that it comes to beside another one.
fn losses(two: &Trial) -> Vec<Vec<Strike>> {
    let of_coordinators = two.points.iter().enumerate().filter(|(_, point)| matches!(point.who, Who::Coordinator(_)));
    of_coordinators.flat_map(|(at, _)| [Harm::Gone, Harm::Held].map(|harm| vec![Strike { at, harm }])).collect()
}

/// Each effect fails in each way in which it can, once and for a while.
fn failures(plain: &Trial) -> Vec<Vec<Strike>> {
    let mut all = Vec::new();
    for times in [1, FAILURES_LASTING] {
        for (at, point) in plain.points.iter().enumerate() {
            let ways = point.boundary.failures().iter();
            all.extend(ways.map(|failure| vec![Strike { at, harm: Harm::Fail(*failure, times) }]));
        }
    }
    all
}

/// At most `most` of `from`, drawn without preference.
fn draw<T>(mut from: Vec<T>, most: usize, rng: &mut Rng) -> Vec<T> {
    let mut drawn = Vec::new();
    while drawn.len() < most && !from.is_empty() {
        let index = rng.index(from.len());
        drawn.push(from.swap_remove(index));
    }
    drawn
}

/// Runs all plans, side by side.
fn run_all(script: Script, extent: Extent, plans: &[Vec<Strike>]) -> Vec<(Vec<Strike>, Trial)> {
    let next = AtomicUsize::new(0);
    let done = Mutex::new(Vec::with_capacity(plans.len()));
    std::thread::scope(|scope| {
        for _ in 0..extent.threads.max(1) {
            scope.spawn(|| {
                let _planted = planted::plant(extent.planted);
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(plan) = plans.get(index) else { return };
                    let trial = trial::run(script, extent.seed, plan);
                    done.lock().push((index, trial));
                }
            });
        }
    });
    let mut done = done.into_inner();
    done.sort_by_key(|(index, _)| *index);
    done.into_iter().map(|(index, trial)| (plans[index].clone(), trial)).collect()
}

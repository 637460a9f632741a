//! Bugs that are planted in the product, and how they are found.
//!
//! That a simulator finds nothing says little; that it finds each of these says what kind of mistake it would not miss. A bug
//! that survives shows which fault or which invariant is lacking.
//!
//! First each workflow runs without any harm, which takes a moment. Then comes the sweep: it tries every boundary between effects, so no change of the product that shifts the order of tasks
//! can hide a bug from it. What shows only when several things meet is left to storms, with one seed after the other. (A few
//! of them come after the sweep of one workflow, because they find in a second what no other workflow shows.)

use std::ops::Range;

use planted::Bug;

use crate::run::{self, Scenario};
use crate::sweep::{self, Change, Data, Script, trial};

/// The order of tasks in the sweep.
const SEED: u64 = 1;
/// Seeds of each storm that are tried early.
const FEW: Range<u64> = 1..5;
/// Those that are tried for a bug that no single fault shows.
const MORE: Range<u64> = 5..41;

/// Bugs that show so seldom that no test waits for them: long runs of `cargo xtask sim --plant` have to find them.
pub const RARE: &[Bug] =
    &[Bug::ZerosAreRecords, Bug::DrivesAnothersLife, Bug::GoesOnAfterAGap, Bug::StartsUnderTheOldNumber];

/// A bug that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The command that shows it again.
    pub by: String,
    /// The first complaint.
    pub complaint: String,
}

/// Looks for `bug`; `None`: it survived.
pub fn hunt(bug: Bug) -> Option<Found> {
    let single = |script| {
        let unharmed = std::iter::once(Vec::new());
        by_sweep(bug, script, unharmed.chain(sweep::single_harms(script, SEED)))
    };
    let storms =
        |seeds: Range<u64>| Scenario::ALL.into_iter().find_map(|scenario| by_storm(bug, scenario, seeds.clone()));
    if let Some(found) = only_in(bug).and_then(single) {
        return Some(found);
    }
    let all: Vec<Script> = Script::all().collect();
    let (first, others) = all.split_first()?;
    // What one workflow shows without any harm is found in a moment.
    let plain = all.iter().find_map(|script| by_sweep(bug, *script, std::iter::once(Vec::new())));
    let found = plain.or_else(|| single(*first));
    let found = found.or_else(|| by_sweep(bug, *first, sweep::changed_meanwhile(*first, SEED)));
    let found = found.or_else(|| by_storm(bug, Scenario::LostLog, FEW)).or_else(|| storms(FEW));
    let found = found.or_else(|| by_sweep(bug, *first, sweep::late_returns(*first, SEED)));
    found.or_else(|| others.iter().copied().find_map(single)).or_else(|| storms(MORE))
}

/// The workflow to begin with, for bugs in code that no other one comes to.
fn only_in(bug: Bug) -> Option<Script> {
    let cases = [
        (Bug::KeepsWhatWasTaken, Change::Live),
        (Bug::TakesWhatWasKept, Change::Live),
        (Bug::ResumesUnasked, Change::Fence),
        (Bug::EvacuatesUnfenced, Change::Unfenced),
    ];
    let of_data = [(Bug::RestoresUnverified, Data::RestoreCorrupt), (Bug::IgnoresFailedCopy, Data::Drain)];
    let mut all = cases
        .map(|(bug, it)| (bug, Script::Change(it)))
        .into_iter()
        .chain(of_data.map(|(bug, it)| (bug, Script::Data(it))));
    all.find(|(planted, _)| *planted == bug).map(|(_, script)| script)
}

/// The first plan after which something is wrong, and is not without the bug.
fn by_sweep(bug: Bug, script: Script, mut plans: impl Iterator<Item = Vec<trial::Strike>>) -> Option<Found> {
    let wrong = |planted: Option<Bug>, plan: &[trial::Strike]| {
        let _planted = planted::plant(planted);
        let trial = trial::run(script, SEED, plan);
        trial.complaints.into_iter().chain(trial.stuck).next()
    };
    plans.find_map(|plan| {
        let complaint = wrong(Some(bug), &plan)?;
        let strikes: Vec<String> = plan.iter().map(ToString::to_string).collect();
        let by = format!("sweep --plant {} --script {} --strikes {}", bug.name(), script.name(), strikes.join(","));
        wrong(None, &plan).is_none().then_some(Found { by, complaint })
    })
}

/// The first seed that has something to complain of, and has not without the bug.
fn by_storm(bug: Bug, scenario: Scenario, mut seeds: Range<u64>) -> Option<Found> {
    seeds.find_map(|seed| {
        let complaint = run::scenario(scenario, seed, Some(bug), false).complaints.into_iter().next()?;
        let by = format!("sim --plant {} --scenario {} --seed {seed}", bug.name(), scenario.name());
        run::scenario(scenario, seed, None, false).complaints.is_empty().then_some(Found { by, complaint })
    })
}

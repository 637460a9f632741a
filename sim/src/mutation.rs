//! Bugs that are planted in the product, and how they are found.
//!
//! A simulator that finds nothing proves little; one that finds each of these shows which kinds of mistake it would not
//! miss. A surviving bug shows which fault or invariant is missing.
//!
//! Unless a case is known to show the bug, each workflow first runs without faults. Then comes the sweep: it tries every boundary between
//! effects, so no change of the product that shifts the order of tasks can hide a bug from it. Bugs that need several
//! coinciding faults are left to storms, seed by seed. (A few storms come after the sweep of one workflow, because they
//! find in a second some bugs that no other workflow shows.)

use std::ops::Range;

use planted::Bug;

use crate::run::{self, Scenario};
use crate::sweep::script::{IsolationCase, UndoCase};
use crate::sweep::{self, Change, Data, Script, trial};

/// The order of tasks in the sweep.
const SEED: u64 = 1;
/// Seeds of each storm that are tried early.
const FEW: Range<u64> = 1..5;
/// Those that are tried for a bug that no single fault shows.
const MORE: Range<u64> = 5..41;

/// Bugs that show too rarely for a test: long runs of `cargo xtask sim --plant` have to find them.
pub const RARE: &[Bug] =
    &[Bug::ZerosAreRecords, Bug::DrivesOtherIncarnation, Bug::GoesOnAfterAGap, Bug::StartsUnderTheOldNumber];

/// A bug that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detection {
    /// The command that reproduces it.
    pub by: String,
    /// The first complaint.
    pub complaint: String,
}

/// Searches for `bug`; `None`: it survived.
pub fn hunt(bug: Bug) -> Option<Detection> {
    let single = |script| {
        let fault_free = std::iter::once(Vec::new());
        by_sweep(bug, script, fault_free.chain(sweep::single_faults(script, SEED)))
    };
    let storms = |seeds: Range<u64>| {
        let mut scenarios = Scenario::STORMS.into_iter().chain([Scenario::LostLog]);
        scenarios.find_map(|scenario| by_storm(bug, scenario, seeds.clone()))
    };
    if matches!(bug, Bug::ExpiresByWallClock | Bug::ScheduleStaysAhead | Bug::SweepRevocationsByWallClock) {
        return by_storm(bug, Scenario::Clocks, FEW.start..MORE.end);
    }
    if matches!(bug, Bug::TrustsLaggingView | Bug::LoadRevivesDeleted | Bug::ForwardedCommitIsUnfenced) {
        return by_storm(bug, Scenario::Merging, FEW.start..MORE.end);
    }
    if let Some(found) = find_first_case(bug).and_then(single) {
        return Some(found);
    }
    let all: Vec<Script> = Script::all().collect();
    let (first, others) = all.split_first()?;
    // A bug that a workflow shows without faults is found in a moment.
    let plain = all.iter().find_map(|script| by_sweep(bug, *script, std::iter::once(Vec::new())));
    let found = plain.or_else(|| single(*first));
    let found = found.or_else(|| by_sweep(bug, *first, sweep::changed_meanwhile(*first, SEED)));
    let found = found.or_else(|| by_storm(bug, Scenario::LostLog, FEW)).or_else(|| storms(FEW));
    let found = found.or_else(|| by_sweep(bug, *first, sweep::late_returns(*first, SEED)));
    found.or_else(|| others.iter().copied().find_map(single)).or_else(|| storms(MORE))
}

/// The case to begin with, because it is known to show the bug. A search of the cases before it can take hours.
fn find_first_case(bug: Bug) -> Option<Script> {
    let cases: [(Script, &[Bug]); 12] = [
        (Script::Boot, &[Bug::TakesUnderTheOldEpoch, Bug::TakesOverUnchecked, Bug::JournalsWithoutTheOperation]),
        (Script::Boot, &[Bug::AFailureIsClean, Bug::ForgetsSentStep, Bug::UnknownIsNo, Bug::UndoIsGivenUp]),
        (Script::Boot, &[Bug::UndoKeepsThePorts, Bug::TriesAnotherNode, Bug::HandsOverTheEnded]),
        (Script::Boot, &[Bug::UnknownIsAccepted, Bug::UnknownIsRefused, Bug::ActsBeforeTheLog]),
        (Script::RebootHard, &[Bug::ForgetsEndedSteps]),
        (Script::Change(Change::Live), &[Bug::SourceKeepsMigratedGuest, Bug::DestinationTakesRetainedGuest]),
        (Script::Change(Change::Fence), &[Bug::ResumesUnasked]),
        (Script::Change(Change::Unfenced), &[Bug::EvacuatesUnfenced]),
        (Script::Data(Data::RestoreCorrupt), &[Bug::RestoresUnverified]),
        (Script::Data(Data::Drain), &[Bug::IgnoresFailedCopy]),
        (Script::Isolation(IsolationCase::Silent), &[Bug::EvacuatesBeforeExpiry, Bug::RenewsWithStaleGuest]),
        (Script::Undo(UndoCase::Purge), &[Bug::ReleasesDuringRestore]),
    ];
    cases.into_iter().find(|(_, bugs)| bugs.contains(&bug)).map(|(script, _)| script)
}

/// The first plan that fails with the bug and passes without it.
fn by_sweep(bug: Bug, script: Script, mut plans: impl Iterator<Item = Vec<trial::Injection>>) -> Option<Detection> {
    let wrong = |planted: Option<Bug>, plan: &[trial::Injection]| {
        let _planted = planted::plant(planted);
        let trial = trial::run(script, SEED, plan);
        trial.violations.into_iter().chain(trial.stuck).next()
    };
    plans.find_map(|plan| {
        let complaint = wrong(Some(bug), &plan)?;
        let faults: Vec<String> = plan.iter().map(ToString::to_string).collect();
        let by = format!("sweep --plant {} --script {} --strikes {}", bug.name(), script.name(), faults.join(","));
        wrong(None, &plan).is_none().then_some(Detection { by, complaint })
    })
}

/// The first seed that fails with the bug and passes without it.
fn by_storm(bug: Bug, scenario: Scenario, mut seeds: Range<u64>) -> Option<Detection> {
    seeds.find_map(|seed| {
        let complaint = run::scenario(scenario, seed, Some(bug), false).complaints.into_iter().next()?;
        let by = format!("sim --plant {} --scenario {} --seed {seed}", bug.name(), scenario.name());
        run::scenario(scenario, seed, None, false).complaints.is_empty().then_some(Detection { by, complaint })
    })
}

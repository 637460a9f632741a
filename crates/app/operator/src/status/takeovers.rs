//! Unfinished phases of takeovers. Their projects' servers may be stopped in both clouds.
//!
//! The cell cannot see whether the command still runs, so a phase is a notice until it fails or stalls.

use std::time::Duration;

use importer::journal::Journal;
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};
use world::Wall;

/// The time in one step after which a phase counts as interrupted.
const STEP_TIME_MAX: Duration = Duration::from_secs(15 * 60);

pub(super) fn find_problems(reader: &Reader<'_>, now: Wall) -> Vec<Problem> {
    let journals = reader.all::<Journal>().flatten().map(|(journal, _)| journal);
    journals.filter(|journal| !journal.progress.is_finished).map(|journal| describe(&journal, now)).collect()
}

fn describe(journal: &Journal, now: Wall) -> Problem {
    let projects: String = journal.projects.iter().flat_map(|project| [" ", project]).collect();
    let command = format!("`mainstay import openstack {}{}`", journal.phase, projects.escape_debug());
    let step = match journal.progress.step.as_str() {
        "" => "its first step".to_owned(),
        step => format!("the step {step}"),
    };
    let message = match &journal.progress.failure {
        // The failure may quote a tenant's names.
        Some(failure) => format!("{command} failed at {step}: {failure:?}. Fix that, and run it again"),
        None => format!("{command} is at {step}. If the command no longer runs, run it again"),
    };
    let is_interrupted = journal.progress.failure.is_some() || now.apparent_since(journal.updated) > STEP_TIME_MAX;
    let kind = if is_interrupted { ProblemKind::TakeoverInterrupted } else { ProblemKind::TakeoverUnfinished };
    Problem::new(kind, format!("takeover/{}", journal.id), message)
}

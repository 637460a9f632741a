//! Unfinished phases of takeovers. Their projects' servers may be stopped in both clouds.

use importer::journal::Journal;
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};

use super::processes::Process;

pub(super) fn find_problems(reader: &Reader<'_>, processes: &[Process]) -> Vec<Problem> {
    let journals = reader.all::<Journal>().flatten().map(|(journal, _)| journal);
    journals.filter(|journal| !journal.progress.is_finished).map(|journal| describe(&journal, processes)).collect()
}

fn describe(journal: &Journal, processes: &[Process]) -> Problem {
    let projects: String = journal.projects.iter().flat_map(|project| [" ", project]).collect();
    let command = format!("`mainstay import openstack {}{}`", journal.phase, projects.escape_debug());
    let step = match journal.progress.step.as_str() {
        "" => "its first step".to_owned(),
        step => format!("the step {step}"),
    };
    let subject = format!("takeover/{}", journal.id);
    let mut reports = processes.iter().filter_map(Process::report);
    let is_running = reports.any(|report| report.response.running_takeovers.contains(&journal.id));
    let message = match &journal.progress.failure {
        None if is_running => {
            return Problem::new(ProblemKind::TakeoverUnfinished, subject, format!("{command} is at {step}"));
        }
        None => format!("{command} has stopped at {step}, or cannot reach the cell. Run it again"),
        // The failure may quote a tenant's names.
        Some(failure) => format!("{command} failed at {step}: {failure:?}. Fix that, and run it again"),
    };
    Problem::new(ProblemKind::TakeoverInterrupted, subject, message)
}

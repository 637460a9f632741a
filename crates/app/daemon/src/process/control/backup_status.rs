//! Reports the last backup of this host, and failed and overdue ones once it has run a scheduled one.

use cell_backup::offsite;
use cell_backup::schedule::{BackupProblem, BackupStatus, read_last_success};
use telemetry::problems::ProblemKind;

use super::base::Base;

pub(super) fn report(base: &Base) {
    let home = base.plan.home.path("");
    base.health.report_last_backup(move || read_last_success(&home));
    let world = base.world.clone();
    let home = base.plan.home.path("");
    base.health.add_mixed_problem_source(move || {
        let found = BackupStatus::read(&home).map(|status| status.problems(world.wall(), &home)).unwrap_or_default();
        let classify = |problem| match problem {
            BackupProblem::Failed(text) => (ProblemKind::BackupFailed, text),
            BackupProblem::Overdue(text) => (ProblemKind::BackupOverdue, text),
        };
        let copy_error = std::fs::read_to_string(home.join(offsite::ERROR_FILE)).ok().filter(|_| home.join(offsite::FILE).exists());
        let copy_failed = copy_error.map(|error| {
            let text = format!("the copy outside the site has failed ({error}). It is retried: see `journalctl -u mainstay-backup-sync` there");
            (ProblemKind::BackupFailed, text)
        });
        found.into_iter().map(classify).chain(copy_failed).collect()
    });
}

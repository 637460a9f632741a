//! The schedules that need attention, for `mainstay status` and alerts.

use std::collections::BTreeMap;

use store::Reader;
use telemetry::problems::{Problem, ProblemKind};
use world::TimeBounds;

use crate::backups::time_text;
use crate::index;
use crate::reconciler::PATIENCE_MAX;
use crate::record::{Schedule, ScheduleId};
use crate::step::{has_project, period_if_ahead};

/// The most schedules that are reported.
const REPORTED_MAX: usize = 1000;

/// One problem for each schedule whose last backup has failed or was missed, or that is not advancing.
pub fn problems(reader: &Reader<'_>, time: TimeBounds) -> Vec<Problem> {
    let overdue = index::by_due(reader).take_while(|(due, _)| time.has_probably_passed(*due + PATIENCE_MAX * 2));
    let too_far = index::beyond_period(reader, time.estimate()).into_iter().filter_map(|subject| {
        let schedule = reader.get::<Schedule>(&subject).ok()??.0;
        Some((period_if_ahead(reader, &schedule, time).and(schedule.due)?, subject))
    });
    let overdue = overdue.map(|(due, subject)| (subject, format!("a backup has been due since {}", time_text(due))));
    let too_far = too_far.map(|(due, subject)| {
        (
            subject,
            format!(
                "a wrong clock has scheduled the next backup for {}, which is corrected within one period",
                time_text(due)
            ),
        )
    });
    let mut found: BTreeMap<ScheduleId, Option<String>> =
        index::in_state(reader, index::FAILING).into_iter().map(|subject| (subject, None)).collect();
    found.extend(overdue.chain(too_far).take(REPORTED_MAX).map(|(subject, cause)| (subject, Some(cause))));
    found.into_iter().take(REPORTED_MAX).filter_map(|(subject, cause)| problem(reader, subject, cause)).collect()
}

fn problem(reader: &Reader<'_>, subject: ScheduleId, cause: Option<String>) -> Option<Problem> {
    let (schedule, _) = reader.get::<Schedule>(&subject).ok()??;
    if !has_project(reader, &schedule.project).ok()? {
        return None;
    }
    let last = schedule.backups.last().map_or_else(
        || "it has no scheduled backup".to_owned(),
        |backup| format!("its last scheduled backup is from {}", time_text(backup.started)),
    );
    let message = format!("{subject} of project {}: {}; {last}", schedule.project, cause.or(schedule.failure)?);
    Some(Problem::new(ProblemKind::ScheduledBackupFailed, subject.to_string(), message))
}

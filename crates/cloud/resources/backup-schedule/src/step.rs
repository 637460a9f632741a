//! The next commit of one schedule. Every commit writes the schedule's record, and has its revision as a precondition.

use std::time::Duration;

use auth::ProjectId;
use dispatch::Owners;
use identity::record::Project;
use planted::Bug;
use servers::AcceptError;
use store::{DecodeError, Reader, Record, Txn};
use telemetry::Cx;
use volumes::Volumes;
use volumes::backup_policy::{Policy, PolicyError};
use world::{TimeBounds, Wall};

use crate::automatic;
use crate::backups::{self, BackupState, Source};
use crate::miss::{self, Miss};
use crate::record::{Schedule, ScheduleId, ScheduledBackup};

/// The skew between coordinators that causes no second backup. A shorter period has its own length instead.
const SKEW_MAX: Duration = Duration::from_secs(300);

/// The period of a schedule whose due time only a clock that was ahead can have computed.
pub(crate) fn period_if_ahead(reader: &Reader<'_>, schedule: &Schedule, time: TimeBounds) -> Option<Duration> {
    let period = effective_policy(reader, &schedule.policy).ok()?.timetable.period();
    let is_ahead = !time.has_probably_passed(schedule.due?.before(period + period.min(SKEW_MAX)));
    (is_ahead && !planted::is(Bug::ScheduleStaysAhead)).then_some(period)
}

/// Adds to `txn` a new due time for such a schedule.
pub(crate) fn rewind(reader: &Reader<'_>, id: ScheduleId, time: TimeBounds, txn: &mut Txn) -> Result<(), AcceptError> {
    if let Some((mut schedule, revision)) = reader.get::<Schedule>(&id)?
        && period_if_ahead(reader, &schedule, time).is_some()
        && let Ok(policy) = effective_policy(reader, &schedule.policy)
    {
        schedule.due = Some(policy.timetable.next_after(time.estimate(), id.subject.seed()));
        txn.replace(schedule.key(), revision, schedule.encode());
    }
    Ok(())
}

/// The inputs of a step besides the store.
pub(crate) struct StepContext<'a> {
    pub(crate) cx: &'a Cx,
    pub(crate) owners: &'a Owners,
    pub(crate) volumes: &'a Volumes,
    /// A due time whose backup is given up, and the reason.
    pub(crate) abandoned: Option<&'a (Wall, Miss)>,
}

/// The policy as it runs: the operator may have raised the minimum interval since it was set.
pub(crate) fn effective_policy(reader: &Reader<'_>, text: &str) -> Result<Policy, PolicyError> {
    let policy: Policy = text.parse()?;
    Ok(Policy { timetable: policy.timetable.at_least(volumes::backup_policy::interval_min(reader)), ..policy })
}

/// Whether a project exists. Servers and volumes outlive their project.
pub(crate) fn has_project(reader: &Reader<'_>, project: &ProjectId) -> Result<bool, DecodeError> {
    Ok(reader.get::<Project>(project)?.is_some_and(|(project, _)| !project.deleting))
}

impl StepContext<'_> {
    /// Fills `txn` with the next step of a schedule. It stays empty if none is possible now.
    pub(crate) fn decide(&self, reader: &Reader<'_>, id: ScheduleId, txn: &mut Txn) -> Result<(), AcceptError> {
        let stored = reader.get::<Schedule>(&id)?;
        let source = Source::read(reader, id.subject)?;
        let policy = match &source {
            Some(source) if id.is_automatic => automatic::find_coverage(reader, source)?.into_policy(),
            Some(source) => source.policy().map(str::to_owned),
            None => None,
        };
        let next = if let Some((source, policy)) = source.zip(policy) {
            // The backups of a transferred volume stay with its previous project, so the new one starts without any. Automatic
            // ones must still expire.
            let project = source.project().clone();
            let own =
                stored.as_ref().map(|(schedule, _)| schedule).filter(|it| it.is_automatic || it.project == project);
            let mut next = own.cloned().unwrap_or_else(|| Schedule::new(id, project.clone()));
            next.project = project;
            self.advance(reader, source, policy, &mut next, txn)?;
            next
        } else {
            let Some((schedule, revision)) = &stored else { return Ok(()) };
            if !id.is_automatic || (schedule.backups.is_empty() && schedule.running.or(schedule.failed).is_none()) {
                txn.remove(schedule.key(), *revision);
                return Ok(());
            }
            let mut next = schedule.clone();
            automatic::expire(self, reader, &mut next, txn)?;
            next
        };
        match stored {
            Some((schedule, _)) if schedule == next => {}
            Some((_, revision)) => drop(txn.replace(next.key(), revision, next.encode())),
            None => drop(txn.create(next.key(), next.encode())),
        }
        Ok(())
    }

    /// Applies the first step that is possible to `schedule`, and adds its other changes to `txn`.
    fn advance(
        &self,
        reader: &Reader<'_>,
        source: Source,
        text: String,
        schedule: &mut Schedule,
        txn: &mut Txn,
    ) -> Result<(), AcceptError> {
        let time = self.cx.world().time();
        let now = time.estimate();
        let policy = effective_policy(reader, &text);
        if !has_project(reader, &schedule.project)? {
            *schedule = Schedule { policy: text, ..Schedule::new(schedule.schedule_id(), schedule.project.clone()) };
            return Ok(());
        }
        if schedule.policy != text {
            schedule.policy = text;
            // A backup that is due already is not dropped.
            let overdue = schedule.due.filter(|due| time.has_probably_passed(*due));
            let first = |policy: &Policy| policy.timetable.next_after(now, schedule.subject.seed());
            schedule.due = policy.as_ref().ok().map(|policy| overdue.unwrap_or_else(|| first(policy)));
            if let Err(error) = policy {
                let miss = Miss { cause: miss::INVALID_POLICY, detail: format!("Its cause: {error}.") };
                self.record_miss(reader, &source, &miss, schedule, txn);
            }
            return Ok(());
        }
        if settle(reader, schedule)? {
            return Ok(());
        }
        let Ok(policy) = policy else {
            schedule.needs_pruning = false;
            return Ok(());
        };
        if schedule.needs_pruning {
            // The owner may be extending the retention.
            source.require_unchanged(txn);
            return Ok(self.prune(reader, &policy, schedule, txn)?);
        }
        if automatic::follow_round(reader, schedule, now)? {
            return Ok(());
        }
        match schedule.due.filter(|due| time.has_probably_passed(*due)) {
            Some(_) if automatic::is_at_limit(reader, schedule) => Ok(()),
            Some(due) => self.start(reader, source, (&policy, due), schedule, txn),
            None => Ok(()),
        }
    }

    /// Takes the next step for the backup that was `due`.
    fn start(
        &self,
        reader: &Reader<'_>,
        source: Source,
        (policy, due): (&Policy, Wall),
        schedule: &mut Schedule,
        txn: &mut Txn,
    ) -> Result<(), AcceptError> {
        let now = self.cx.world().time().estimate();
        let seed = schedule.subject.seed();
        let latest = policy.timetable.latest(now, seed);
        // All backups that an outage has missed become one.
        if !latest.is_before(due + policy.timetable.shortest_interval()) {
            schedule.due = Some(latest);
            self.record_miss(reader, &source, &Miss::new(miss::LATE), schedule, txn);
            return Ok(());
        }
        // Failed backups would fill the quota. One that cannot be deleted is left to its owner.
        if let Some(failed) = schedule.failed.take() {
            if matches!(backups::state(reader, schedule.subject, failed.id)?, BackupState::Unusable(_)) {
                txn.merge(self.deletion(reader, schedule, failed).unwrap_or_default());
            }
            return Ok(());
        }
        schedule.due = Some(policy.timetable.next_after(now, seed));
        match (schedule.running, self.abandoned.filter(|(abandoned, _)| *abandoned == due)) {
            (Some(_), _) => self.record_miss(reader, &source, &Miss::new(miss::OVERLAP), schedule, txn),
            (None, Some((_, miss))) => self.record_miss(reader, &source, miss, schedule, txn),
            (None, None) => {
                schedule.running =
                    Some(source.start_backup(self.cx, reader, self.owners, txn, schedule.is_automatic)?)
            }
        }
        Ok(())
    }

    fn record_miss(&self, reader: &Reader<'_>, source: &Source, miss: &Miss, schedule: &mut Schedule, txn: &mut Txn) {
        schedule.failure = Some(miss.reason().to_string());
        source.report(self.cx, reader, miss, txn);
    }

    /// Deletes one expired backup, or ends the pruning. A backup that is being restored stays until the next pruning.
    fn prune(
        &self,
        reader: &Reader<'_>,
        policy: &Policy,
        schedule: &mut Schedule,
        txn: &mut Txn,
    ) -> Result<(), DecodeError> {
        let mut existing = Vec::new();
        for backup in &schedule.backups {
            match backups::state(reader, schedule.subject, backup.id)? {
                BackupState::Absent => {}
                BackupState::Good => existing.push((*backup, true)),
                BackupState::Running | BackupState::Unusable(_) => existing.push((*backup, false)),
            }
        }
        schedule.backups = existing.iter().map(|(backup, _)| *backup).collect();
        let deletion = |backup: ScheduledBackup| Some((backup, self.deletion(reader, schedule, backup).ok()?));
        let mut expired = expired(policy, &existing, self.cx.world().time());
        if schedule.is_automatic {
            // The newest snapshot outside the site must name a backup that it has.
            let newest_copied = automatic::find_offsite(reader, schedule)?.map_or(0, |backup| backup.complete_at);
            expired.retain(|backup| backup.complete_at < newest_copied);
        }
        match expired.into_iter().find_map(deletion) {
            Some((deleted, deletion)) => {
                if !backups::is_partial(schedule.subject, deleted.id, &deletion) {
                    schedule.backups.retain(|backup| *backup != deleted);
                }
                txn.merge(deletion);
            }
            None => schedule.needs_pruning = false,
        }
        Ok(())
    }

    pub(crate) fn deletion(
        &self,
        reader: &Reader<'_>,
        schedule: &Schedule,
        backup: ScheduledBackup,
    ) -> Result<Txn, AcceptError> {
        backups::deletion(self.cx, reader, self.volumes, (schedule.subject, backup.id))
    }
}

/// Records the outcome of the running backup. Returns whether it has ended.
pub(crate) fn settle(reader: &Reader<'_>, schedule: &mut Schedule) -> Result<bool, DecodeError> {
    let Some(running) = schedule.running else { return Ok(false) };
    let failure = |reason: String| format!("the scheduled backup has failed: {reason}");
    match backups::state(reader, schedule.subject, running.id)? {
        BackupState::Running => return Ok(false),
        BackupState::Good => {
            let complete_at = if schedule.is_automatic { reader.revision().as_u64() } else { 0 };
            schedule.backups.push(ScheduledBackup { complete_at, ..running });
            (schedule.failure, schedule.needs_pruning) = (None, true);
        }
        BackupState::Unusable(reason) => (schedule.failed, schedule.failure) = (Some(running), Some(failure(reason))),
        BackupState::Absent => {
            schedule.failure = backups::last_failure(reader, schedule.subject).map(failure).or(schedule.failure.take());
        }
    }
    schedule.running = None;
    Ok(true)
}

/// The backups that the policy no longer retains, the oldest first. `existing` says of each whether it is good.
///
/// An unusable backup never displaces a good one. It is retained as if it were good, since its data may return.
pub(crate) fn expired(policy: &Policy, existing: &[(ScheduledBackup, bool)], time: TimeBounds) -> Vec<ScheduledBackup> {
    let retained = |backups: Vec<ScheduledBackup>| {
        let mut started: Vec<Wall> = backups.iter().map(|backup| backup.started).collect();
        let as_dated = policy.retention.retained(&started);
        // A wrong date would count as a new day, month and year. No backup is later than its successor, or than the present.
        let mut limit = time.earliest();
        for date in started.iter_mut().rev() {
            limit = limit.earlier(*date);
            *date = limit;
        }
        let flags = as_dated.into_iter().zip(policy.retention.retained(&started)).map(|(one, other)| one || other);
        backups.into_iter().zip(flags).filter_map(|(backup, is_retained)| is_retained.then_some(backup))
    };
    let all: Vec<ScheduledBackup> = existing.iter().map(|(backup, _)| *backup).collect();
    let good = existing.iter().filter_map(|(backup, is_good)| is_good.then_some(*backup)).collect();
    let retained: Vec<ScheduledBackup> = retained(all.clone()).chain(retained(good)).collect();
    let newest_good = existing.iter().rposition(|(_, is_good)| *is_good).unwrap_or(0);
    all.into_iter().take(newest_good).filter(|backup| !retained.contains(backup)).collect()
}

//! The schedules that follow the operator's [`Protection`]: which resources have one, and when their backups end.
//!
//! No index finds the resources without a schedule, since it would cost every cell memory for every server. A [`Survey`] reads
//! them all instead, and pauses for longer the more there are.

use std::collections::BTreeSet;
use std::time::Duration;

use auth::ProjectId;
use servers::Server;
use store::{DecodeError, Reader, Revision, Txn};
use telemetry::problems::{Problem, ProblemKind};
use volumes::{Attachment, VolumeRecord};
use world::{Mono, TimeBounds, Wall};

use crate::backups::{self, Source, time_text};
use crate::index;
use crate::protection::{OffsiteCopy, Protection};
use crate::record::{Schedule, ScheduleId, ScheduledBackup, Subject};
use crate::step::{StepContext, effective_policy, has_project, settle};

/// A resource without a policy loses one backup in this time.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(86_400);
const SURVEY_PAUSE_PER_RECORD: Duration = Duration::from_millis(1);
/// The time that a backup and its copy may take, in addition to half a period or half a day.
const COPY_TIME_MAX: Duration = Duration::from_secs(2 * 3600);
/// An idle cell is copied once a day.
const RECORDS_AGE_MAX: Duration = Duration::from_secs(26 * 3600);
const REPORTED_MAX: usize = 100;

/// Whether a resource needs automatic backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    Policy(String),
    /// Its data is in its server's backups, or in an image.
    Indirect,
    Excluded,
}

impl Coverage {
    pub(crate) fn into_policy(self) -> Option<String> {
        if let Coverage::Policy(policy) = self { Some(policy) } else { None }
    }
}

pub(crate) fn find_coverage(reader: &Reader<'_>, source: &Source) -> Result<Coverage, DecodeError> {
    let Some((protection, _)) = Protection::read(reader)? else { return Ok(Coverage::Excluded) };
    let has_own_data = match source {
        Source::Server(server, _) => server.node.is_some(),
        Source::Volume(volume, _) => volume.node.is_some() && !is_part_of_server(reader, &protection, volume)?,
    };
    let policy = protection.find_policy(source.subject().uuid(), source.project());
    Ok(match policy {
        Some(_) if !has_project(reader, source.project())? => Coverage::Excluded,
        Some(policy) if has_own_data => Coverage::Policy(policy.to_owned()),
        Some(_) => Coverage::Indirect,
        None => Coverage::Excluded,
    })
}

/// Whether a volume follows the policy of its server. A shelved server takes no backups.
fn is_part_of_server(reader: &Reader<'_>, protection: &Protection, volume: &VolumeRecord) -> Result<bool, DecodeError> {
    if volume.is_server_disk() {
        return Ok(true);
    }
    let has_exception = protection.exceptions.contains_key(&volume.id.to_string());
    let Some((attachment, _)) = reader.get::<Attachment>(&volume.id)?.filter(|_| !has_exception) else {
        return Ok(false);
    };
    Ok(reader.get::<Server>(&attachment.server.into())?.is_some_and(|(server, _)| server.node.is_some()))
}

/// The number of backups that a schedule without a policy retains. Its server's backups may be failing, so a volume keeps one.
fn count_spared(reader: &Reader<'_>, subject: Subject) -> Result<usize, DecodeError> {
    let coverage = Source::read(reader, subject)?.map(|source| find_coverage(reader, &source)).transpose()?;
    Ok(usize::from(coverage == Some(Coverage::Indirect)))
}

/// The next step of a schedule whose subject is gone or has no policy: it loses its oldest backup each day.
pub(crate) fn expire(
    step: &StepContext<'_>,
    reader: &Reader<'_>,
    schedule: &mut Schedule,
    txn: &mut Txn,
) -> Result<(), DecodeError> {
    let time = step.cx.world().time();
    let tomorrow = Some(time.latest() + EXPIRY_INTERVAL);
    settle(reader, schedule)?;
    schedule.backups.splice(0..0, schedule.failed.take());
    schedule.failure = None;
    schedule.needs_pruning = false;
    if schedule.backups.len() <= count_spared(reader, schedule.subject)? {
        schedule.due = None;
    } else if !schedule.policy.is_empty() || schedule.due.is_none() {
        schedule.due = tomorrow;
    } else if schedule.due.is_some_and(|due| time.has_surely_passed(due)) {
        let oldest = schedule.backups[0];
        // A backup that is being restored stays for another day.
        let deletion = step.deletion(reader, schedule, oldest).ok();
        if !deletion.as_ref().is_some_and(|deletion| backups::is_partial(schedule.subject, oldest.id, deletion)) {
            schedule.backups.drain(..usize::from(deletion.is_some()));
            schedule.due = tomorrow;
        }
        txn.merge(deletion.unwrap_or_default());
    }
    schedule.policy.clear();
    Ok(())
}

/// Makes a backup due, if one of everything was requested while its subject existed. Returns whether the schedule has changed.
pub(crate) fn follow_round(reader: &Reader<'_>, schedule: &mut Schedule, now: Wall) -> Result<bool, DecodeError> {
    if !schedule.is_automatic || schedule.running.is_some() {
        return Ok(false);
    }
    let round = Protection::read(reader)?.map_or(0, |(protection, _)| protection.round);
    if schedule.round == round {
        return Ok(false);
    }
    let entry = match schedule.subject {
        Subject::Server(id) => reader.entry_of::<Server>(&id),
        Subject::Volume(id) => reader.entry_of::<VolumeRecord>(&id),
    };
    if entry.is_some_and(|entry| entry.created.as_u64() <= round) {
        schedule.due = Some(now);
    }
    schedule.round = round;
    Ok(true)
}

/// Whether a due backup must wait for others to end.
pub(crate) fn is_at_limit(reader: &Reader<'_>, schedule: &Schedule) -> bool {
    let limit = || Protection::read(reader).ok().flatten().map_or(u32::MAX, |(protection, _)| protection.concurrency);
    schedule.is_automatic && schedule.running.is_none() && index::count_automatic_backups(reader) >= limit() as usize
}

/// Whether that is all which a schedule waits for.
pub(crate) fn must_wait(reader: &Reader<'_>, id: ScheduleId) -> bool {
    let stored = id.is_automatic.then(|| reader.get::<Schedule>(&id).ok().flatten()).flatten();
    stored.is_some_and(|(schedule, _)| !schedule.needs_pruning && is_at_limit(reader, &schedule))
}

/// The newest backup of a schedule that the destination has.
pub(crate) fn find_offsite(reader: &Reader<'_>, schedule: &Schedule) -> Result<Option<ScheduledBackup>, DecodeError> {
    let Some((copy, _)) = OffsiteCopy::read(reader)? else { return Ok(None) };
    Ok(schedule.backups.iter().rev().find(|backup| copy.has(backup)).copied())
}

fn list_sources<'r>(reader: &'r Reader<'_>) -> impl Iterator<Item = Source> + 'r {
    let servers = reader.all::<Server>().flatten().map(|(server, revision)| Source::Server(Box::new(server), revision));
    let volumes = reader.all::<VolumeRecord>().flatten().filter(|(volume, _)| volume.as_volume().is_some());
    servers.chain(volumes.map(|(volume, revision)| Source::Volume(Box::new(volume), revision)))
}

fn list_schedules<'r>(reader: &'r Reader<'_>) -> impl Iterator<Item = Schedule> + 'r {
    reader.all::<Schedule>().flatten().map(|(schedule, _)| schedule).filter(|schedule| schedule.is_automatic)
}

/// Finds the automatic schedules that are missing, or differ from the policies.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) outdated: BTreeSet<ScheduleId>,
    seen: Option<Revision>,
    policies_seen: Option<Revision>,
    pause_end: Option<Mono>,
}

impl Survey {
    /// Surveys if the cell has changed, and the pause is over. Returns the time until a postponed survey.
    pub(crate) fn refresh(&mut self, reader: &Reader<'_>, now: Mono) -> Option<Duration> {
        let (protection, policies_revision) = Protection::read(reader).ok()??;
        if self.seen == Some(reader.revision()) {
            return None;
        }
        if let Some(end) = self.pause_end.filter(|end| *end > now && self.policies_seen == Some(policies_revision)) {
            return Some(end.since(now));
        }
        self.outdated.clear();
        let mut records = 0;
        for source in list_sources(reader) {
            records += 1;
            let id = source.subject().automatic_schedule();
            let Ok(coverage) = find_coverage(reader, &source) else { continue };
            let stored = reader.get::<Schedule>(&id).ok().flatten().map(|(schedule, _)| schedule);
            let is_current = match coverage.into_policy() {
                Some(policy) => stored.is_some_and(|it| it.policy == policy && it.round == protection.round),
                None => stored.is_none_or(|it| it.policy.is_empty()),
            };
            self.outdated.extend((!is_current).then_some(id));
        }
        for schedule in list_schedules(reader).filter(|it| !it.policy.is_empty() || it.due.is_none()) {
            let is_gone = matches!(Source::read(reader, schedule.subject), Ok(None));
            let is_unspared = schedule.policy.is_empty() && count_spared(reader, schedule.subject) == Ok(0);
            self.outdated.extend((is_gone || is_unspared).then(|| schedule.schedule_id()));
        }
        self.seen = Some(reader.revision());
        self.policies_seen = Some(policies_revision);
        self.pause_end = Some(now + SURVEY_PAUSE_PER_RECORD * records);
        None
    }
}

/// The automatic backups of a server, or of a volume that is not in its server's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    /// The resource.
    pub subject: Subject,
    /// Its name.
    pub name: String,
    /// Its project.
    pub project: ProjectId,
    /// Its policy; `None`: it is excluded.
    pub policy: Option<String>,
    /// The time of its newest backup outside the site.
    pub offsite: Option<Wall>,
    /// Whether a backup is due or running.
    pub is_backing_up: bool,
    /// Whether its newest backup is only in the site.
    pub awaits_copy: bool,
    /// Why its last backup has failed.
    pub failure: Option<String>,
    /// Whether all its disks are in pools.
    pub survives_host: bool,
}

impl BackupSummary {
    /// All resources that have data of their own.
    pub fn list(reader: &Reader<'_>, time: TimeBounds) -> Result<Vec<BackupSummary>, DecodeError> {
        let mut all = Vec::new();
        for source in list_sources(reader) {
            let is_hidden = matches!(&source, Source::Volume(volume, _) if volume.is_server_disk());
            if !is_hidden && find_coverage(reader, &source)? != Coverage::Indirect {
                all.push(BackupSummary::describe(reader, &source, time)?);
            }
        }
        Ok(all)
    }

    /// That of one resource; `None` if it does not exist.
    pub fn read(reader: &Reader<'_>, subject: Subject, time: TimeBounds) -> Result<Option<BackupSummary>, DecodeError> {
        Source::read(reader, subject)?.map(|source| BackupSummary::describe(reader, &source, time)).transpose()
    }

    fn describe(reader: &Reader<'_>, source: &Source, time: TimeBounds) -> Result<BackupSummary, DecodeError> {
        let subject = source.subject();
        let policy = find_coverage(reader, source)?.into_policy();
        let round = Protection::read(reader)?.map_or(0, |(protection, _)| protection.round);
        let stored = reader.get::<Schedule>(&subject.automatic_schedule())?.map(|(schedule, _)| schedule);
        let schedule = stored.unwrap_or_else(|| Schedule::new(subject.automatic_schedule(), source.project().clone()));
        let offsite = find_offsite(reader, &schedule)?;
        let is_due = schedule.round != round || schedule.due.is_some_and(|due| time.has_probably_passed(due));
        let survives_host = match source {
            Source::Server(server, _) => !server.has_local_root() && has_only_pool_volumes(reader, server)?,
            Source::Volume(volume, _) => volume.host().is_none(),
        };
        Ok(BackupSummary {
            subject,
            name: source.name().to_owned(),
            project: source.project().clone(),
            is_backing_up: policy.is_some() && (is_due || schedule.running.is_some()),
            policy,
            offsite: offsite.map(|backup| backup.started),
            awaits_copy: offsite != schedule.backups.last().copied(),
            failure: schedule.failure,
            survives_host,
        })
    }
}

fn has_only_pool_volumes(reader: &Reader<'_>, server: &Server) -> Result<bool, DecodeError> {
    for found in reader.by::<Attachment>(volumes::attachment::BY_SERVER, &server.id.to_string()) {
        if reader.get::<VolumeRecord>(&found?.0.volume)?.is_some_and(|(volume, _)| volume.host().is_some()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The records and resources whose copy outside the site is late.
pub fn find_late_copies(reader: &Reader<'_>, time: TimeBounds) -> Vec<Problem> {
    const FIX: &str = "See `mainstay backup status`, and `systemctl status mainstay-backup-sync` on the control hosts";
    let Ok(Some(_)) = Protection::read(reader) else { return Vec::new() };
    let report = |subject: String, name: &str, copied: Option<Wall>| {
        let age = copied.map_or_else(
            || "no copy outside the site".to_owned(),
            |at| format!("no copy outside the site since {}", time_text(at)),
        );
        Problem::new(ProblemKind::OffsiteCopyLate, subject, format!("{name} has {age}. {FIX}"))
    };
    let copied = OffsiteCopy::read(reader).ok().flatten().map(|(copy, _)| copy.taken);
    if copied.is_none_or(|taken| time.has_probably_passed(taken + RECORDS_AGE_MAX)) {
        return vec![report("cell".to_owned(), "the cell", copied)];
    }
    let find_late = |schedule: Schedule| {
        let period = effective_policy(reader, &schedule.policy).ok()?.timetable.period();
        let offsite = find_offsite(reader, &schedule).ok()?.map(|backup| backup.started);
        // A schedule without any backup reports its own failure.
        let since = offsite.or_else(|| Some(schedule.backups.first()?.started.before(period)))?;
        let name = format!("{} of project {}", schedule.subject, schedule.project);
        time.has_probably_passed(since + period + period.min(EXPIRY_INTERVAL) / 2 + COPY_TIME_MAX)
            .then(|| report(schedule.subject.to_string(), &name, offsite))
    };
    list_schedules(reader).filter_map(find_late).take(REPORTED_MAX).collect()
}

//! Finds the schedules that need a step, without decoding the others.
//!
//! Resources are joined with their schedules, and schedules with their resources. So a policy that was set, changed or removed
//! has a term of its own, until its schedule agrees.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use auth::ProjectId;
use bytes::Bytes;
use servers::Server;
use store::{Index, IndexJoin, Key, Reader, Record, Terms};
use volumes::VolumeRecord;
use world::Wall;

use crate::overview;
use crate::record::{Schedule, ScheduleId, Subject};

/// Servers and volumes with a policy that their schedule does not have.
const SERVER_POLICY: &str = "backup policy of a server";
const VOLUME_POLICY: &str = "backup policy of a volume";
/// Schedules whose server or volume has no policy.
const SERVER_SCHEDULE: &str = "backup schedule of a server";
const VOLUME_SCHEDULE: &str = "backup schedule of a volume";
/// The prefix of the subjects in those four indexes. Their other terms are the joined keys.
const CHANGED: &str = "changed ";
/// Schedules by due time.
const BY_DUE: &str = "backup schedule by due time";
/// Schedules by the time one period before that, which is past unless a clock was wrong.
const BY_PERIOD_START: &str = "backup schedule by start of period";
/// Schedules under [`ACTIVE`] and [`FAILING`].
const BY_STATE: &str = "backup schedule by state";
/// A backup is running, or the retention has to be applied.
pub(crate) const ACTIVE: &str = "active";
/// The last backup has failed or was missed.
pub(crate) const FAILING: &str = "failing";
const RUNNING_AUTOMATIC: &str = "running automatically";

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    let mut indexes = vec![
        Index::joined(
            SERVER_POLICY,
            Server::TABLE,
            IndexJoin {
                table: Schedule::TABLE,
                key: |server| Some(Schedule::key_of(&Policy::of_server(server)?.subject.own_schedule())),
                terms: |server, schedule| unadopted(Policy::of_server(server), schedule),
            },
        ),
        Index::joined(
            VOLUME_POLICY,
            VolumeRecord::TABLE,
            IndexJoin {
                table: Schedule::TABLE,
                key: |volume| Some(Schedule::key_of(&Policy::of_volume(volume)?.subject.own_schedule())),
                terms: |volume, schedule| unadopted(Policy::of_volume(volume), schedule),
            },
        ),
        Index::joined(
            SERVER_SCHEDULE,
            Schedule::TABLE,
            IndexJoin {
                table: Server::TABLE,
                key: |schedule| Some(Server::key_of(&servers::ServerId::from_uuid(server_of(schedule)?.uuid()))),
                terms: |schedule, server| orphaned(server_of(schedule), server.and_then(Policy::of_server)),
            },
        ),
        Index::joined(
            VOLUME_SCHEDULE,
            Schedule::TABLE,
            IndexJoin {
                table: VolumeRecord::TABLE,
                key: |schedule| Some(VolumeRecord::key_of(&volumes::VolumeId::from_uuid(volume_of(schedule)?.uuid()))),
                terms: |schedule, volume| orphaned(volume_of(schedule), volume.and_then(Policy::of_volume)),
            },
        ),
        Index::of::<Schedule>(BY_DUE, |it, terms| terms.extend(it.due.map(due_term))),
        Index::of::<Schedule>(BY_PERIOD_START, |it, terms| terms.extend(period_start(it).map(due_term))),
        Index::of(BY_STATE, state_terms),
    ];
    indexes.extend(overview::indexes());
    indexes
}

/// The policy of a resource or of a schedule.
#[derive(PartialEq, Eq)]
struct Policy {
    subject: Subject,
    project: ProjectId,
    text: String,
}

impl Policy {
    fn in_metadata(subject: Subject, project: &ProjectId, metadata: &BTreeMap<String, String>) -> Option<Policy> {
        Some(Policy { subject, project: project.clone(), text: volumes::backup_policy::text_in(metadata)?.to_owned() })
    }

    fn of_server(bytes: &Bytes) -> Option<Policy> {
        let server: Server = decode_with_policy(bytes)?;
        Policy::in_metadata(Subject::Server(server.id), &server.project, &server.metadata)
    }

    fn of_volume(bytes: &Bytes) -> Option<Policy> {
        let volume = decode_with_policy::<VolumeRecord>(bytes).filter(|record| record.as_volume().is_some())?;
        Policy::in_metadata(Subject::Volume(volume.id), &volume.project, &volume.metadata)
    }

    fn of_schedule(bytes: &Bytes) -> Option<Policy> {
        let Schedule { subject, project, policy, .. } = Schedule::decode(bytes).ok().filter(|it| !it.is_automatic)?;
        Some(Policy { subject, project, text: policy })
    }
}

/// Most resources have no policy, and are not decoded.
fn decode_with_policy<R: Record>(bytes: &Bytes) -> Option<R> {
    if contains_policy_key(bytes) { R::decode(bytes).ok() } else { None }
}

/// Every view searches every server that is loaded or written. `skip_until` compares many bytes at once.
fn contains_policy_key(mut bytes: &[u8]) -> bool {
    let key = volumes::backup_policy::KEY.as_bytes();
    while bytes.skip_until(key[0]).is_ok_and(|skipped| skipped > 0) {
        if bytes.starts_with(&key[1..]) {
            return true;
        }
    }
    false
}

fn server_of(schedule: &Bytes) -> Option<Subject> {
    Some(Policy::of_schedule(schedule)?.subject).filter(|subject| matches!(subject, Subject::Server(_)))
}

fn volume_of(schedule: &Bytes) -> Option<Subject> {
    Some(Policy::of_schedule(schedule)?.subject).filter(|subject| matches!(subject, Subject::Volume(_)))
}

fn changed_terms(subject: Option<Subject>) -> Vec<String> {
    subject.map(|subject| format!("{CHANGED}{subject}")).into_iter().collect()
}

fn unadopted(policy: Option<Policy>, schedule: Option<&Bytes>) -> Vec<String> {
    let differs = |policy: &Policy| schedule.and_then(Policy::of_schedule).as_ref() != Some(policy);
    changed_terms(policy.filter(differs).map(|policy| policy.subject))
}

fn orphaned(subject: Option<Subject>, policy: Option<Policy>) -> Vec<String> {
    changed_terms(subject.filter(|_| policy.is_none()))
}

fn period_start(schedule: &Schedule) -> Option<Wall> {
    Some(schedule.due?.before(schedule.policy.parse::<volumes::backup_policy::Policy>().ok()?.timetable.period()))
}

fn due_term(due: Wall) -> String {
    format!("{:016x}", due.as_micros())
}

fn state_terms(schedule: &Schedule, terms: &mut Terms) {
    terms.extend((schedule.running.is_some() || schedule.needs_pruning).then_some(ACTIVE));
    terms.extend(schedule.failure.is_some().then_some(FAILING));
    terms.extend((schedule.is_automatic && schedule.running.is_some()).then_some(RUNNING_AUTOMATIC));
}

fn schedule_at(key: &Key) -> Option<ScheduleId> {
    ScheduleId::parse(key.to_text().strip_prefix(Schedule::TABLE)?)
}

/// The schedules that are missing, outdated or no longer needed.
pub(crate) fn changed(reader: &Reader<'_>) -> BTreeSet<ScheduleId> {
    let indexes = [SERVER_POLICY, VOLUME_POLICY, SERVER_SCHEDULE, VOLUME_SCHEDULE].into_iter();
    let terms = indexes.flat_map(|index| reader.terms_under(index, CHANGED, (None, None)));
    terms.filter_map(|(term, _)| ScheduleId::parse(term.strip_prefix(CHANGED)?)).collect()
}

/// The schedules with a due time, the earliest first.
pub(crate) fn by_due<'r>(reader: &'r Reader<'_>) -> impl DoubleEndedIterator<Item = (Wall, ScheduleId)> + 'r {
    let entry =
        |(term, key): (&str, &Key)| Some((Wall::from_micros(u64::from_str_radix(term, 16).ok()?), schedule_at(key)?));
    reader.terms_under(BY_DUE, "", (None, None)).filter_map(entry)
}

/// The schedules that are [`ACTIVE`] or [`FAILING`].
pub(crate) fn in_state(reader: &Reader<'_>, state: &str) -> Vec<ScheduleId> {
    reader.keys_by(BY_STATE, state).filter_map(schedule_at).collect()
}

/// The number of automatic backups in progress.
pub(crate) fn count_automatic_backups(reader: &Reader<'_>) -> usize {
    reader.count_by(BY_STATE, RUNNING_AUTOMATIC)
}

/// The schedules whose backup is due more than their policy's own period after `now`.
pub(crate) fn beyond_period(reader: &Reader<'_>, now: Wall) -> Vec<ScheduleId> {
    let first = due_term(now);
    reader.terms_under(BY_PERIOD_START, "", (Some(&first), None)).filter_map(|(_, key)| schedule_at(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_key_is_found_at_any_position() {
        for text in ["mainstay:backup", "mmainstay:backup", "mainstay:mainstay:backup daily"] {
            assert!(contains_policy_key(text.as_bytes()), "{text}");
        }
        for text in ["", "m", "ainstay:backup", "name mainstay:backu"] {
            assert!(!contains_policy_key(text.as_bytes()), "{text}");
        }
    }
}

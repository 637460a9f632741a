//! Finds the schedules that need a step, without decoding the others.
//!
//! A resource with a policy and its schedule have the same term in two indexes while they agree. A term in only one of
//! them is a policy that was set, changed or removed.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use auth::ProjectId;
use bytes::Bytes;
use servers::Server;
use store::{Index, Key, Reader, Record, Terms};
use volumes::VolumeRecord;
use world::Wall;

use crate::record::{Schedule, Subject};

/// The policies in the metadata of servers and volumes.
const WANTED: &str = "backup policy";
/// The policies of schedules.
const ADOPTED: &str = "backup schedule by policy";
/// Schedules by due time.
const BY_DUE: &str = "backup schedule by due time";
/// Schedules under [`ACTIVE`] and [`FAILING`].
const BY_STATE: &str = "backup schedule by state";
/// A backup is running, or the retention has to be applied.
pub(crate) const ACTIVE: &str = "active";
/// The last backup has failed or was missed.
pub(crate) const FAILING: &str = "failing";

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::of::<Server>(WANTED, |server, terms| {
            terms.extend(wanted(Subject::Server(server.id), &server.project, &server.metadata));
        }),
        Index::new(WANTED, VolumeRecord::TABLE, volume_terms),
        Index::of::<Schedule>(ADOPTED, |it, terms| terms.add(policy_term(it.subject, &it.project, &it.policy))),
        Index::of::<Schedule>(BY_DUE, |it, terms| terms.extend(it.due.map(due_term))),
        Index::of(BY_STATE, state_terms),
    ]
}

fn policy_term(subject: Subject, project: &ProjectId, policy: &str) -> String {
    format!("{subject} {project} {policy}")
}

fn wanted(subject: Subject, project: &ProjectId, metadata: &BTreeMap<String, String>) -> Option<String> {
    backup_policy::text_in(metadata).map(|policy| policy_term(subject, project, policy))
}

fn volume_terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    // Most volumes have no policy, and are not decoded.
    let key = backup_policy::KEY.as_bytes();
    if !bytes.windows(key.len()).any(|window| window == key) {
        return Vec::new();
    }
    let volume = VolumeRecord::decode(bytes).ok().filter(|record| record.as_volume().is_some());
    volume.and_then(|it| wanted(Subject::Volume(it.id), &it.project, &it.metadata)).into_iter().collect()
}

fn due_term(due: Wall) -> String {
    format!("{:016x}", due.as_micros())
}

fn state_terms(schedule: &Schedule, terms: &mut Terms) {
    terms.extend((schedule.running.is_some() || schedule.needs_pruning).then_some(ACTIVE));
    terms.extend(schedule.failure.is_some().then_some(FAILING));
}

fn subject_at(key: &Key) -> Option<Subject> {
    Subject::parse(key.to_text().strip_prefix(Schedule::TABLE)?)
}

/// The subjects whose schedule is missing, outdated or no longer needed.
pub(crate) fn changed(reader: &Reader<'_>) -> BTreeSet<Subject> {
    let terms = |index| reader.terms_under(index, "", (None, None)).map(|(term, _)| term).peekable();
    let (mut wanted, mut adopted, mut changed) = (terms(WANTED), terms(ADOPTED), BTreeSet::new());
    loop {
        let order = match (wanted.peek(), adopted.peek()) {
            (None, None) => return changed,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(one), Some(other)) => one.cmp(other),
        };
        let unmatched = match order {
            Ordering::Less => wanted.next(),
            Ordering::Greater => adopted.next(),
            Ordering::Equal => {
                wanted.next();
                adopted.next();
                None
            }
        };
        changed.extend(unmatched.and_then(|term| Subject::parse(term.split_once(' ')?.0)));
    }
}

/// The subjects with a due time, the earliest first.
pub(crate) fn by_due<'r>(reader: &'r Reader<'_>) -> impl DoubleEndedIterator<Item = (Wall, Subject)> + 'r {
    let entry =
        |(term, key): (&str, &Key)| Some((Wall::from_micros(u64::from_str_radix(term, 16).ok()?), subject_at(key)?));
    reader.terms_under(BY_DUE, "", (None, None)).filter_map(entry)
}

/// The subjects whose schedule is [`ACTIVE`] or [`FAILING`].
pub(crate) fn in_state(reader: &Reader<'_>, state: &str) -> Vec<Subject> {
    reader.keys_by(BY_STATE, state).filter_map(subject_at).collect()
}

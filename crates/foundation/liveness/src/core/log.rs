//! The log of an instance's changes, and the news that a reader has missed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use names::{Change, Version};
use pki::Role;

use super::ProcessKey;
use super::record::Record;

/// The number of changes that are remembered; a reader that missed more gets everything.
const CHANGES_MAX: usize = 65_536;

/// Which processes a reader watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchFilter {
    /// All.
    All,
    /// Those with one of these roles.
    Roles(BTreeSet<Role>),
}

impl WatchFilter {
    /// Whether it covers a process with the role `own` that plays `plays`.
    pub fn has(&self, own: Role, plays: &BTreeSet<Role>) -> bool {
        match self {
            WatchFilter::All => true,
            WatchFilter::Roles(roles) => roles.contains(&own) || !roles.is_disjoint(plays),
        }
    }
}

/// The changes that a reader has missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News {
    /// This is the complete state, and replaces the reader's; otherwise it continues from `after`.
    pub whole: bool,
    /// The number from which it continues.
    pub after: u64,
    /// The version after it.
    pub version: Version,
    /// The changes, one per process.
    pub changes: Vec<Change>,
}

/// The most recently changed processes, by change number. Their state is in the records.
pub(super) struct Log {
    version: Version,
    all: Changes,
    /// The same by role, so that followers of a few processes do not read the changes of all others.
    by_role: BTreeMap<Role, Changes>,
}

#[derive(Default)]
struct Changes {
    /// The newest change that is not remembered.
    dropped: u64,
    newest: VecDeque<(u64, ProcessKey)>,
}

impl Changes {
    fn note(&mut self, number: u64, process: &ProcessKey) {
        self.newest.push_back((number, Arc::clone(process)));
        if self.newest.len() > CHANGES_MAX
            && let Some((number, _)) = self.newest.pop_front()
        {
            self.dropped = number;
        }
    }

    fn after(&self, number: u64) -> impl Iterator<Item = &ProcessKey> {
        let from = self.newest.partition_point(|(of, _)| *of <= number);
        self.newest.range(from..).map(|(_, process)| process)
    }
}

/// The records of the processes with a certificate for `role`.
pub(super) fn with_role(records: &BTreeMap<ProcessKey, Record>, role: Role) -> impl Iterator<Item = &Record> {
    let first: ProcessKey = Arc::new((role, String::new()));
    records.range(first..).take_while(move |(process, _)| process.0 == role).map(|(_, record)| record)
}

impl Log {
    pub(super) fn new(instance: u64) -> Log {
        Log { version: Version { instance, number: 0 }, all: Changes::default(), by_role: BTreeMap::new() }
    }

    pub(super) fn version(&self) -> Version {
        self.version
    }

    pub(super) fn note(&mut self, process: &ProcessKey, plays: &BTreeSet<Role>) {
        self.version.number += 1;
        let number = self.version.number;
        self.all.note(number, process);
        for role in plays.iter().copied().chain([process.0]).collect::<BTreeSet<_>>() {
            self.by_role.entry(role).or_default().note(number, process);
        }
    }

    /// Whether `changes` reaches back to `seen`.
    fn follows(&self, changes: Option<&Changes>, seen: Version) -> bool {
        seen.instance == self.version.instance
            && seen.number <= self.version.number
            && changes.is_none_or(|changes| seen.number >= changes.dropped)
    }

    /// All processes that changed after `seen`; `None` if the log does not reach back that far.
    pub(super) fn missed(&self, seen: Version) -> Option<BTreeSet<&ProcessKey>> {
        self.follows(Some(&self.all), seen).then(|| self.all.after(seen.number).collect())
    }

    fn missed_of(&self, seen: Version, wanted: &WatchFilter) -> Option<BTreeSet<&ProcessKey>> {
        match wanted {
            WatchFilter::All => self.missed(seen),
            WatchFilter::Roles(roles) => {
                let mut missed = BTreeSet::new();
                for changes in roles.iter().map(|role| self.by_role.get(role)) {
                    if !self.follows(changes, seen) {
                        return None;
                    }
                    missed.extend(changes.into_iter().flat_map(|changes| changes.after(seen.number)));
                }
                self.follows(None, seen).then_some(missed)
            }
        }
    }

    pub(super) fn news(&self, records: &BTreeMap<ProcessKey, Record>, seen: Version, wanted: &WatchFilter) -> News {
        let version = self.version;
        let Some(missed) = self.missed_of(seen, wanted) else {
            let has = |record: &&Record| wanted.has(record.listing.identity.role, &record.listing.roles);
            let put = |record: &Record| Change::Put(Arc::clone(&record.listing));
            let changes = match wanted {
                WatchFilter::All => records.values().map(put).collect(),
                WatchFilter::Roles(roles) => {
                    // Only a control process has roles besides its own, so the agents need not be visited.
                    let candidates: BTreeSet<Role> = roles.iter().copied().chain([Role::Control]).collect();
                    candidates.into_iter().flat_map(|role| with_role(records, role)).filter(has).map(put).collect()
                }
            };
            return News { whole: true, after: 0, version, changes };
        };
        let change = |process: &ProcessKey| match records.get(process) {
            Some(record) => Change::Put(Arc::clone(&record.listing)),
            None => Change::Forget(process.0, process.1.clone()),
        };
        News { whole: false, after: seen.number, version, changes: missed.into_iter().map(change).collect() }
    }
}

//! Checks a project's quota against the responses that its clients received.
//!
//! The count of instances is shared by all requests, and a deletion lowers it at a moment that no client learns: a
//! search over all calls would not end. Two bounds need no search. At no moment may more servers certainly exist than
//! the limit allows; and no request may be refused while certainly fewer exist.
//!
//! One operator changes the limit, sequentially. A change may be in force from its request, and is from its response;
//! an unanswered one may be in force until a later one is known to be. An accepted request is checked against the
//! largest limit that may have been in force meanwhile, a refused one against the smallest.

use std::collections::{BTreeMap, BTreeSet};

/// How a request for a server ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateOutcome {
    /// It was accepted.
    Accepted,
    /// Refused, because the limit is reached.
    OverQuota,
    /// The outcome is unknown.
    Unknown,
}

#[derive(Debug)]
struct ServerLifetime {
    begun: u64,
    ended: u64,
    created: CreateOutcome,
    /// When its deletion was first requested.
    delete_requested: Option<u64>,
    /// When a client first learned that it is gone.
    gone: Option<u64>,
}

/// A requested limit.
#[derive(Debug)]
struct Limit {
    limit: u64,
    begun: u64,
    /// When it was known to be in force.
    ended: Option<u64>,
    /// It is known never to take effect.
    refused: bool,
}

/// The servers that a project has requested, and its limits.
#[derive(Debug)]
pub struct QuotaHistory {
    lifetimes: BTreeMap<String, ServerLifetime>,
    /// In the order of their requests.
    limits: Vec<Limit>,
}

impl QuotaHistory {
    /// No servers yet, and `limit` of them allowed.
    pub fn new(limit: u64) -> QuotaHistory {
        let first = Limit { limit, begun: 0, ended: Some(0), refused: false };
        QuotaHistory { lifetimes: BTreeMap::new(), limits: vec![first] }
    }

    /// Records the request for another limit, and returns its number. The previous one has been answered, or never will
    /// be.
    pub fn limiting(&mut self, limit: u64, when: u64) -> usize {
        self.limits.push(Limit { limit, begun: when, ended: None, refused: false });
        self.limits.len() - 1
    }

    /// Records that this limit is in force.
    pub fn limited(&mut self, number: usize, when: u64) {
        self.limits[number].ended = Some(when);
    }

    /// Records that this limit never takes effect.
    pub fn not_limited(&mut self, number: usize) {
        self.limits[number].refused = true;
    }

    /// All limits that may have been in force at some moment between these two.
    pub fn limits_between(&self, from: u64, to: u64) -> BTreeSet<u64> {
        let may_hold = |number: usize, limit: &Limit| {
            let replaced = self.limits[number + 1..].iter().find_map(|later| later.ended);
            !limit.refused && limit.begun <= to && replaced.is_none_or(|replaced| replaced >= from)
        };
        let limits = self.limits.iter().enumerate();
        limits.filter(|(number, limit)| may_hold(*number, limit)).map(|(_, limit)| limit.limit).collect()
    }

    /// A request for `server` was made at `begun` and ended at `ended`.
    pub fn created(&mut self, server: &str, begun: u64, ended: u64, created: CreateOutcome) {
        self.lifetimes
            .insert(server.to_owned(), ServerLifetime { begun, ended, created, delete_requested: None, gone: None });
    }

    /// Records that the deletion of `server` was requested.
    pub fn deleting(&mut self, server: &str, when: u64) {
        if let Some(lifetime) = self.lifetimes.get_mut(server) {
            lifetime.delete_requested = lifetime.delete_requested.or(Some(when));
        }
    }

    /// Records that a client learned that `server` is gone.
    pub fn gone(&mut self, server: &str, when: u64) {
        if let Some(lifetime) = self.lifetimes.get_mut(server) {
            lifetime.gone = lifetime.gone.or(Some(when));
        }
    }

    /// The violations.
    pub fn complaints(&self) -> Vec<String> {
        let mut complaints = Vec::new();
        for (name, lifetime) in &self.lifetimes {
            let limits = self.limits_between(lifetime.begun, lifetime.ended);
            let (least, most) = (limits.first().copied().unwrap_or(0), limits.last().copied().unwrap_or(0));
            match lifetime.created {
                CreateOutcome::Accepted => {
                    // The last of them was created while this request was in progress.
                    let certain = self.count(|other| {
                        other.created == CreateOutcome::Accepted
                            && other.ended <= lifetime.ended
                            && other.delete_requested.is_none_or(|deleting| deleting > lifetime.ended)
                    });
                    if certain > most {
                        complaints.push(format!("{name} was accepted as one of {certain}, and {most} are allowed"));
                    }
                }
                CreateOutcome::OverQuota => {
                    let possible = self.count(|other| {
                        other.created != CreateOutcome::OverQuota
                            && other.begun <= lifetime.ended
                            && other.gone.is_none_or(|gone| gone > lifetime.begun)
                    });
                    if possible < least {
                        complaints
                            .push(format!("{name} was over a quota of {least}, of which at most {possible} were used"));
                    }
                }
                CreateOutcome::Unknown => {}
            }
        }
        complaints
    }

    fn count(&self, which: impl Fn(&ServerLifetime) -> bool) -> u64 {
        self.lifetimes.values().filter(|lifetime| which(lifetime)).count() as u64
    }
}

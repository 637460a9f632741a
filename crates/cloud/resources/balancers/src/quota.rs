//! Per-project quotas of balancers and their objects.
//!
//! Usage is a counter that changes in the commit that adds or removes the objects. The limit's record is a precondition
//! of every increase, so a lowered limit applies from its own commit on.

use std::collections::BTreeMap;

use networks::ProjectId;
use proto::balancer::state::v1 as pb;
use store::{About, AuditRank, AuditSummary, DecodeError, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};

use crate::error::BalancerError;
use crate::id::ObjectKind;
use crate::keys;

/// The default number of balancers per project. Each is a process on a node.
const BALANCERS_DEFAULT: u64 = 20;

/// The limits that were set for a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The project.
    pub project: ProjectId,
    /// Overrides of the defaults. `None` means unlimited.
    pub limits: BTreeMap<ObjectKind, Option<u64>>,
}

impl Quota {
    /// The effective limit of a kind. `None` means unlimited.
    pub fn limit(&self, kind: ObjectKind) -> Option<u64> {
        self.limits.get(&kind).copied().unwrap_or(default_limit(kind))
    }
}

/// Removed with its last override, and with its project.
impl Record for Quota {
    const TABLE: &'static str = "lb/quota/";
    const ABOUT: About<Quota> = About::<Self>::new("load balancer quota", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(170), |stored| AuditSummary::of_project(stored.project));
    type Stored = pb::Quota;
    type Id = ProjectId;

    fn id(&self) -> String {
        self.project.to_string()
    }

    fn to_stored(&self) -> pb::Quota {
        let limits = self.limits.iter().map(|(kind, limit)| {
            (kind.name().to_owned(), limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX)))
        });
        pb::Quota { project: self.project.to_string(), limits: limits.collect() }
    }

    fn from_stored(stored: pb::Quota) -> Result<Quota, String> {
        let mut limits = BTreeMap::new();
        for (name, limit) in stored.limits {
            let kind = ObjectKind::named(&name).ok_or_else(|| format!("no resource {name}"))?;
            limits.insert(kind, u64::try_from(limit).ok());
        }
        let project = stored.project.parse().map_err(|_| format!("its project is {:?}", stored.project))?;
        Ok(Quota { project, limits })
    }
}

/// The limit of a project without an override. The limits of one balancer bound its objects.
pub fn default_limit(kind: ObjectKind) -> Option<u64> {
    (kind == ObjectKind::Balancer).then_some(BALANCERS_DEFAULT)
}

/// The quota of `project`.
pub fn of(reader: &Reader<'_>, project: &ProjectId) -> Result<Quota, DecodeError> {
    let stored = reader.get::<Quota>(project)?;
    Ok(stored.map_or_else(|| Quota { project: project.clone(), limits: BTreeMap::new() }, |(quota, _)| quota))
}

/// The number of the project's objects of one kind.
pub fn used(reader: &Reader<'_>, project: &ProjectId, kind: ObjectKind) -> u64 {
    reader.counter(&keys::usage(project, kind))
}

/// Changes overrides: `Some(None)` means unlimited, and `None` restores the default. Returns the new quota.
pub fn set(
    reader: &Reader<'_>,
    txn: &mut Txn,
    project: &ProjectId,
    changes: &BTreeMap<ObjectKind, Option<Option<u64>>>,
) -> Result<Quota, DecodeError> {
    let mut quota = of(reader, project)?;
    for (kind, limit) in changes {
        match limit {
            Some(limit) => quota.limits.insert(*kind, *limit),
            None => quota.limits.remove(kind),
        };
    }
    if quota.limits.is_empty() {
        reset(reader, txn, project);
    } else {
        require_unchanged(reader, txn, project);
        txn.put(quota.key(), quota.encode());
    }
    Ok(quota)
}

/// Removes all overrides.
pub fn reset(reader: &Reader<'_>, txn: &mut Txn, project: &ProjectId) {
    if let Some(entry) = reader.entry_of::<Quota>(project) {
        txn.remove(Quota::key_of(project), entry.modified);
    }
}

fn require_unchanged(reader: &Reader<'_>, txn: &mut Txn, project: &ProjectId) {
    txn.as_read(Quota::key_of(project), reader.entry_of::<Quota>(project).map(|entry| entry.modified));
}

/// Changes the usage of `project` by the difference of two counts. An increase must stay within the limit.
pub(crate) fn charge(
    reader: &Reader<'_>,
    txn: &mut Txn,
    project: &ProjectId,
    kind: ObjectKind,
    (before, after): (usize, usize),
) -> Result<(), BalancerError> {
    let Some(added) = after.checked_sub(before) else {
        release(txn, project, kind, before - after);
        return Ok(());
    };
    if added > 0 {
        let limit = of(reader, project)?.limit(kind);
        if limit.is_some_and(|limit| used(reader, project, kind) + added as u64 > limit) {
            return Err(BalancerError::OverQuota(kind));
        }
        require_unchanged(reader, txn, project);
        txn.add(keys::usage(project, kind), amount(added), limit);
    }
    Ok(())
}

/// Adds `count` to the usage of `project`, whatever its limit.
pub(crate) fn count(txn: &mut Txn, project: &ProjectId, kind: ObjectKind, count: usize) {
    if count > 0 {
        txn.add(keys::usage(project, kind), amount(count), None);
    }
}

/// Subtracts `count` from the usage of `project`.
pub(crate) fn release(txn: &mut Txn, project: &ProjectId, kind: ObjectKind, count: usize) {
    if count > 0 {
        txn.add(keys::usage(project, kind), -amount(count), None);
    }
}

fn amount(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

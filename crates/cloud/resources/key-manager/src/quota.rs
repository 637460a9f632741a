//! The quotas of projects. Without one, the record limit `limits.secrets` applies.

use std::collections::BTreeMap;

use auth::ProjectId;
use proto::secret::state::v1 as pb;
use store::{About, AuditRank, AuditSummary, Key, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};

use crate::error::{Error, parse_stored};

/// The prefix of the usage counters, `PROJECT/RESOURCE`.
pub const USAGE: &str = "km/use/";

/// A counted resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Secrets.
    Secrets,
    /// Containers.
    Containers,
    /// The consumers of a project's secrets and containers.
    Consumers,
    /// Orders.
    Orders,
}

impl Resource {
    /// Its name in the API and in the store.
    pub const fn name(self) -> &'static str {
        match self {
            Resource::Secrets => "secrets",
            Resource::Containers => "containers",
            Resource::Consumers => "consumers",
            Resource::Orders => "orders",
        }
    }

    pub(crate) fn usage_key(self, project: &ProjectId) -> Key {
        Key::from(format!("{USAGE}{project}/{}", self.name()))
    }
}

/// The limits that were set for a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The project.
    pub project: ProjectId,
    /// The limits by resource; negative: no quota.
    pub limits: BTreeMap<String, i64>,
}

impl Quota {
    fn find_limit(&self, resource: Resource) -> Option<u64> {
        u64::try_from(*self.limits.get(resource.name())?).ok()
    }
}

/// Removed on request, and with its project.
impl Record for Quota {
    const TABLE: &'static str = "km/quota/";
    const ABOUT: About<Quota> = About::<Self>::new("key manager quota", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(170), |stored| AuditSummary::of_project(stored.project));
    type Stored = pb::Quota;
    type Id = ProjectId;

    fn id(&self) -> String {
        self.project.to_string()
    }

    fn to_stored(&self) -> pb::Quota {
        pb::Quota { project: self.id(), limits: self.limits.clone() }
    }

    fn from_stored(stored: pb::Quota) -> Result<Quota, String> {
        Ok(Quota { project: parse_stored(&stored.project)?, limits: stored.limits })
    }
}

/// Whether `key` is a usage counter.
pub fn is_usage_key(key: &Key) -> bool {
    key.as_bytes().starts_with(USAGE.as_bytes())
}

/// Whether a quota replaces the record limit.
pub(crate) fn is_set(reader: &Reader<'_>, project: &str, resource: Resource) -> bool {
    matches!(reader.get_by_text::<Quota>(project), Ok(Some((quota, _))) if quota.find_limit(resource).is_some())
}

/// Replaces the quota of a project.
pub fn replace(reader: &Reader<'_>, txn: &mut Txn, quota: &Quota) {
    require_unchanged(reader, txn, &quota.project);
    txn.put(quota.key(), quota.encode());
}

fn require_unchanged(reader: &Reader<'_>, txn: &mut Txn, project: &ProjectId) {
    txn.as_read(Quota::key_of(project), reader.entry_of::<Quota>(project).map(|entry| entry.modified));
}

pub(crate) fn charge(
    reader: &Reader<'_>,
    txn: &mut Txn,
    project: &ProjectId,
    resource: Resource,
    count: usize,
) -> Result<(), Error> {
    if count == 0 {
        return Ok(());
    }
    let key = resource.usage_key(project);
    let limit = reader.get::<Quota>(project)?.and_then(|(quota, _)| quota.find_limit(resource));
    if let Some(limit) = limit.filter(|limit| reader.counter(&key) + count as u64 > *limit) {
        return Err(Error::OverQuota { resource: resource.name(), limit });
    }
    // The store checks the limit again, for concurrent requests and a quota that is being lowered.
    require_unchanged(reader, txn, project);
    txn.add(key, count as i64, limit);
    Ok(())
}

pub(crate) fn refund(txn: &mut Txn, project: &ProjectId, resource: Resource, count: usize) {
    if count > 0 {
        txn.add(resource.usage_key(project), -(count as i64), None);
    }
}

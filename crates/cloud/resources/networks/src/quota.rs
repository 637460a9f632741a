//! Per-project quotas for networks, ports and other resources.
//!
//! Usage is a counter that each creation increments within the limit, in the same commit, and each deletion decrements.
//! The limit's record is a precondition of every increment, so a lowered limit applies from its own commit on.

mod defaults;

use std::collections::BTreeMap;

use proto::network::state::v1 as pb;
use store::{About, AuditRank, AuditSummary, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};

pub use self::defaults::DefaultQuota;
use crate::error::NetError;
use crate::keys::SCOPES;
pub use crate::kind::Resource;
use crate::name::ProjectId;
use crate::standard::parsed;

/// The limits explicitly set for a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The project.
    pub project: ProjectId,
    /// Overrides of the defaults. `None` means unlimited.
    pub limits: BTreeMap<Resource, Option<u64>>,
}

impl Quota {
    /// A quota without overrides.
    pub fn default_of(project: ProjectId) -> Quota {
        Quota { project, limits: BTreeMap::new() }
    }

    /// The limit of a resource.
    pub fn limit(&self, resource: Resource) -> Option<u64> {
        self.limits.get(&resource).copied().unwrap_or(resource.default_limit())
    }
}

impl Record for Quota {
    const TABLE: &'static str = "net-quota/";
    const ABOUT: About<Quota> = About::<Self>::new("network quota", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(160), |stored| AuditSummary::of_project(stored.project));
    type Stored = pb::Quota;
    type Id = ProjectId;

    fn id(&self) -> String {
        self.project.to_string()
    }

    fn to_stored(&self) -> pb::Quota {
        let limits = |later: bool| {
            let known = self.limits.iter().filter(|(resource, _)| resource.is_later() == later);
            known.map(|(resource, most)| pb::Limit { resource: resource.name().to_owned(), most: *most }).collect()
        };
        pb::Quota { project: self.project.to_string(), limits: limits(false), later_limits: limits(true) }
    }

    fn from_stored(stored: pb::Quota) -> Result<Quota, String> {
        let limit = |limit: pb::Limit| {
            let resource = Resource::named(&limit.resource);
            resource.map(|resource| (resource, limit.most)).ok_or_else(|| format!("no resource {}", limit.resource))
        };
        let mut limits = stored.limits.into_iter().map(limit).collect::<Result<BTreeMap<_, _>, _>>()?;
        // Resource names from a newer release are ignored.
        limits.extend(stored.later_limits.into_iter().filter_map(|later| limit(later).ok()));
        Ok(Quota { project: parsed(&stored.project)?, limits })
    }
}

/// The limits of `project`, merged with the changed default limits.
pub fn of(reader: &Reader<'_>, project: &ProjectId) -> Result<Quota, NetError> {
    let own = reader.get::<Quota>(project)?.map_or_else(|| Quota::default_of(project.clone()), |(quota, _)| quota);
    Ok(DefaultQuota::read(reader)?.0.apply_to(own))
}

/// Whether an administrator has set the quota of `resource` for `project`, or its default.
pub(crate) fn is_set(reader: &Reader<'_>, project: &str, resource: Resource) -> bool {
    project.parse().is_ok_and(|project| of(reader, &project).is_ok_and(|quota| quota.limits.contains_key(&resource)))
}

/// How many of `resource` the project has.
pub fn used(reader: &Reader<'_>, project: &ProjectId, resource: Resource) -> u64 {
    if resource == Resource::AddressScope {
        return reader.keys_by(SCOPES, project.as_str()).count() as u64;
    }
    reader.counter(&resource.use_key(project))
}

/// Adds `count` to the usage of `project` in `txn`, within its limit.
pub(crate) fn claim(
    reader: &Reader<'_>,
    txn: &mut Txn,
    project: &ProjectId,
    resource: Resource,
    count: u64,
) -> Result<(), NetError> {
    let key = Quota::key_of(project);
    let own = match reader.shared::<Quota>(project)? {
        Some((quota, revision)) => {
            txn.unchanged(key, revision);
            quota.limits.get(&resource).copied()
        }
        None => {
            txn.absent(key);
            None
        }
    };
    let limit = match own {
        Some(limit) => limit,
        None => {
            let (defaults, revision) = DefaultQuota::read(reader)?;
            DefaultQuota::require_unchanged(revision, txn);
            defaults.limit(resource)
        }
    };
    let delta = i64::try_from(count).map_err(|_| NetError::OverQuota(resource))?;
    txn.add(resource.use_key(project), delta, limit);
    Ok(())
}

/// Subtracts `count` from the usage of `project` in `txn`.
pub(crate) fn release(txn: &mut Txn, project: &ProjectId, resource: Resource, count: u64) {
    if let Ok(count) = i64::try_from(count)
        && count > 0
    {
        txn.add(resource.use_key(project), -count, None);
    }
}

/// Sets the limits in `changes`, where `None` means unlimited. Others are unchanged. Returns the effective limits.
pub fn set(
    reader: &Reader<'_>,
    project: &ProjectId,
    changes: &BTreeMap<Resource, Option<u64>>,
) -> Result<(Txn, Quota), NetError> {
    let found = reader.get::<Quota>(project)?;
    let mut quota = found.as_ref().map_or_else(|| Quota::default_of(project.clone()), |(quota, _)| quota.clone());
    quota.limits.extend(changes.iter().map(|(resource, most)| (*resource, *most)));
    let mut txn = Txn::new();
    txn.upsert(quota.key(), found.map(|(_, revision)| revision), quota.encode());
    Ok((txn, DefaultQuota::read(reader)?.0.apply_to(quota)))
}

/// Resets to the defaults. Returns no transaction if there are no overrides.
pub fn reset(reader: &Reader<'_>, project: &ProjectId) -> Result<Option<Txn>, NetError> {
    Ok(reader.get::<Quota>(project)?.map(|(quota, revision)| {
        let mut txn = Txn::new();
        txn.remove(quota.key(), revision);
        txn
    }))
}

//! Project quotas, as set by an administrator.

use std::collections::BTreeMap;

use placement::quota::{self, EffectiveLimits};
use store::{CommitError, DecideError, Op, Reader, Txn};
use telemetry::Cx;

use super::Servers;
use super::error::AcceptError;

/// The amount of `resource` that `project` uses.
pub fn used(reader: &Reader<'_>, project: &str, resource: &str) -> u64 {
    reader.counter(&quota::used_key(project, resource))
}

/// Rejects more metadata items on one resource than the quota allows.
pub fn check_metadata(quota: &EffectiveLimits, items: usize) -> Result<(), AcceptError> {
    let (resource, wanted) = ("metadata_items", items as u64);
    match quota.limit(resource).filter(|limit| wanted > *limit) {
        Some(limit) => Err(AcceptError::OverQuota { resources: resource.to_owned(), wanted, used: 0, limit }),
        None => Ok(()),
    }
}

/// Rejects a server's new metadata if its backup or restart policy is invalid.
pub(crate) fn check_policies(
    reader: &Reader<'_>,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), AcceptError> {
    crate::restart_policy::check_change(before, after).map_err(|error| AcceptError::Invalid(error.to_string()))?;
    volumes::backup_policy::check_change(reader, before, after, &crate::restart_policy::KEYS)
        .map_err(|error| AcceptError::Invalid(error.to_string()))
}

impl Servers {
    /// Sets a project's limits; negative means unlimited. Without `force`, a limit below the current usage is rejected.
    pub async fn set_limits(
        &self,
        cx: &Cx,
        project: &str,
        limits: &BTreeMap<String, i64>,
        force: bool,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            for (resource, limit) in limits {
                let used = used(reader, project, resource);
                if !force && u64::try_from(*limit).is_ok_and(|limit| limit < used) {
                    return Err(AcceptError::Invalid(format!(
                        "Quota limit {limit} for {resource} must be greater than or equal to already used and reserved {used}."
                    )));
                }
            }
            let changes = limits.iter().map(|(resource, limit)| (resource.clone(), Some(*limit))).collect();
            quota::change_project_limits(reader, project, &changes, txn)?;
            Ok(())
        })
        .await
    }

    /// Sets the default limits for projects without their own; negative means unlimited.
    pub async fn set_default_limits(&self, cx: &Cx, limits: &BTreeMap<String, i64>) -> Result<(), AcceptError> {
        let changes = limits.iter().map(|(resource, limit)| (resource.clone(), Some(*limit))).collect();
        self.decide(cx, |reader, txn| {
            quota::change_defaults(reader, &changes, txn)?;
            Ok(())
        })
        .await
    }

    /// Resets a project's compute quotas to the defaults.
    pub async fn reset_limits(&self, cx: &Cx, project: &str) -> Result<(), AcceptError> {
        let changes = quota::DEFAULTS.iter().map(|(resource, _)| ((*resource).to_owned(), None)).collect();
        self.decide(cx, |reader, txn| {
            quota::change_project_limits(reader, project, &changes, txn)?;
            Ok(())
        })
        .await
    }
}

/// Rejects a transaction that exceeds a quota. A step whose commit is refused for that would only be run again.
pub(crate) fn require_within_quota(reader: &Reader<'_>, txn: &Txn) -> Result<(), AcceptError> {
    for op in &txn.ops {
        if let Op::Add { key, delta, limit: Some(limit) } = op
            && reader.counter(key).saturating_add_signed(*delta) > *limit
        {
            let current = reader.counter(key);
            let key = key.clone();
            return Err(
                DecideError::Refused(CommitError::OverLimit { key, current, delta: *delta, limit: *limit }).into()
            );
        }
    }
    Ok(())
}

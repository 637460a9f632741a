//! The interface to services that track project quotas themselves.
//!
//! Compute and networking count their own resources and store the quotas: their record is the only copy of such a
//! limit. Identity exposes it as a unified limit and updates it there. All other limits are stored by identity.

use std::collections::BTreeMap;

use store::{DecodeError, Key, Reader, Txn};

use crate::ids::ProjectId;

/// Limits by resource; negative: unlimited. Resources have the names of unified limits.
pub type Amounts = BTreeMap<&'static str, i64>;

/// New limits by resource; `None` removes the override.
pub type Changes = BTreeMap<&'static str, Option<i64>>;

/// A service that counts projects' resource usage and stores their quotas.
pub trait Ledger: Send + Sync {
    /// The type of the service.
    fn service(&self) -> &'static str;

    /// The resources that it counts.
    fn resources(&self) -> &'static [&'static str];

    /// The default limit in a new cloud.
    fn first_default(&self, resource: &'static str) -> i64;

    /// The current default limit, for projects without an override.
    fn default(&self, reader: &Reader<'_>, resource: &'static str) -> Result<i64, DecodeError>;

    /// A project's overrides.
    fn limits(&self, reader: &Reader<'_>, project: &ProjectId) -> Result<Amounts, DecodeError>;

    /// Adds to `txn` a change of a project's limits, or of the defaults. Called at most once per project, and once for
    /// the defaults, in a transaction.
    fn change(
        &self,
        reader: &Reader<'_>,
        project: Option<&ProjectId>,
        changes: &Changes,
        txn: &mut Txn,
    ) -> Result<(), DecodeError>;

    /// The projects that have overrides.
    fn projects(&self, reader: &Reader<'_>) -> Result<Vec<ProjectId>, DecodeError>;

    /// The key of a project's limits, which is deleted with the project.
    fn key(&self, project: &ProjectId) -> Key;
}

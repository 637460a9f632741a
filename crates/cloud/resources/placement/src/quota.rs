//! Project quotas. They are charged in the commit that accepts a request, because the response must report a rejection.
//!
//! Usage is a counter per project and resource. Each project has one record of limits that override the defaults, and
//! the cell has one record of defaults that override the built-in ones ([`DEFAULTS`], [`VOLUME_DEFAULTS`]). A charge
//! has the revision (or absence) of the record that supplied its limit as a precondition, so a lowered limit applies
//! from its commit on. Lowering a limit below current usage is allowed and only blocks increases.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::placement::state::v1 as stored;
use store::{
    About, AuditRank, AuditSummary, DecodeError, Key, Reader, Record, RecordLimit, Redaction, Revision, Txn, WrittenBy,
};

/// Compute resources, by Nova's names, with their built-in default limits; negative: unlimited.
pub const DEFAULTS: &[(&str, i64)] = &[
    ("instances", 10),
    ("cores", 20),
    ("ram", 51_200),
    ("metadata_items", 128),
    ("injected_files", 5),
    ("injected_file_content_bytes", 10_240),
    ("injected_file_path_bytes", 255),
    ("key_pairs", 100),
    ("server_groups", 10),
    ("server_group_members", 10),
];

/// The same for volumes, by Cinder's names. Cinder allows 10 backups; here each volume can have a policy that retains 7
/// daily and 4 weekly ones.
pub const VOLUME_DEFAULTS: &[(&str, i64)] =
    &[("volumes", 10), ("gigabytes", 1000), ("snapshots", 10), ("backups", 120), ("backup_gigabytes", 1000)];

/// Limits of one project.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The project.
    pub project: String,
    /// Overrides of the defaults.
    pub limits: BTreeMap<String, i64>,
}

impl Record for Limits {
    const TABLE: &'static str = "quota/limits/";
    const ABOUT: About<Limits> = About::<Self>::new("quota", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(180), |stored| AuditSummary::of_project(stored.project));
    type Stored = stored::QuotaLimits;
    type Id = str;

    fn id(&self) -> String {
        self.project.clone()
    }

    fn to_stored(&self) -> stored::QuotaLimits {
        stored::QuotaLimits { project: self.project.clone(), limits: self.limits.clone() }
    }

    fn from_stored(stored: stored::QuotaLimits) -> Result<Limits, String> {
        Ok(Limits { project: stored.project, limits: stored.limits })
    }
}

/// The limits that apply where a project has no override. At most one record exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Defaults {
    /// Overrides of the built-in defaults; negative: unlimited.
    pub limits: BTreeMap<String, i64>,
}

impl Defaults {
    /// The id of the record.
    const ID: &'static str = "cell";

    /// The default limit of `resource`; negative: unlimited.
    pub fn limit(&self, resource: &str) -> i64 {
        let all = || DEFAULTS.iter().chain(VOLUME_DEFAULTS);
        let first = || all().find(|(name, _)| *name == resource).map(|(_, limit)| *limit);
        self.limits.get(resource).copied().or_else(first).unwrap_or(-1)
    }
}

impl Record for Defaults {
    const TABLE: &'static str = "quota/defaults/";
    const ABOUT: About<Defaults> =
        About::new("default quota", WrittenBy::Both, RecordLimit::Operators).with_redaction(Redaction::Included);
    type Stored = stored::QuotaDefaults;
    type Id = str;

    fn id(&self) -> String {
        Defaults::ID.to_owned()
    }

    fn to_stored(&self) -> stored::QuotaDefaults {
        stored::QuotaDefaults { limits: self.limits.clone() }
    }

    fn from_stored(stored: stored::QuotaDefaults) -> Result<Defaults, String> {
        Ok(Defaults { limits: stored.limits })
    }
}

/// The default limits, and the revision of their record if there is one.
pub fn defaults(reader: &Reader<'_>) -> Result<(Defaults, Option<Revision>), DecodeError> {
    let found = reader.get::<Defaults>(Defaults::ID)?;
    Ok(found.map_or_else(Default::default, |(defaults, revision)| (defaults, Some(revision))))
}

/// Adds to `txn` a change of these default limits: negative means unlimited, `None` the built-in default. Returns all
/// defaults. Project overrides are unaffected.
pub fn change_defaults(
    reader: &Reader<'_>,
    changes: &BTreeMap<String, Option<i64>>,
    txn: &mut Txn,
) -> Result<Defaults, DecodeError> {
    let (before, revision) = defaults(reader)?;
    let mut after = before.clone();
    for (resource, limit) in changes {
        match limit {
            Some(limit) => after.limits.insert(resource.clone(), *limit),
            None => after.limits.remove(resource),
        };
    }
    if after != before {
        txn.upsert(after.key(), revision, after.encode());
    }
    Ok(after)
}

/// Adds to `txn` a change of these limits of a project: negative means unlimited, `None` the default.
pub fn change_project_limits(
    reader: &Reader<'_>,
    project: &str,
    changes: &BTreeMap<String, Option<i64>>,
    txn: &mut Txn,
) -> Result<(), DecodeError> {
    let found = effective_limits(reader, project)?;
    let mut own = found.own().clone();
    for (resource, limit) in changes {
        match limit {
            Some(limit) => own.limits.insert(resource.clone(), *limit),
            None => own.limits.remove(resource),
        };
    }
    if own == *found.own() {
        return Ok(());
    }
    match found.revision() {
        Some(revision) if own.limits.is_empty() => txn.remove(own.key(), revision),
        Some(revision) => txn.replace(own.key(), revision, own.encode()),
        None => txn.create(own.key(), own.encode()),
    };
    Ok(())
}

/// The key of the usage counter of `resource` in `project`.
pub fn used_key(project: &str, resource: &str) -> Key {
    Key::from(["quota/used/", project, "/", resource].concat())
}

/// The effective limits of a project.
pub struct EffectiveLimits {
    revision: Option<Revision>,
    /// The key of `limits`.
    key: Key,
    limits: Arc<Limits>,
    defaults: (Defaults, Option<Revision>),
}

/// The effective limits of `project`.
pub fn effective_limits(reader: &Reader<'_>, project: &str) -> Result<EffectiveLimits, DecodeError> {
    let (key, defaults) = (Limits::key_of(project), defaults(reader)?);
    Ok(match reader.shared::<Limits>(project)? {
        Some((limits, revision)) => EffectiveLimits { revision: Some(revision), key, limits, defaults },
        None => {
            let limits = Arc::new(Limits { project: project.to_owned(), ..Limits::default() });
            EffectiveLimits { revision: None, key, limits, defaults }
        }
    })
}

impl EffectiveLimits {
    /// The limit of `resource`; `None`: no limit.
    pub fn limit(&self, resource: &str) -> Option<u64> {
        let own = self.limits.limits.get(resource).copied();
        u64::try_from(own.unwrap_or_else(|| self.defaults.0.limit(resource))).ok()
    }

    /// The project's overrides.
    pub fn own(&self) -> &Limits {
        &self.limits
    }

    /// The limits that apply where the project has no override.
    pub fn defaults(&self) -> &Defaults {
        &self.defaults.0
    }

    /// The revision of the project's record, if it has one.
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }

    /// Adds to `txn` a charge of `amount` of `resource`, checked against the project's limit at commit time.
    pub fn charge(&self, resource: &str, amount: u64, txn: &mut Txn) {
        self.charge_to(&self.limits.project, resource, amount, txn);
    }

    /// The same for a limit that applies to each `holder` in the project separately.
    pub fn charge_to(&self, holder: &str, resource: &str, amount: u64, txn: &mut Txn) {
        require_unchanged(self.key.clone(), self.revision, txn);
        if !self.limits.limits.contains_key(resource) {
            require_unchanged(Defaults::key_of(Defaults::ID), self.defaults.1, txn);
        }
        let amount = i64::try_from(amount).unwrap_or(i64::MAX);
        txn.add(used_key(holder, resource), amount, self.limit(resource));
    }
}

/// Lets the charges in `txn` exceed their limits. An imported project may be over a quota that was lowered.
pub fn allow_excess(txn: &mut Txn) {
    for op in &mut txn.ops {
        if let store::Op::Add { key, limit, .. } = op
            && parse_used_key(key).is_some()
        {
            *limit = None;
        }
    }
}

/// Requires that a record is unchanged since it was read, or still absent.
fn require_unchanged(key: Key, revision: Option<Revision>, txn: &mut Txn) {
    txn.as_read(key, revision);
}

/// Adds to `txn` a refund of `amount` of `resource` to `project`.
pub fn refund(project: &str, resource: &str, amount: u64, txn: &mut Txn) {
    txn.add(used_key(project, resource), -i64::try_from(amount).unwrap_or(i64::MAX), None);
}

/// The resource and project of a quota counter's key, for error messages.
pub fn parse_used_key(key: &Key) -> Option<(String, String)> {
    let text = key.to_text();
    let (project, resource) = text.strip_prefix("quota/used/")?.rsplit_once('/')?;
    Some((project.to_owned(), resource.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use store::{CommitError, View};

    use super::*;

    #[test]
    fn changed_default_applies_without_project_override() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
            let change = async |changes: &[(&str, Option<i64>)]| {
                let changes = changes.iter().map(|(name, limit)| ((*name).to_owned(), *limit)).collect();
                let txn = view.read(|reader| {
                    let mut txn = Txn::new();
                    change_defaults(reader, &changes, &mut txn).map(|_| txn)
                });
                view.store().commit(txn.await.unwrap().unwrap()).await.unwrap();
            };
            let limit = async |project: &str, resource: &str| {
                view.read(|reader| effective_limits(reader, project).map(|found| found.limit(resource)))
                    .await
                    .unwrap()
                    .unwrap()
            };
            let own = Limits { project: "own".into(), limits: BTreeMap::from([("cores".into(), 5)]) };
            let mut txn = Txn::new();
            txn.create(own.key(), own.encode());
            view.store().commit(txn).await.unwrap();

            assert_eq!(limit("p", "cores").await, Some(20));
            let charge = async || {
                let charged = view.read(|reader| {
                    let mut txn = Txn::new();
                    txn.create(Key::from("thing"), "");
                    effective_limits(reader, "p").map(|found| found.charge("cores", 2, &mut txn)).map(|()| txn)
                });
                charged.await.unwrap().unwrap()
            };
            let decided_before = charge().await;
            change(&[("cores", Some(1)), ("ram", Some(-1))]).await;
            assert_eq!((limit("p", "cores").await, limit("own", "cores").await), (Some(1), Some(5)));
            assert_eq!((limit("p", "ram").await, limit("own", "ram").await), (None, None));
            let late = view.store().commit(decided_before).await;
            assert!(matches!(late, Err(CommitError::Conflict { .. })), "{late:?}");
            let over = view.store().commit(charge().await).await;
            assert!(matches!(over, Err(CommitError::OverLimit { limit: 1, .. })), "{over:?}");
            change(&[("cores", None)]).await;
            assert_eq!((limit("p", "cores").await, limit("p", "ram").await), (Some(20), None));
        });
    }
}

//! The keys that the collector deletes, one owner and one transaction at a time.

use identity::record::{Project, User};
use networks::{Picks, Plan, Requester};
use recycle_bin::ProjectRetention;
use servers::{DeletedServer, ServerGroup};
use store::port::LIMITS;
use store::{Key, KeyRange, OwnerKind, Reader, Record, Txn, Value};
use world::World;

/// The usage counters of network quotas, by project.
pub(crate) const NETWORK_COUNTERS: &str = "quota-use/";
/// The usage counters of compute and volume quotas, by project, user or server group.
pub(crate) const QUOTA_COUNTERS: &str = "quota/used/";
/// The ids of default security groups, by project.
const DEFAULT_GROUPS: &str = "sg-default/";

/// A kind of unused keys.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// Deleted servers over their project's limit.
    ProjectTombstones,
    /// Deleted servers that are expired, or over the cell's limit.
    CellTombstones,
    /// The secrets and containers of a deleted project.
    ProjectSecrets,
    /// The expired secrets of a project.
    ExpiredSecrets,
    /// The default security group of a deleted project that has no other resource.
    DefaultGroup,
    /// The counters under this prefix that are zero, and whose owner is deleted and has no resource.
    Counters(&'static str),
    /// The expired image ids of a deleted project.
    ImageIds,
    /// The retention of a deleted project that has no resource. Its bin entries expire like all others.
    BinRetention,
}

/// The decision about one owner.
pub(super) struct Visit {
    /// The position after the owner.
    pub(super) cursor: String,
    /// The next deletions, if any.
    pub(super) txn: Txn,
}

impl Rule {
    /// Decides about the first owner after `cursor`, which is empty at the start. `None`: the rule is finished.
    pub(super) fn visit_next(self, reader: &Reader<'_>, world: &World, cursor: &str) -> Option<Visit> {
        // An unreadable record may belong to any owner.
        if reader.has_unreadable() {
            return None;
        }
        let prune_tombstones = |scope: &str| Visit {
            cursor: scope.to_owned(),
            txn: delete_first(DeletedServer::find_prunable(reader, scope, world.time())),
        };
        match self {
            Rule::ProjectTombstones => DeletedServer::find_next_project(reader, cursor).map(prune_tombstones),
            Rule::CellTombstones => cursor.is_empty().then(|| prune_tombstones(servers::list::ALL)),
            Rule::ProjectSecrets => {
                let keys = OwnerKeys::find_next(reader, key_manager::quota::USAGE, cursor)?;
                let mut txn = Txn::new();
                if is_deleted(reader, &keys.owner) {
                    key_manager::cleanup::remove_all(reader, &mut txn, &keys.owner).ok()?;
                }
                if !txn.ops.is_empty() {
                    // Tenants' data is deleted only if the store agrees with the view.
                    txn.absent(Project::key_of_text(&keys.owner));
                }
                Some(Visit { cursor: keys.last, txn })
            }
            Rule::ExpiredSecrets => {
                let keys = OwnerKeys::find_next(reader, key_manager::quota::USAGE, cursor)?;
                let mut txn = Txn::new();
                key_manager::cleanup::remove_expired(reader, &mut txn, &keys.owner, world.time()).ok()?;
                Some(Visit { cursor: keys.last, txn })
            }
            Rule::DefaultGroup => {
                let keys = OwnerKeys::find_next(reader, DEFAULT_GROUPS, cursor)?;
                let txn = delete_default_group(reader, world, &keys.owner).unwrap_or_default();
                Some(Visit { cursor: keys.last, txn })
            }
            Rule::Counters(prefix) => {
                let keys = OwnerKeys::find_next(reader, prefix, cursor)?;
                Some(Visit { txn: delete_counters(reader, &keys), cursor: keys.last })
            }
            Rule::BinRetention => {
                let keys = OwnerKeys::find_next(reader, ProjectRetention::TABLE, cursor)?;
                let is_unused = count_orphans(reader, &keys.owner) == Some(0);
                let unused = reader.range(keys.range).map(|(key, _)| key).filter(|_| is_unused);
                Some(Visit { txn: delete_first(unused), cursor: keys.last })
            }
            Rule::ImageIds => {
                let owner = images::tombstone::find_next_owner(reader, cursor)?;
                let expired =
                    is_deleted(reader, owner).then(|| images::tombstone::find_expired(reader, owner, world.time()));
                Some(Visit { cursor: owner.to_owned(), txn: delete_first(expired.into_iter().flatten()) })
            }
        }
    }
}

/// The key `PREFIX/OWNER`, or all keys `PREFIX/OWNER/NAME`.
struct OwnerKeys {
    owner: String,
    range: KeyRange,
    last: String,
}

impl OwnerKeys {
    fn find_next(reader: &Reader<'_>, prefix: &str, cursor: &str) -> Option<OwnerKeys> {
        let after = Key::from(cursor.max(prefix).to_owned());
        let (first, _) = reader.range(KeyRange::prefix(prefix.as_bytes()).after(&after)).next()?;
        let text = first.to_text();
        let rest = text.strip_prefix(prefix)?;
        let owner = rest.split('/').next()?.to_owned();
        let range =
            if owner == rest { KeyRange::one(first) } else { KeyRange::prefix(format!("{prefix}{owner}/").as_bytes()) };
        let last = reader.range(range.clone()).next_back()?.0.to_text().into_owned();
        Some(OwnerKeys { owner, range, last })
    }
}

/// Whether no project, user or server group has this id.
fn is_deleted(reader: &Reader<'_>, owner: &str) -> bool {
    // The idempotency counter of a user has this prefix.
    let user = owner.strip_prefix("user-").unwrap_or(owner);
    let keys = [Project::key_of_text(owner), User::key_of_text(user), ServerGroup::key_of_text(owner)];
    keys.iter().all(|key| reader.entry(key).is_none())
}

/// The number of resources that a deleted owner has left; `None` if it exists. Histories are no resources.
fn count_orphans(reader: &Reader<'_>, owner: &str) -> Option<u64> {
    let account = reader.tally()?.account(OwnerKind::Project, owner);
    is_deleted(reader, owner).then(|| account.sum(|table| table.limit.free_bytes().is_some()).records)
}

fn delete_default_group(reader: &Reader<'_>, world: &World, project: &str) -> Option<Txn> {
    if count_orphans(reader, project) != Some(1) {
        return None;
    }
    let requester = Requester { project: project.parse().ok()?, admin: true };
    let mut plan = Plan::new(reader, world, &Picks::default(), &requester);
    let group = networks::group::delete_unused_default(&mut plan).ok()??;
    // Unlike a counter, the group is a resource, so its deletion belongs in the audit log.
    world::origin::acts_on(&group.to_string());
    Some(plan.finish().0)
}

fn delete_counters(reader: &Reader<'_>, keys: &OwnerKeys) -> Txn {
    let mut txn = Txn::new();
    // An absent counter reads as zero. But while the owner has resources, its revision also serialises their changes.
    if count_orphans(reader, &keys.owner) == Some(0) {
        let unused = reader.range(keys.range.clone()).filter(|(_, entry)| matches!(entry.value, Value::Counter(0)));
        // Each has a precondition, so that a concurrent charge is not lost.
        for (key, entry) in unused.take(LIMITS.operations / 2) {
            txn.remove(key.clone(), entry.modified);
        }
    }
    txn
}

/// Deletes as many of `keys` as fit into a transaction. They never change, so one precondition suffices.
fn delete_first<'r>(keys: impl Iterator<Item = &'r Key>) -> Txn {
    let mut txn = Txn::new();
    for key in keys.take(LIMITS.operations - 1) {
        if txn.ops.is_empty() {
            txn.exists(key.clone());
        }
        txn.delete(key.clone());
    }
    txn
}

//! The objects that one request has deleted, as an entry of the recycle bin.
//!
//! The entry saves the balancer as it was, reduced to the deleted objects and their parents, with copies of their TLS files. A
//! cascade is therefore one entry, and a deletion piece by piece is one per request. The VIP port and its floating IP have entries
//! of the network service. [`merge`] returns the objects to a balancer.

mod merge;
mod outline;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use networks::{BalancerPortRole, Port};
use recycle_bin::{BinEntry, Deletion, EntryKind, SavedRecord};
use store::{DecodeError, Reader, Record};
use world::World;
use world::ids::uuid::Uuid;

use self::outline::{Node, list_ancestors, list_nodes, retain_objects};
pub use self::outline::{ObjectId, list_objects};
use crate::id::{ObjectKind, PoolId};
use crate::model::{Balancer, Listener, PoolMembers};
use crate::tls::TlsFileId;
use crate::tls_file::TlsFile;
use crate::tree::BalancerTree;

/// The notes of an entry, for the fields of [`DeletedObjects`]. Persisted.
const SIBLINGS: &str = "siblings";
const DEFAULT_OF: &str = "default_of";
const ADOPTED_PORT: &str = "adopted_port";
const REPLACED: &str = "replaced";

/// The content of an entry.
#[derive(Clone, Debug)]
pub struct DeletedObjects {
    /// The request's object. Of several members, the oldest.
    pub root: ObjectId,
    /// The root and the objects that were deleted with it.
    pub objects: BTreeSet<ObjectId>,
    /// The parents of the root, the nearest first.
    pub ancestors: Vec<ObjectId>,
    /// The balancer before the request, with only `objects` and `ancestors`.
    pub tree: BalancerTree,
    /// The root and the other objects in its list, in their order. Members have no order.
    pub siblings: Vec<ObjectId>,
    /// For a pool, the listeners whose default pool it was.
    pub default_of: Vec<ObjectId>,
    /// For a balancer, the role of its VIP port.
    pub vip_role: BalancerPortRole,
    /// For members, whether a batch update has replaced the pool's list instead of emptying it.
    pub is_replaced: bool,
}

/// The kind of the entries for objects of `kind`.
pub const fn to_entry_kind(kind: ObjectKind) -> EntryKind {
    match kind {
        ObjectKind::Balancer => EntryKind::Balancer,
        ObjectKind::Listener => EntryKind::Listener,
        ObjectKind::Pool => EntryKind::Pool,
        ObjectKind::Member => EntryKind::Member,
        ObjectKind::Monitor => EntryKind::HealthMonitor,
        ObjectKind::L7Policy => EntryKind::L7Policy,
        ObjectKind::L7Rule => EntryKind::L7Rule,
    }
}

impl DeletedObjects {
    /// The objects that `before` has and `after` lacks, if there are any. `batch` is the pool of a batch update.
    pub(crate) fn compare(
        reader: &Reader<'_>,
        before: &BalancerTree,
        after: &BalancerTree,
        batch: Option<PoolId>,
    ) -> Option<DeletedObjects> {
        let objects = &list_objects(before) - &list_objects(after);
        let nodes = list_nodes(before);
        let is_topmost = |node: &&Node<'_>| {
            objects.contains(&node.object) && node.parent.is_none_or(|parent| !objects.contains(&parent))
        };
        let top = nodes.iter().filter(is_topmost).min_by_key(|node| node.common.created_generation)?;
        let root = top.object;
        let ancestors = list_ancestors(&nodes, root);
        let mut tree = before.clone();
        retain_objects(&mut tree, |object, _| objects.contains(&object) || ancestors.contains(&object));

        let siblings = nodes.iter().filter(|node| node.parent == top.parent).map(|node| node.object);
        let is_root = |pool: PoolId| ObjectId::new(ObjectKind::Pool, pool.as_uuid()) == root;
        let default_of = before.balancer.listeners.iter().filter(|it| it.default_pool.is_some_and(is_root));
        // An unreadable port must not fail the deletion.
        let holder = reader.get::<Port>(&before.balancer.vip_port).ok().flatten().and_then(|(port, _)| port.balancer());
        Some(DeletedObjects {
            root,
            siblings: siblings.filter(|it| it.kind == root.kind && it.kind != ObjectKind::Member).collect(),
            default_of: default_of.map(|it| ObjectId::new(ObjectKind::Listener, it.id.as_uuid())).collect(),
            vip_role: holder.map_or(BalancerPortRole::CreatedVip, |(_, role)| role),
            is_replaced: batch.is_some_and(|pool| !after.members(pool).is_empty()),
            objects,
            ancestors,
            tree,
        })
    }

    /// Its entry, unless the project retains no deletions.
    pub(crate) fn to_entry(&self, world: &World, reader: &Reader<'_>) -> Option<BinEntry> {
        let common = list_nodes(&self.tree).into_iter().find(|node| node.object == self.root)?.common;
        let name = self.describe(&common.name);
        let deletion = Deletion {
            project: &self.tree.balancer.project,
            kind: to_entry_kind(self.root.kind),
            resource: &self.root.id,
            name: &name,
            created: common.created,
        };
        let mut entry = recycle_bin::new_entry(world, reader, deletion)?;
        entry.save(&self.tree.balancer);
        for members in self.tree.members.values() {
            entry.save::<PoolMembers>(members);
        }
        for file in self.list_tls_files() {
            let value = reader.entry_of::<TlsFile>(&file).and_then(|stored| stored.record().cloned());
            entry.records.extend(value.map(|value| SavedRecord { key: TlsFile::key_of(&file), value }));
        }
        let join = |objects: &[ObjectId]| objects.iter().map(|it| it.id.to_string()).collect::<Vec<_>>().join(" ");
        entry.notes.extend([
            (SIBLINGS.to_owned(), join(&self.siblings)),
            (DEFAULT_OF.to_owned(), join(&self.default_of)),
            (ADOPTED_PORT.to_owned(), (self.vip_role == BalancerPortRole::AdoptedVip).to_string()),
            (REPLACED.to_owned(), self.is_replaced.to_string()),
        ]);
        Some(entry)
    }

    /// The name of its entry. Most members have none of their own.
    fn describe(&self, name: &str) -> String {
        let Some(member) = self.tree.all_members().find(|member| *member.id.as_uuid() == self.root.id) else {
            return name.to_owned();
        };
        let endpoint = SocketAddr::new(member.address, member.port).to_string();
        let name = if name.is_empty() { endpoint.as_str() } else { name };
        match self.objects.len() - 1 {
            0 => name.to_owned(),
            others => format!("{name} and {others} more"),
        }
    }

    /// The content of `entry`, unless it belongs to another service.
    pub fn from_entry(entry: &BinEntry) -> Result<Option<DeletedObjects>, DecodeError> {
        let Some(kind) = ObjectKind::ALL.into_iter().find(|kind| to_entry_kind(*kind) == entry.id.kind) else {
            return Ok(None);
        };
        let parse = |kind: ObjectKind, text: &str| match Uuid::try_parse(text) {
            Ok(id) => Ok(ObjectId { kind, id }),
            Err(error) => Err(DecodeError::Damaged { table: BinEntry::TABLE, reason: error.to_string() }),
        };
        let read_note = |name: &str| entry.notes.get(name).map_or("", String::as_str);
        let read_ids = |kind: ObjectKind, name: &str| {
            read_note(name).split_whitespace().map(|text| parse(kind, text)).collect::<Result<Vec<_>, _>>()
        };
        let mut tree = BalancerTree { balancer: entry.saved::<Balancer>()?, members: BTreeMap::new() };
        for members in entry.saved_all::<PoolMembers>() {
            let members = members?;
            tree.members.insert(members.pool, Arc::new(members));
        }
        let root = parse(kind, &entry.id.resource)?;
        let ancestors = list_ancestors(&list_nodes(&tree), root);
        let is_adopted = read_note(ADOPTED_PORT) == "true";
        Ok(Some(DeletedObjects {
            root,
            objects: list_objects(&tree).into_iter().filter(|object| !ancestors.contains(object)).collect(),
            ancestors,
            tree,
            siblings: read_ids(kind, SIBLINGS)?,
            default_of: read_ids(ObjectKind::Listener, DEFAULT_OF)?,
            vip_role: if is_adopted { BalancerPortRole::AdoptedVip } else { BalancerPortRole::CreatedVip },
            is_replaced: read_note(REPLACED) == "true",
        }))
    }

    /// The deleted listeners.
    pub fn list_listeners(&self) -> impl Iterator<Item = &Listener> {
        let listeners = self.tree.balancer.listeners.iter();
        listeners.filter(|it| self.objects.contains(&ObjectId::new(ObjectKind::Listener, it.id.as_uuid())))
    }

    /// The objects without which it cannot return: its parent, and the pools of its L7 policies.
    pub fn list_needs(&self) -> Vec<ObjectId> {
        let policies = self.tree.balancer.policies().map(|(_, policy)| policy);
        let own = policies.filter(|it| self.objects.contains(&ObjectId::new(ObjectKind::L7Policy, it.id.as_uuid())));
        let pools = self.select_other_pools(own.filter_map(|policy| policy.action.pool()));
        self.ancestors.first().copied().into_iter().chain(pools).collect()
    }

    /// The objects that it is connected to again if they exist: a listener's default pool, and the reverse.
    pub fn list_peers(&self) -> Vec<ObjectId> {
        let pools = self.select_other_pools(self.list_listeners().filter_map(|listener| listener.default_pool));
        self.default_of.iter().copied().chain(pools).collect()
    }

    fn select_other_pools(&self, pools: impl Iterator<Item = PoolId>) -> BTreeSet<ObjectId> {
        let pools = pools.map(|pool| ObjectId::new(ObjectKind::Pool, pool.as_uuid()));
        pools.filter(|pool| !self.objects.contains(pool)).collect()
    }

    fn list_tls_files(&self) -> BTreeSet<TlsFileId> {
        // Below a listener or a pool, the files in the tree are those of parents.
        if self.ancestors.len() > 1 { BTreeSet::new() } else { self.tree.balancer.list_tls_files() }
    }
}

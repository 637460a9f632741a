//! The objects of a balancer as one flat list, so that all kinds are compared, counted and selected alike.

use std::collections::BTreeSet;

use world::ids::uuid::Uuid;

use crate::id::{ObjectKind, PoolId};
use crate::model::Common;
use crate::tree::BalancerTree;

/// Names a balancer or one of its objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// Its kind.
    pub kind: ObjectKind,
    /// Its id.
    pub id: Uuid,
}

impl ObjectId {
    pub(crate) fn new(kind: ObjectKind, id: &Uuid) -> ObjectId {
        ObjectId { kind, id: *id }
    }
}

/// An object, and its position in a balancer.
pub(super) struct Node<'t> {
    pub(super) object: ObjectId,
    pub(super) parent: Option<ObjectId>,
    pub(super) common: &'t Common,
}

/// The balancer and its objects. A parent precedes its children, and these are in their own order.
pub(super) fn list_nodes<'t>(tree: &'t BalancerTree) -> Vec<Node<'t>> {
    let mut nodes = Vec::new();
    let mut add = |parent: Option<ObjectId>, kind: ObjectKind, id: &Uuid, common: &'t Common| {
        let object = ObjectId::new(kind, id);
        nodes.push(Node { object, parent, common });
        Some(object)
    };
    let root = add(None, ObjectKind::Balancer, tree.balancer.id.as_uuid(), &tree.balancer.common);
    for listener in &tree.balancer.listeners {
        let parent = add(root, ObjectKind::Listener, listener.id.as_uuid(), &listener.common);
        for policy in &listener.policies {
            let parent = add(parent, ObjectKind::L7Policy, policy.id.as_uuid(), &policy.common);
            for rule in &policy.rules {
                add(parent, ObjectKind::L7Rule, rule.id.as_uuid(), &rule.common);
            }
        }
    }
    for pool in &tree.balancer.pools {
        let parent = add(root, ObjectKind::Pool, pool.id.as_uuid(), &pool.common);
        if let Some(monitor) = &pool.monitor {
            add(parent, ObjectKind::Monitor, monitor.id.as_uuid(), &monitor.common);
        }
        for member in tree.members(pool.id) {
            add(parent, ObjectKind::Member, member.id.as_uuid(), &member.common);
        }
    }
    nodes
}

/// The ids of a balancer and its objects. A balancer that is being deleted has none.
pub fn list_objects(tree: &BalancerTree) -> BTreeSet<ObjectId> {
    if tree.balancer.deleting {
        return BTreeSet::new();
    }
    list_nodes(tree).iter().map(|node| node.object).collect()
}

/// The parents of `object`, the nearest first.
pub(super) fn list_ancestors(nodes: &[Node<'_>], object: ObjectId) -> Vec<ObjectId> {
    let find_parent = |child: &ObjectId| nodes.iter().find(|node| node.object == *child)?.parent;
    std::iter::successors(find_parent(&object), find_parent).collect()
}

/// Removes the objects for which `visit` returns false, with their children.
pub(super) fn retain_objects(tree: &mut BalancerTree, mut visit: impl FnMut(ObjectId, &mut Common) -> bool) {
    let mut stays = |kind: ObjectKind, id: &Uuid, common: &mut Common| visit(ObjectId::new(kind, id), common);
    tree.balancer.listeners.retain_mut(|it| stays(ObjectKind::Listener, it.id.as_uuid(), &mut it.common));
    for listener in &mut tree.balancer.listeners {
        listener.policies.retain_mut(|it| stays(ObjectKind::L7Policy, it.id.as_uuid(), &mut it.common));
        for policy in &mut listener.policies {
            policy.rules.retain_mut(|it| stays(ObjectKind::L7Rule, it.id.as_uuid(), &mut it.common));
        }
    }
    tree.balancer.pools.retain_mut(|it| stays(ObjectKind::Pool, it.id.as_uuid(), &mut it.common));
    for pool in &mut tree.balancer.pools {
        pool.monitor.take_if(|it| !stays(ObjectKind::Monitor, it.id.as_uuid(), &mut it.common));
    }
    tree.members.retain(|pool, _| tree.balancer.pool(*pool).is_some());
    for pool in tree.members.keys().copied().collect::<Vec<PoolId>>() {
        let mut members = tree.members(pool).to_vec();
        members.retain_mut(|it| stays(ObjectKind::Member, it.id.as_uuid(), &mut it.common));
        tree.set_members(pool, members);
    }
}

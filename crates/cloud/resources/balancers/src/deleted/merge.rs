//! Returns deleted objects to a balancer. Objects that exist are never replaced or removed. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use world::ids::uuid::Uuid;

use super::DeletedObjects;
use super::outline::{ObjectId, list_objects, retain_objects};
use crate::error::BalancerError;
use crate::id::{ObjectKind, PoolId};
use crate::model::{Balancer, Listener, Member, Pool};
use crate::tree::BalancerTree;

impl DeletedObjects {
    /// The deleted balancer without objects, as before its first placement.
    pub(crate) fn to_empty_balancer(&self) -> BalancerTree {
        let balancer = Balancer {
            listeners: Vec::new(),
            pools: Vec::new(),
            applied_generation: 0,
            failure: None,
            node: None,
            // The deletion has raised the epoch once more. Its late commands then cannot end the next placement.
            epoch: self.tree.balancer.epoch + 1,
            ..self.tree.balancer.clone()
        };
        BalancerTree { balancer, members: BTreeMap::new() }
    }

    /// The next generation of `tree`, with the deleted objects. `tree` must have their parent.
    pub fn merge_into(&self, mut tree: BalancerTree) -> Result<BalancerTree, BalancerError> {
        self.check_ids(&tree)?;
        tree.balancer.generation += 1;
        tree.balancer.failure = None;
        let generation = tree.balancer.generation;
        let mut saved = self.tree.clone();
        // They are pending until the node confirms this generation.
        retain_objects(&mut saved, |_, common| {
            common.created_generation = generation;
            common.generation = generation;
            true
        });
        for pool in &saved.balancer.pools {
            self.merge_pool(&mut tree.balancer, pool)?;
            merge_members(&mut tree, pool.id, saved.members(pool.id))?;
        }
        for listener in saved.balancer.listeners {
            self.merge_listener(&mut tree.balancer, listener)?;
        }
        Ok(tree)
    }

    /// An idempotency key that is used again yields the same id.
    fn check_ids(&self, tree: &BalancerTree) -> Result<(), BalancerError> {
        // A balancer with many certificates returns before its objects.
        let is_original = tree.balancer.common.created == self.tree.balancer.common.created;
        let existing = list_objects(tree);
        match self.objects.intersection(&existing).find(|it| it.kind != ObjectKind::Balancer || !is_original) {
            Some(ObjectId { kind, id }) => Err(report_conflict(format!("Another {kind} has the id {id}"))),
            None => Ok(()),
        }
    }

    fn merge_pool(&self, balancer: &mut Balancer, saved: &Pool) -> Result<(), BalancerError> {
        if let Some(pool) = balancer.pools.iter_mut().find(|pool| pool.id == saved.id) {
            return match saved.monitor.clone().and_then(|monitor| pool.monitor.replace(monitor)) {
                Some(other) => Err(report_conflict(format!("Health monitor {} now checks its pool", other.id))),
                None => Ok(()),
            };
        }
        self.insert(&mut balancer.pools, saved.clone(), |pool| pool.id.as_uuid());
        for listener in balancer.listeners.iter_mut().filter(|listener| listener.default_pool.is_none()) {
            if self.default_of.contains(&ObjectId::new(ObjectKind::Listener, listener.id.as_uuid())) {
                listener.default_pool = Some(saved.id);
                listener.common.generation = balancer.generation;
            }
        }
        Ok(())
    }

    fn merge_listener(&self, balancer: &mut Balancer, mut saved: Listener) -> Result<(), BalancerError> {
        if let Some(listener) = balancer.listeners.iter_mut().find(|listener| listener.id == saved.id) {
            for policy in saved.policies {
                let Some(existing) = listener.policies.iter_mut().find(|it| it.id == policy.id) else {
                    self.insert(&mut listener.policies, policy, |policy| policy.id.as_uuid());
                    continue;
                };
                for rule in policy.rules {
                    self.insert(&mut existing.rules, rule, |rule| rule.id.as_uuid());
                }
            }
            return Ok(());
        }
        if let Some(other) = balancer.listeners.iter().find(|it| it.occupies(saved.protocol, saved.port)) {
            return Err(report_conflict(format!("Listener {} now uses port {}", other.id, other.port)));
        }
        // The deletion of that pool would have done the same.
        saved.default_pool = saved.default_pool.filter(|pool| balancer.pool(*pool).is_some());
        self.insert(&mut balancer.listeners, saved, |listener| listener.id.as_uuid());
        Ok(())
    }

    /// Inserts `object` before its former successors. Restores in the reverse order of the deletions so yield the original list.
    fn insert<T>(&self, list: &mut Vec<T>, object: T, id_of: fn(&T) -> &Uuid) {
        let successors: BTreeSet<Uuid> =
            self.siblings.iter().skip_while(|it| **it != self.root).map(|it| it.id).collect();
        let index = list.iter().position(|other| successors.contains(id_of(other)));
        list.insert(index.unwrap_or(list.len()), object);
    }
}

/// Adds those of `saved` whose address is free. One member that was added again must not cost the rest of a batch.
fn merge_members(tree: &mut BalancerTree, pool: PoolId, saved: &[Member]) -> Result<(), BalancerError> {
    let Some(first) = saved.first() else { return Ok(()) };
    let to_endpoint = |member: &Member| SocketAddr::new(member.address, member.port);
    let mut members = tree.members(pool).to_vec();
    let used: BTreeSet<SocketAddr> = members.iter().map(to_endpoint).collect();
    members.extend(saved.iter().filter(|member| !used.contains(&to_endpoint(member))).cloned());
    if members.len() == used.len() {
        return Err(report_conflict(format!(
            "Another member of pool {pool} now has the address {}",
            to_endpoint(first)
        )));
    }
    tree.set_members(pool, members);
    Ok(())
}

fn report_conflict(cause: String) -> BalancerError {
    BalancerError::Conflict(format!("{cause}. Delete it first."))
}

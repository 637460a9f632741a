//! A balancer together with its members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use networks::{NetworkId, SubnetId};
use store::{DecodeError, Reader};

use crate::id::{MemberId, ObjectKind, PoolId};
use crate::model::{Balancer, Member, PoolMembers};

/// A balancer and all its objects, at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancerTree {
    /// The balancer.
    pub balancer: Balancer,
    pub(crate) members: BTreeMap<PoolId, Arc<PoolMembers>>,
}

impl BalancerTree {
    /// Adds the stored members to `balancer`.
    pub fn read(reader: &Reader<'_>, balancer: Balancer) -> Result<BalancerTree, DecodeError> {
        let mut members = BTreeMap::new();
        for pool in &balancer.pools {
            members.extend(reader.shared::<PoolMembers>(&pool.id)?.map(|(record, _)| (pool.id, record)));
        }
        Ok(BalancerTree { balancer, members })
    }

    /// The members of a pool, in the order of their ids.
    pub fn members(&self, pool: PoolId) -> &[Member] {
        self.members.get(&pool).map(|record| record.members.as_slice()).unwrap_or_default()
    }

    /// One member of a pool.
    pub fn member(&self, pool: PoolId, id: MemberId) -> Option<&Member> {
        let members = self.members(pool);
        members.get(members.binary_search_by_key(&id, |member| member.id).ok()?)
    }

    /// The members of all pools.
    pub fn all_members(&self) -> impl Iterator<Item = &Member> {
        self.members.values().flat_map(|record| &record.members)
    }

    /// Replaces the members of a pool.
    pub(crate) fn set_members(&mut self, pool: PoolId, mut members: Vec<Member>) {
        if members.is_empty() {
            self.members.remove(&pool);
            return;
        }
        members.sort_unstable_by_key(|member| member.id);
        let (balancer, project) = (self.balancer.id, self.balancer.project.clone());
        self.members.insert(pool, Arc::new(PoolMembers { pool, balancer, project, members }));
    }

    /// The subnets on which it needs an address besides its VIPs, by network. That may be the network of the VIPs.
    pub fn required_subnets(&self) -> BTreeMap<NetworkId, BTreeSet<SubnetId>> {
        let mut required: BTreeMap<NetworkId, BTreeSet<SubnetId>> = BTreeMap::new();
        for subnet in self.all_members().filter_map(|member| member.subnet) {
            if self.balancer.vips().all(|vip| vip.subnet != subnet.id) {
                required.entry(subnet.network).or_default().insert(subnet.id);
            }
        }
        required
    }

    /// The number of its objects of one kind.
    pub fn count(&self, kind: ObjectKind) -> usize {
        if kind == ObjectKind::Member { self.all_members().count() } else { self.balancer.count(kind) }
    }
}

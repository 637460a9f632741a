//! The load balancers of the simulated hosts. They are in memory only: an agent applies its balancers at each start.

use std::collections::{BTreeMap, BTreeSet};

use driver::balancer::{ListenerStats, MemberId, TlsFileId};
use driver::{BalancerHealth, BalancerId, BalancerInstance, BalancerStats, DriverError};

/// The content of a node's TLS files.
type TlsFiles = BTreeMap<(BalancerId, TlsFileId), String>;

struct FakeBalancer {
    instance: BalancerInstance,
    /// Whether the running agent process has ensured it.
    is_adopted: bool,
}

/// The balancers of all nodes of a machine.
#[derive(Default)]
pub(crate) struct BalancerTable {
    by_node: BTreeMap<String, BTreeMap<BalancerId, FakeBalancer>>,
    /// The members that fail their checks, on any node.
    failing: BTreeSet<MemberId>,
    /// By node.
    tls_files: BTreeMap<String, TlsFiles>,
}

impl BalancerTable {
    pub(crate) fn ensure(&mut self, node: &str, instance: &BalancerInstance) {
        let balancer = FakeBalancer { instance: instance.clone(), is_adopted: true };
        self.by_node.entry(node.to_owned()).or_default().insert(instance.id(), balancer);
    }

    pub(crate) fn tls_files(&mut self, node: &str) -> &mut TlsFiles {
        self.tls_files.entry(node.to_owned()).or_default()
    }

    pub(crate) fn on_node(&self, node: &str) -> BTreeMap<BalancerId, BalancerInstance> {
        self.by_node.get(node).into_iter().flatten().map(|(id, it)| (*id, it.instance.clone())).collect()
    }

    /// Returns all balancers, each with its node.
    pub(crate) fn set_member_health(&mut self, member: MemberId, is_healthy: bool) -> Vec<(String, BalancerId)> {
        if is_healthy {
            self.failing.remove(&member);
        } else {
            self.failing.insert(member);
        }
        self.by_node.iter().flat_map(|(node, all)| all.keys().map(move |id| (node.clone(), *id))).collect()
    }

    pub(crate) fn remove(&mut self, node: &str, id: BalancerId) {
        if let Some(balancers) = self.by_node.get_mut(node) {
            balancers.remove(&id);
        }
    }

    pub(crate) fn boot(&mut self, node: &str) {
        self.by_node.remove(node);
        self.tls_files.remove(node);
    }

    pub(crate) fn restart_agent(&mut self, node: &str) {
        self.by_node.get_mut(node).into_iter().flat_map(BTreeMap::values_mut).for_each(|it| it.is_adopted = false);
    }

    fn adopted(&self, node: &str, id: BalancerId) -> Option<&BalancerInstance> {
        let balancer = self.by_node.get(node)?.get(&id)?;
        balancer.is_adopted.then_some(&balancer.instance)
    }

    pub(crate) fn health(&self, node: &str, id: BalancerId) -> Option<BalancerHealth> {
        let pools = self.adopted(node, id)?.spec.pools.iter().filter(|pool| pool.is_enabled && pool.monitor.is_some());
        let checked = pools.flat_map(|pool| &pool.members).filter(|member| member.is_enabled).map(|member| member.id);
        let failed_members = checked.filter(|member| self.failing.contains(member)).collect();
        Some(BalancerHealth { failed_members, ..BalancerHealth::default() })
    }

    pub(crate) fn stats(&self, node: &str, id: BalancerId) -> Result<BalancerStats, DriverError> {
        let missing = || DriverError::failed(format!("the load balancer {id} does not run on this node"));
        let listeners = &self.adopted(node, id).ok_or_else(missing)?.spec.listeners;
        Ok(BalancerStats { listeners: listeners.iter().map(|it| (it.id, ListenerStats::default())).collect() })
    }
}

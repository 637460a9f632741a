//! Applying and inspecting simulated load balancers.

use std::collections::BTreeMap;

use driver::balancer::MemberId;
use driver::{BalancerId, BalancerInstance, DriverError, Nic, failure};

use crate::machine::FakeMachine;

impl FakeMachine {
    /// The load balancers that serve on `node`.
    pub fn balancers(&self, node: &str) -> BTreeMap<BalancerId, BalancerInstance> {
        self.balancers.lock().on_node(node)
    }

    /// Sets whether `member` passes its health checks, as all members do by default, and notifies the agents.
    pub fn set_member_health(&self, member: MemberId, is_healthy: bool) {
        let all = self.balancers.lock().set_member_health(member, is_healthy);
        for (node, id) in all {
            if let Some(watcher) = self.watcher(&node) {
                watcher.balancer_health_changed(id);
            }
        }
    }

    pub(crate) fn ensure_balancer(&self, node: &str, instance: &BalancerInstance) -> Result<(), DriverError> {
        instance.spec.validate().map_err(|error| DriverError::Refused(error.to_string().into()))?;
        let is_missing = |nic: &&Nic| !self.networks.lock().has_port(node, nic.network, nic.port);
        if let Some(nic) = instance.nics.iter().find(is_missing) {
            return Err(DriverError::Failed(failure!(DataMissing, "port {} is not on this node", nic.port)));
        }
        self.balancers.lock().ensure(node, instance);
        Ok(())
    }
}

//! Applying and inspecting simulated load balancers.

use std::collections::BTreeMap;

use driver::balancer::{MemberId, TlsFileId};
use driver::{BalancerId, BalancerInstance, DriverError, Nic, failure};

use crate::machine::FakeMachine;

impl FakeMachine {
    /// The load balancers that serve on `node`.
    pub fn balancers(&self, node: &str) -> BTreeMap<BalancerId, BalancerInstance> {
        self.balancers.lock().on_node(node)
    }

    /// The content of the TLS files on `node`.
    pub fn list_tls_files(&self, node: &str) -> BTreeMap<BalancerId, BTreeMap<TlsFileId, String>> {
        let mut files = BTreeMap::<BalancerId, BTreeMap<TlsFileId, String>>::new();
        for ((balancer, file), pem) in self.balancers.lock().tls_files(node).iter() {
            files.entry(*balancer).or_default().insert(*file, pem.clone());
        }
        files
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
        let is_stored = |file: &TlsFileId| self.balancers.lock().tls_files(node).contains_key(&(instance.id(), *file));
        if let Some(file) = instance.spec.list_tls_files().into_iter().find(|file| !is_stored(file)) {
            return Err(DriverError::failed(format!("TLS file {file} is not on this node")));
        }
        self.balancers.lock().ensure(node, instance);
        Ok(())
    }
}

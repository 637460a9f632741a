//! The driver's networks and load balancers.

use std::collections::BTreeSet;

use async_trait::async_trait;
use driver::balancer::{TlsFile, TlsFileId};
use driver::connection::{Connection, Flow, PortConnection};
use driver::{
    BalancerHealth, BalancerId, BalancerInstance, BalancerStats, DriverError, Network, NetworkId, NetworkState, Nic,
};

use super::FakeDriver;
use crate::faults::DriverCall;

#[async_trait]
impl Network for FakeDriver {
    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError> {
        self.call("network", DriverCall::Network, async {
            self.machine.networks.lock().ensure(&self.node, network);
            Ok(())
        })
        .await
    }

    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError> {
        self.call("no network", DriverCall::NoNetwork, async {
            self.machine.networks.lock().remove(&self.node, network);
            Ok(())
        })
        .await
    }

    async fn ensure_balancer(&self, instance: &BalancerInstance) -> Result<(), DriverError> {
        self.call("balancer", DriverCall::Balancer, async { self.machine.ensure_balancer(&self.node, instance) }).await
    }

    async fn ensure_no_balancer(&self, balancer: BalancerId) -> Result<(), DriverError> {
        self.call("no balancer", DriverCall::NoBalancer, async {
            self.machine.balancers.lock().remove(&self.node, balancer);
            Ok(())
        })
        .await
    }

    fn store_tls_file(&self, balancer: BalancerId, file: &TlsFile) -> Result<(), DriverError> {
        self.machine.balancers.lock().tls_files(&self.node).insert((balancer, file.id), file.pem.clone());
        Ok(())
    }

    fn list_tls_files(&self) -> Result<BTreeSet<(BalancerId, TlsFileId)>, DriverError> {
        Ok(self.machine.balancers.lock().tls_files(&self.node).keys().copied().collect())
    }

    fn remove_tls_file(&self, balancer: BalancerId, file: TlsFileId) -> Result<(), DriverError> {
        self.machine.balancers.lock().tls_files(&self.node).remove(&(balancer, file));
        Ok(())
    }

    fn balancer_health(&self, balancer: BalancerId) -> Option<BalancerHealth> {
        self.machine.balancers.lock().health(&self.node, balancer)
    }

    async fn balancer_stats(&self, balancer: BalancerId) -> Result<BalancerStats, DriverError> {
        self.machine.balancers.lock().stats(&self.node, balancer)
    }

    /// One for each NIC, so that simulated migrations send them.
    async fn connections(&self, nics: &[Nic]) -> Result<Vec<PortConnection>, DriverError> {
        let (source, destination) = (([192, 0, 2, 1], 40_000).into(), ([192, 0, 2, 2], 443).into());
        let (original, reply) = (Flow { source, destination }, Flow { source: destination, destination: source });
        let connection =
            Connection { protocol: 6, original, reply, timeout: 60, tcp_state: 3, has_reply: true, is_assured: true };
        Ok(nics
            .iter()
            .map(|nic| PortConnection { port: nic.port, router: None, connection, is_inbound: false })
            .collect())
    }
}

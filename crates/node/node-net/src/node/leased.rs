//! The ports that need the node's [lease](crate::lease).

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use driver::{NetworkId, Nic, PortId};

use super::{Network, NodeNet};
use crate::error::NetError;
use crate::plan::v4;
use crate::{lease, names, netns, rtnetlink};

/// Those of one network.
#[derive(Default)]
pub(super) struct LeasedPorts {
    pub(super) ports: BTreeSet<PortId>,
    /// Their floating IPs by router, as last applied. `None`: unknown.
    floating: BTreeMap<String, Option<BTreeSet<Ipv4Addr>>>,
}

impl LeasedPorts {
    /// For namespaces that may have been recreated.
    pub(super) fn forget_applied(&mut self) {
        self.floating.values_mut().for_each(|applied| *applied = None);
    }
}

impl NodeNet {
    /// Sets whether these NICs need the lease, now and whenever they are plugged again.
    pub fn set_needs_lease(&self, nics: &[Nic], needs_lease: bool) -> Result<(), NetError> {
        for nic in nics {
            let network = self.networks.of(&nic.network);
            let mut network = network.lock();
            if network.leased.ports.contains(&nic.port) != needs_lease {
                self.guard_tap(nic.network, nic.port, needs_lease)?;
                network.leased.ports.remove(&nic.port);
                network.leased.ports.extend(needs_lease.then_some(nic.port));
            }
            self.guard_floating_ips(&mut network)?;
        }
        Ok(())
    }

    pub(super) fn guard_tap(&self, network: NetworkId, port: PortId, needs_lease: bool) -> Result<(), NetError> {
        let namespace = self.tag.network(network);
        let tap = names::tap(port);
        if !netns::path(&namespace).exists() || rtnetlink::link(Some(&namespace), &tap)?.is_none() {
            return Ok(());
        }
        lease::guard_tap(&namespace, &tap, needs_lease)
    }

    pub(super) fn guard_floating_ips(&self, network: &mut Network) -> Result<(), NetError> {
        let leased = &mut network.leased;
        let is_concerned = !leased.ports.is_empty() || !leased.floating.is_empty();
        let Some(state) = network.state.as_ref().filter(|_| is_concerned) else { return Ok(()) };
        let mut wanted: BTreeMap<String, BTreeSet<Ipv4Addr>> =
            leased.floating.keys().map(|router| (router.clone(), BTreeSet::new())).collect();
        let ports = state.ports.iter().filter(|port| leased.ports.contains(&port.id));
        for floating in ports.flat_map(|port| &port.floating) {
            wanted.entry(floating.router.clone()).or_default().extend(v4(floating.address));
        }
        for (router, addresses) in wanted {
            let namespace = self.tag.router(&router);
            let is_applied = leased.floating.get(&router).is_some_and(|applied| applied.as_ref() == Some(&addresses));
            if !is_applied && netns::path(&namespace).exists() {
                lease::guard_floating_ips(&namespace, state.spec.id, &addresses)?;
            }
            if addresses.is_empty() {
                leased.floating.remove(&router);
            } else {
                leased.floating.insert(router, Some(addresses));
            }
        }
        Ok(())
    }
}

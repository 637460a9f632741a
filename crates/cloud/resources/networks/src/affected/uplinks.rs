//! Tracks the attributes of external networks and their subnets that the descriptions of routers include. One such network
//! may serve all routers of a cell, so its other changes concern none of them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::changes::{ChangeSet, Urgency};
use super::maps::{decrease_in, increase};
use crate::Provider;
use crate::name::{NetworkId, RouterId, SubnetId};
use crate::network::Network;
use crate::subnet::Subnet;

#[derive(Debug, Default)]
pub(super) struct Uplinks {
    /// The routers with a gateway port on each network.
    routers: BTreeMap<NetworkId, BTreeMap<RouterId, u32>>,
    /// The MTU and the provider segment of each external network.
    networks: BTreeMap<NetworkId, (u16, Option<Provider>)>,
    /// The network and the gateway of each subnet.
    subnets: BTreeMap<SubnetId, (NetworkId, Option<IpAddr>)>,
}

impl Uplinks {
    /// Adds or removes a router's gateway port.
    pub(super) fn count(&mut self, network: NetworkId, router: RouterId, is_added: bool) {
        if is_added {
            increase(self.routers.entry(network).or_default(), &router);
        } else {
            decrease_in(&mut self.routers, &network, &router);
        }
    }

    /// Records a network; `None`: it was deleted.
    pub(super) fn network(&mut self, id: NetworkId, network: Option<Network>, out: &mut ChangeSet) {
        let now = network.filter(|network| network.external).map(|network| (network.mtu, network.provider));
        if self.networks.remove(&id) != now {
            self.changed(id, out);
        }
        self.networks.extend(now.map(|now| (id, now)));
    }

    /// Records a subnet; `None`: it was deleted. Returns its network.
    pub(super) fn subnet(&mut self, id: SubnetId, subnet: Option<&Subnet>, out: &mut ChangeSet) -> Option<NetworkId> {
        let Some(subnet) = subnet else { return self.subnets.remove(&id).map(|(network, _)| network) };
        let before = self.subnets.insert(id, (subnet.network, subnet.gateway));
        if before.is_some_and(|(_, gateway)| gateway != subnet.gateway) {
            self.changed(subnet.network, out);
        }
        Some(subnet.network)
    }

    fn changed(&self, network: NetworkId, out: &mut ChangeSet) {
        for router in self.routers.get(&network).into_iter().flat_map(BTreeMap::keys) {
            out.router(*router, Urgency::Prompt);
        }
    }
}

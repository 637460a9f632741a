//! Applies the difference between two descriptions with the same spec. Only the ports that differ are read.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::{FloatingAddress, NetworkState, PortId, PortState};

use super::{Network, NodeNet, build_port_answers};
use crate::error::NetError;
use crate::plan::{Plan, PlannedPort, assign_number};
use crate::{devices, rtnetlink, shaping};

type Ports<'a> = BTreeMap<PortId, &'a Arc<PortState>>;

/// Whether a description differs from the last one, but not in its spec. An equal one requests an inspection.
pub(super) fn is_incremental(before: &NetworkState, now: &NetworkState) -> bool {
    before.spec == now.spec && (before.ports != now.ports || before.remote != now.remote || before.groups != now.groups)
}

/// The ports of `state` that `other` lacks, or describes differently.
fn subtract_ports<'a>(state: &'a NetworkState, other: &NetworkState) -> Ports<'a> {
    let positions = state.ports.unshared(&other.ports);
    let candidates = positions.iter().filter_map(|position| state.ports.get(*position));
    let mut ports: Ports<'a> = candidates.map(|port| (port.id, port)).collect();
    for port in positions.iter().filter_map(|position| other.ports.get(*position)) {
        if ports.get(&port.id).is_some_and(|own| **own == *port) {
            ports.remove(&port.id);
        }
    }
    ports
}

fn list_floating_ips<'a>(plan: &Plan<'a>) -> BTreeMap<PortId, &'a [FloatingAddress]> {
    let ports = plan.ports.iter().map(|port| port.state).filter(|port| !port.floating.is_empty());
    ports.map(|port| (port.id, port.floating.as_slice())).collect()
}

fn has_gateway_address(plan: &Plan<'_>, port: &PlannedPort<'_>) -> bool {
    port.list_addresses().any(|address| plan.spec.subnets.iter().any(|subnet| subnet.gateway == Some(address)))
}

impl NodeNet {
    /// Advances from the fully applied description `previous`, in the order of [`NodeNet::apply`]. Returns false if
    /// that must complete the change. The network's rules are then up to date, or marked as unknown.
    pub(super) fn apply_changes(
        &self,
        network: &mut Network,
        previous: &NetworkState,
        state: &NetworkState,
    ) -> Result<bool, NetError> {
        let had = subtract_ports(previous, state);
        let has = subtract_ports(state, previous);
        for id in has.keys() {
            assign_number(&mut network.numbers, &mut network.next_number, *id);
        }
        let before = Plan::with_ports(previous, had.values().copied(), &network.numbers)?;
        let now = Plan::with_ports(state, has.values().copied(), &network.numbers)?;
        let changed = || before.ports.iter().chain(&now.ports);
        if changed().any(|port| has_gateway_address(&now, port)) {
            // The bridge gains or loses that address, which concerns the rules and leases of all ports.
            network.rules = None;
            return Ok(false);
        }
        if let Some(current) = &network.current {
            current.get().zones.set(&now);
            let added = now.ports.iter().map(|port| (port.index, build_port_answers(&now, port)));
            current.replace_ports(before.ports.iter().map(|port| port.index), added);
        }
        if !self.update_rules(network, &before, &now)? {
            return Ok(false);
        }
        // Agents that share a machine route each guest's address separately.
        let has_host_routes = state.spec.host_access && !self.tag.is_alone();
        if changed().any(|port| has_host_routes || network.has_standby_tap || port.state.trunk.is_some()) {
            return Ok(false);
        }
        let namespace = self.tag.network(now.id());
        let mut taps = Vec::new();
        for port in &now.ports {
            taps.extend(rtnetlink::link(Some(&namespace), &port.tap)?.map(|tap| (port, tap)));
        }
        let removed: Vec<&PortId> = had.keys().filter(|id| !has.contains_key(*id)).collect();
        if removed.iter().any(|id| shaping::has_limits(had[*id])) {
            // An IFB device outlives a tap that was not unplugged, such as a load balancer's.
            return Ok(false);
        }
        if state.spec.uplink.is_some() && !(taps.is_empty() && removed.is_empty()) {
            // Ports are announced on the physical network, and fenced there.
            return Ok(false);
        }
        for (port, tap) in &taps {
            let enslave = devices::enslave(&port.tap, tap, now.device_mtu(), &port.state.id.to_string());
            rtnetlink::apply(Some(&namespace), enslave.as_slice())?;
        }
        if !self.apply_remote_changes(network, previous, &now)? || list_floating_ips(&before) != list_floating_ips(&now)
        {
            self.sync_overlay_and_routers(network, state)?;
        }
        for (port, tap) in &taps {
            shaping::update(&namespace, port.state, tap)?;
        }
        for id in removed {
            network.numbers.remove(id);
        }
        Ok(true)
    }

    /// Returns false if the rules must be replaced instead.
    fn update_rules(&self, network: &mut Network, before: &Plan<'_>, now: &Plan<'_>) -> Result<bool, NetError> {
        // They count as unknown until the update completes.
        let Some(mut rules) = network.rules.take() else { return Ok(false) };
        let Some(update) = rules.update(before, now) else { return Ok(false) };
        if !update.is_empty() {
            update.apply(&self.tag.network(now.id()))?;
            self.clear_flow_cache(now)?;
        }
        network.rules = Some(rules);
        Ok(true)
    }
}

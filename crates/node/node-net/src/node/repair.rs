//! Finds the devices of a network that another program has removed, disabled or disconnected, and restores them by
//! applying the last description again.
//!
//! The tap of a running guest cannot be restored, since QEMU holds the descriptor of the removed one. It is reported.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use driver::{BalancerId, NetworkId, NetworkState};

use super::{Network, NodeNet};
use crate::error::NetError;
use crate::names::{self, BRIDGE, HOST_LINK};
use crate::plan::Plan;
use crate::rtnetlink::{self, Links};
use crate::sys::in_namespace;
use crate::{bridges, guard, netns};

impl Network {
    /// The description to restore. After a newer one has failed there is none: its rules may be active already, and the
    /// agent retries it.
    fn restorable_state(&self) -> Option<&NetworkState> {
        self.state.as_ref().filter(|_| self.is_synced || self.is_repairing)
    }

    /// Notes the taps that guests have open, and describes those that have disappeared.
    fn find_lost_taps(&mut self, plan: &Plan<'_>, found: &Links) -> Vec<String> {
        let before = std::mem::take(&mut self.open_taps);
        let mut problems = Vec::new();
        for port in &plan.ports {
            let link = found.get(&port.tap);
            let id = port.state.id;
            let is_lost = link.is_none() && before.contains(&id);
            if is_lost {
                let server = port.state.guest;
                problems.push(format!("server {server} has lost the tap of its port {id}; hard-reboot the server"));
            }
            if is_lost || link.is_some_and(|link| link.is_open_tap) {
                self.open_taps.insert(id);
            }
        }
        problems
    }
}

impl NodeNet {
    /// Opens sockets that become readable when a device of the network or of its routers changes.
    pub(crate) fn subscribe(&self, id: NetworkId) -> Result<Vec<OwnedFd>, NetError> {
        let Some(network) = self.networks.get(&id) else { return Ok(Vec::new()) };
        let network = network.lock();
        let Some(state) = network.restorable_state() else { return Ok(Vec::new()) };
        let routers = state.spec.routers.iter().map(|interface| self.tag.router(&interface.router));
        let namespaces: BTreeSet<String> = routers.chain([self.tag.network(id)]).collect();
        let subscribe = |name: &String| {
            in_namespace(&netns::path(name), bridges::subscribe)
                .map_err(NetError::io(format!("monitor the namespace {name}")))
        };
        namespaces.iter().map(subscribe).collect()
    }

    /// Restores the devices of a network, and of its routers and load balancers. Describes the damage that remains.
    pub(crate) fn repair(&self, id: NetworkId) -> Result<Vec<String>, NetError> {
        let Some(shared) = self.networks.get(&id) else { return Ok(Vec::new()) };
        let mut network = shared.lock();
        let Some(state) = network.restorable_state().cloned() else { return Ok(Vec::new()) };
        let plan = Plan::of(&state, &network.numbers)?;
        let found = rtnetlink::links(Some(&self.tag.network(id)))?;
        let mut problems = network.find_lost_taps(&plan, &found);
        problems.extend(self.describe_uplink_problem(&plan)?);
        problems.extend(describe_disconnected_routers(&plan)?);
        // Both are called in any case, because they also discard the cached state of a damaged part.
        let has_damaged_router = self.routers.invalidate_damaged(&self.tag, &plan)?;
        let has_damaged_tunnel = self.tunnel.invalidate_if_down(&self.tag, &plan.remote.underlay)?;
        if network.is_repairing || has_damaged_router || has_damaged_tunnel || !self.is_intact(&plan, &found)? {
            tracing::warn!(network = %id, "devices of a network were removed or disconnected; restoring them");
            network.is_repairing = true;
            network.is_synced = false;
            // The sockets of its services may be bound to a removed device.
            network.current = None;
            // No tap is new, so no subport in another network has waited for this.
            self.ensure_locked(&mut network, &state)?;
            network.is_repairing = false;
        }
        self.ensure_flow_cache(&mut network, &plan)?;
        let has_new_uplink = std::mem::take(&mut network.has_new_uplink);
        // A load balancer is locked before its networks.
        drop(network);
        for port in &plan.ports {
            self.repair_balancer(BalancerId::from_uuid(*port.state.guest.as_uuid()), has_new_uplink)?;
        }
        Ok(problems)
    }

    /// Restores the host's rules for the overlay whenever another program removes them.
    pub(crate) fn watch_guard(&self) -> std::io::Result<()> {
        guard::events::watch(Arc::downgrade(&self.guard))
    }

    /// Describes those rules if they cannot be restored.
    pub(crate) fn describe_guard_problem(&self) -> Option<String> {
        self.guard.describe_problem()
    }

    fn is_intact(&self, plan: &Plan<'_>, found: &Links) -> Result<bool, NetError> {
        let is_up = |name: &str| found.get(name).is_some_and(|link| link.up);
        if plan.spec.host_access {
            let outer = rtnetlink::link(None, &self.tag.host_link(plan.id()))?;
            if !(is_up(HOST_LINK) && outer.is_some_and(|link| link.up)) {
                return Ok(false);
            }
        }
        if !self.is_uplink_intact(plan, found)? {
            return Ok(false);
        }
        let has_overlay = plan.spec.overlay_segment().and(plan.remote.underlay.own).is_some();
        if has_overlay && !crate::overlay::is_up(plan, found) {
            return Ok(false);
        }
        // A stopped guest needs no tap, and the device of a subport follows the state of its parent's.
        let ports = plan.ports.iter().filter(|port| port.state.parent().is_none() && found.contains_key(&port.tap));
        let interfaces = plan.interfaces.iter().map(|interface| interface.outside.as_str());
        let mut bridged = ports.map(|port| port.tap.as_str()).chain(interfaces);
        Ok(is_up(BRIDGE) && bridged.all(|name| found.get(name).is_some_and(|link| link.is_up_on(BRIDGE))))
    }

    /// Restores the ports of the load balancer with this id, if there is one.
    /// With a new uplink, it must also claim them on the physical network.
    fn repair_balancer(&self, id: BalancerId, has_new_uplink: bool) -> Result<(), NetError> {
        let Some(plugged) = self.balancers.get(&id) else { return Ok(()) };
        let mut plugged = plugged.lock();
        let Some(instance) = plugged.instance.clone() else { return Ok(()) };
        let found = rtnetlink::links(Some(&self.tag.balancer(id)))?;
        let is_intact =
            instance.nics.iter().all(|nic| found.get(&names::balancer_nic(nic.port)).is_some_and(|link| link.up));
        if !is_intact {
            tracing::warn!(balancer = %id, "ports of a load balancer were removed or disabled; restoring them");
        }
        if plugged.is_repairing || !is_intact || has_new_uplink {
            plugged.is_repairing = true;
            self.plug_balancer_locked(&instance)?;
            plugged.is_repairing = false;
        }
        Ok(())
    }
}

/// Describes the network's routers whose external bridge leads nowhere. The control plane reports a missing one.
fn describe_disconnected_routers(plan: &Plan<'_>) -> Result<Vec<String>, NetError> {
    let mut problems = Vec::new();
    for (id, router) in &plan.remote.routers {
        if let Some(gateway) = &router.state.value.gateway
            && let Some(bridge) = &gateway.bridge
            && let Some(fault) = bridges::check_nics(bridge, gateway.vlan)?
        {
            problems.push(format!("router {id} is disconnected from its external network: {fault}"));
        }
    }
    Ok(problems)
}

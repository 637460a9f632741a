//! The uplink of a provider network: the link between its bridge and the host's bridge for the physical network.
//!
//! Switches learn the locations of ports from frames, so each port is announced when it is connected. An uplink that
//! the host cannot provide is reported, and is no error: that would stop every change to the network, even a deletion.
//!
//! Out of scope: the frames that may cross it (`rules/uplink.rs`).

use std::collections::BTreeSet;
use std::fs::File;

use driver::network::Uplink;
use driver::{NetworkSpec, PortId, PortState};
use ipnet::IpNet;

use super::{Network, NodeNet, port_fencing};
use crate::error::NetError;
use crate::names::{self, BRIDGE, Mac, UPLINK};
use crate::physical_link::{self, PhysicalLink, find_bridge};
use crate::plan::Plan;
use crate::rtnetlink::{self, Change, Links, Setting, Verb};
use crate::sys::{frame_socket, in_namespace};
use crate::{advert, bridges, host, netns};

impl NodeNet {
    /// Removes the uplink of a network that no longer has one.
    pub(super) fn remove_former_uplink(&self, plan: &Plan<'_>, found: &Links) -> Result<(), NetError> {
        if plan.spec.uplink.is_some() || !physical_link::exists(UPLINK, found) {
            return Ok(());
        }
        port_fencing::retain(&self.tag.network(plan.id()), &BTreeSet::new())?;
        self.remove_uplink(plan)
    }

    fn remove_uplink(&self, plan: &Plan<'_>) -> Result<(), NetError> {
        host::remove(&self.tag.uplink(&plan.id().to_string()))
    }

    /// Connects a provider network, and announces the ports that have arrived. `found` has the devices before the plan
    /// was applied to the taps.
    pub(super) fn ensure_uplink(&self, network: &mut Network, plan: &Plan<'_>, found: &Links) -> Result<(), NetError> {
        if plan.spec.uplink.is_none() {
            return Ok(());
        }
        let namespace = self.tag.network(plan.id());
        let current: BTreeSet<PortId> = plan.ports.iter().map(|port| port.state.id).collect();
        let known: Option<BTreeSet<PortId>> =
            network.state.as_ref().map(|state| state.ports.iter().map(|port| port.id).collect());
        if known.as_ref().is_none_or(|known| !known.is_subset(&current)) {
            port_fencing::retain(&namespace, &current)?;
        }
        let Some(link) = self.plan_link(plan, &namespace)? else { return self.remove_uplink(plan) };
        let was_connected = self.is_connected(&link, found)?;
        link.ensure(&self.tag, found)?;
        if !was_connected {
            network.has_new_uplink = true;
            rtnetlink::apply(Some(&namespace), &[Change::SetLink(UPLINK, vec![Setting::Master(BRIDGE)])])?;
        }
        let mut arrived = Vec::new();
        for port in &plan.ports {
            // The guest of a closed tap may run on another node.
            let Some(tap) = found.get(&port.tap).filter(|link| link.is_open_tap || !link.is_tap) else { continue };
            let has_arrived = if tap.is_up_on(BRIDGE) {
                // A new process announces no other port: its log may still have one that has left this node.
                !was_connected || known.as_ref().is_some_and(|known| !known.contains(&port.state.id))
            } else {
                // Subports are connected and announced later.
                port.state.parent().is_none()
            };
            if has_arrived {
                arrived.push(port.state);
            }
        }
        self.announce_ports(plan.spec, &arrived)
    }

    /// The link of a provider network, unless the host cannot have it.
    fn plan_link<'a>(&self, plan: &Plan<'a>, namespace: &'a str) -> Result<Option<PhysicalLink<'a>>, NetError> {
        let Some(uplink) = &plan.spec.uplink else { return Ok(None) };
        if uplink.vlan.is_some() && self.trunk_support.is_err() {
            return Ok(None);
        }
        Ok(find_bridge(&uplink.bridge)?.map(|bridge| PhysicalLink {
            owner: plan.id().to_string(),
            namespace,
            device: UPLINK,
            mac: names::uplink_mac(plan.id(), &uplink.node),
            mtu: plan.device_mtu().into(),
            vlan: uplink.vlan,
            bridge_name: &uplink.bridge,
            bridge,
        }))
    }

    fn is_connected(&self, link: &PhysicalLink<'_>, found: &Links) -> Result<bool, NetError> {
        Ok(found.get(UPLINK).is_some_and(|device| device.is_up_on(BRIDGE)) && link.is_intact(&self.tag, found)?)
    }

    /// Whether applying the plan again would leave the uplink as it is.
    pub(super) fn is_uplink_intact(&self, plan: &Plan<'_>, found: &Links) -> Result<bool, NetError> {
        let namespace = self.tag.network(plan.id());
        match self.plan_link(plan, &namespace)? {
            Some(link) => self.is_connected(&link, found),
            None => Ok(!found.contains_key(UPLINK)),
        }
    }

    /// Fails with [`NetError::NoUplink`] for a provider network that this host cannot connect.
    pub(super) fn check_uplink(&self, spec: &NetworkSpec) -> Result<(), NetError> {
        let Some(Uplink { bridge, vlan, .. }) = &spec.uplink else { return Ok(()) };
        let cause = match (find_bridge(bridge)?, &self.trunk_support) {
            (None, _) => format!("the host has no bridge {bridge}. Create it, or correct network.physnets"),
            (Some(link), _) if !link.up => format!("the host's bridge {bridge} is down. Set it up"),
            (Some(_), Err(reason)) if vlan.is_some() => reason.clone(),
            (Some(_), _) => match bridges::check_nics(bridge, *vlan)? {
                Some(fault) => fault.to_string(),
                None => return Ok(()),
            },
        };
        Err(NetError::NoUplink { network: spec.id, cause })
    }

    /// Describes the fault of the host from which the ports of a provider network suffer, if there is one.
    pub(super) fn describe_uplink_problem(&self, plan: &Plan<'_>) -> Result<Option<String>, NetError> {
        // A dedicated gateway node joins a network without having a port on it.
        let Some(uplink) = plan.spec.uplink.as_ref().filter(|_| !plan.ports.is_empty()) else { return Ok(None) };
        match self.check_uplink(plan.spec) {
            Err(problem @ NetError::NoUplink { .. }) => return Ok(Some(problem.to_string())),
            result => result?,
        }
        let small = find_bridge(&uplink.bridge)?.filter(|bridge| bridge.mtu < u32::from(plan.spec.mtu));
        Ok(small.map(|bridge| {
            format!(
                "provider network {} loses large packets: its MTU is {}, but that of the host's bridge {} is {}. \
                 Lower the first, or raise the second",
                plan.id(),
                plan.spec.mtu,
                uplink.bridge,
                bridge.mtu
            )
        }))
    }

    /// Directs the traffic for these ports of a provider network to their taps, which must be on the bridge.
    pub(super) fn announce_ports(&self, spec: &NetworkSpec, ports: &[&PortState]) -> Result<(), NetError> {
        if spec.uplink.is_none() || ports.is_empty() {
            return Ok(());
        }
        let namespace = self.tag.network(spec.id);
        let mut frames = Vec::new();
        for port in ports {
            let Some(mac) = Mac::parse(&port.mac) else { continue };
            // The bridge may have learnt the address on the uplink, and a migrated guest may stay silent.
            rtnetlink::apply(Some(&namespace), &[Change::BridgeFdb(Verb::Replace, &names::tap(port.id), mac)])?;
            frames.push(advert::location_announcement(mac));
            // The site's router may remember an earlier owner of an address for hours. An unsecured guest may be an
            // IPv6 router, which its neighbours would abandon if it were advertised as a host.
            let addresses = port.addresses.iter().map(IpNet::addr).filter(|address| address.is_ipv4() || port.secured);
            frames.extend(addresses.map(|address| advert::host_announcement(mac, address)));
        }
        self.send_on_uplink(&namespace, frames)
    }

    /// Sends frames to the physical network repeatedly, past the rules, if the uplink exists.
    pub(super) fn send_on_uplink(&self, namespace: &str, frames: Vec<Vec<u8>>) -> Result<(), NetError> {
        if rtnetlink::link(Some(namespace), UPLINK)?.is_some() {
            let socket = in_namespace(&netns::path(namespace), || frame_socket(UPLINK, false));
            let socket = socket.map_err(NetError::io(format!("announce the ports of {namespace}")))?;
            self.services.announce(File::from(socket), frames);
        }
        Ok(())
    }
}

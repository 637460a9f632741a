//! The devices of subports: a VLAN device on the parent's tap takes the place of a tap in the subport's network.
//!
//! The kernel passes a tagged frame to the VLAN device before the parent's bridge sees it, and deletes the device with
//! the tap. The device is created down, and gets its alias when it joins the bridge: one without the expected alias is
//! left from a crash or from another trunk.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

use driver::PortState;
use driver::trunk::TrunkPeer;

use crate::error::NetError;
use crate::names::{self, Tag};
use crate::plan::{Plan, PlannedPort};
use crate::rtnetlink::Setting::{Namespace, Parent};
use crate::rtnetlink::{self, Change, Link, LinkType, Links};
use crate::{devices, netns, shaping};

/// Checks that the kernel has VLAN devices, without creating one. An error says why it has none.
pub(crate) fn probe() -> Result<(), String> {
    // A kernel with such devices loads their module, and then rejects a device without a parent.
    match rtnetlink::apply(None, &[Change::AddLink("msvlanprobe", Vec::new(), LinkType::Vlan(1))]) {
        Err(NetError::Io { source, .. }) if source.kind() == io::ErrorKind::InvalidInput => Ok(()),
        Ok(()) | Err(_) => {
            Err("the node's kernel has no VLAN devices. Install its module 8021q, and restart the agent".to_owned())
        }
    }
}

/// Unlike the alias of a tap, it is not a port id: the node's inventory lists only NICs.
fn alias(port: &PlannedPort<'_>, parent: TrunkPeer) -> String {
    format!("{} on {}", port.state.id, parent.port)
}

fn planned<'p, 'a>(plan: &'p Plan<'a>) -> impl Iterator<Item = (&'p PlannedPort<'a>, TrunkPeer)> {
    plan.ports.iter().filter_map(|port| Some((port, port.state.parent()?)))
}

/// Deletes the VLAN devices that are not in the plan, also from `found`.
pub(crate) fn remove_stale(namespace: &str, plan: &Plan<'_>, found: &mut Links) -> Result<(), NetError> {
    let wanted: BTreeMap<&str, _> = planned(plan)
        .map(|(port, parent)| (port.tap.as_str(), (Some(parent.vlan), Some(alias(port, parent)))))
        .collect();
    let is_wanted = |name: &str, link: &Link| {
        wanted.get(name).is_some_and(|(vlan, alias)| link.vlan == *vlan && link.alias == *alias)
    };
    let stale =
        found.iter().filter(|(name, link)| link.vlan.is_some() && *name != names::UPLINK && !is_wanted(name, link));
    for name in stale.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        rtnetlink::apply(Some(namespace), &[Change::DeleteLink(&name)])?;
        found.remove(&name);
    }
    Ok(())
}

/// Puts the subports on the bridge whose parent's tap is up. The network's rules must be in place. Returns those
/// that were not connected before.
pub(crate) fn connect<'a>(tag: &Tag, plan: &Plan<'a>) -> Result<Vec<&'a PortState>, NetError> {
    let mut connected = Vec::new();
    if planned(plan).next().is_none() {
        return Ok(connected);
    }
    let namespace = tag.network(plan.id());
    let mut found = rtnetlink::links(Some(&namespace))?;
    remove_stale(&namespace, plan, &mut found)?;
    let (mut taps, absent) = (BTreeMap::new(), Link::default());
    for (port, parent) in planned(plan) {
        let (of_parent, tap) = (tag.network(parent.network), names::tap(parent.port));
        let carrier = match taps.entry(parent.port) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(connected_tap(&of_parent, &tap)?),
        };
        let Some(carrier) = carrier else { continue };
        let link = match found.get(&port.tap) {
            Some(link) if link.vlan.is_some() => link,
            Some(_) => {
                tracing::warn!(port = %port.state.id, "a subport stays down until its tap is removed from a guest");
                continue;
            }
            None => {
                let settings = vec![Parent(&tap), Namespace(&namespace)];
                let create = Change::AddLink(&port.tap, settings, LinkType::Vlan(parent.vlan));
                rtnetlink::apply(Some(&of_parent), &[create])?;
                &absent
            }
        };
        // The kernel rejects an MTU above the tap's.
        let mtu = plan.device_mtu().min(u16::try_from(carrier.mtu).unwrap_or(u16::MAX));
        if let Some(enslave) = devices::enslave(&port.tap, link, mtu, &alias(port, parent)) {
            shaping::plug(&namespace, port.state)?;
            rtnetlink::apply(Some(&namespace), &[enslave])?;
            // The query makes the kernel process the carrier change, without which the bridge drops frames.
            rtnetlink::link(Some(&namespace), &port.tap)?;
            connected.push(port.state);
        }
    }
    Ok(connected)
}

/// A parent's tap, unless its guest has not started or is still on another node.
fn connected_tap(namespace: &str, tap: &str) -> Result<Option<Link>, NetError> {
    if !netns::path(namespace).exists() {
        return Ok(None);
    }
    Ok(rtnetlink::link(Some(namespace), tap)?.filter(|link| link.up && link.vlan.is_none()))
}

//! The changes that turn the existing devices into the planned ones. Pure; empty when they agree.

use std::collections::BTreeSet;

use driver::PortId;
use ipnet::{IpNet, Ipv4Net};

use crate::names::BRIDGE;
use crate::plan::{Interface, Plan};
use crate::rtnetlink::Setting::{Alias, Down, MacAddress, Master, Mtu, Up};
use crate::rtnetlink::{Change, Link, LinkType, Links, Route, Verb};
use crate::sys::has_ipv6;

/// Creates the bridge if it is missing. It stays down until the device's settings are applied. It does not learn from
/// link-local frames, because those bypass the rules.
pub(crate) fn create_bridge(plan: &Plan<'_>, found: &Links) -> Option<Change<'static>> {
    let settings = vec![MacAddress(plan.bridge_mac), Mtu(plan.device_mtu().into())];
    (!found.contains_key(BRIDGE)).then_some(Change::AddLink(BRIDGE, settings, LinkType::Bridge))
}

/// Brings bridge, taps and addresses in line with the plan, and removes taps that a crash left incomplete.
pub(crate) fn configure<'a>(plan: &'a Plan<'_>, found: &'a Links) -> Vec<Change<'a>> {
    let (absent, mtu) = (Link::default(), plan.device_mtu());
    let bridge = found.get(BRIDGE).unwrap_or(&absent);
    let mut changes = bring_up(BRIDGE, bridge, mtu, plan.bridge_addresses().into_iter().map(IpNet::from));
    for port in plan.ports.iter().filter(|port| port.state.parent().is_none()) {
        changes.extend(found.get(&port.tap).and_then(|link| enslave(&port.tap, link, mtu, &port.state.id.to_string())));
    }
    changes.extend(incomplete_taps(plan, found).into_iter().map(Change::DeleteLink));
    changes
}

/// Sets a device's MTU, brings it up, and then sets its addresses.
pub(crate) fn bring_up<'a>(
    device: &'a str,
    link: &Link,
    mtu: u16,
    wanted: impl Iterator<Item = IpNet>,
) -> Vec<Change<'a>> {
    let mtu = (link.mtu != u32::from(mtu)).then_some(Mtu(mtu.into()));
    let settings =
        mtu.into_iter().chain((!link.up).then_some(Up)).map(|setting| Change::SetLink(device, vec![setting]));
    settings.chain(addresses(device, &link.addresses, wanted)).collect()
}

/// Taps that were never passed to a guest: the alias is set before that. Other taps stay even if they are not in the
/// plan, because a guest may hold them; no rule lets traffic through them.
fn incomplete_taps<'f>(plan: &Plan<'_>, found: &'f Links) -> Vec<&'f str> {
    let planned = |name: &str| plan.ports.iter().any(|port| port.tap == name);
    let taps = found.iter().filter(|(name, link)| is_tap(name) && link.alias.is_none() && !planned(name));
    taps.map(|(name, _)| name.as_str()).collect()
}

fn is_tap(name: &str) -> bool {
    name.len() == 15 && name.starts_with('t')
}

/// The ports whose taps are among `found`.
pub(crate) fn ports_of(found: &Links) -> Vec<PortId> {
    let aliases = found.iter().filter(|(name, _)| is_tap(name)).filter_map(|(_, link)| link.alias.as_deref());
    aliases.filter_map(|alias| alias.parse().ok()).collect()
}

/// Puts a device on the bridge.
pub(crate) fn enslave<'a>(name: &'a str, link: &Link, mtu: u16, alias: &str) -> Option<Change<'a>> {
    let done = link.up
        && link.mtu == u32::from(mtu)
        && link.master.as_deref() == Some(BRIDGE)
        && link.alias.as_deref() == Some(alias);
    (!done).then(|| Change::SetLink(name, vec![Alias(alias.to_owned()), Mtu(mtu.into()), Master(BRIDGE), Up]))
}

/// Adds and removes addresses until `device` has exactly the wanted ones, except those that the kernel assigns and
/// those that it does not support.
pub(crate) fn addresses<'a>(
    device: &'a str,
    found: &BTreeSet<IpNet>,
    wanted: impl Iterator<Item = IpNet>,
) -> Vec<Change<'a>> {
    let ipv6 = has_ipv6();
    let wanted: Vec<IpNet> = wanted.filter(|address| ipv6 || address.addr().is_ipv4()).collect();
    let gone = found.iter().filter(|address| !wanted.contains(address));
    let removals = gone.map(|address| Change::Address(Verb::Delete, device, *address));
    // Only the node may have them, so duplicate address detection is unnecessary.
    let additions = wanted.iter().filter(|address| !found.contains(address)).map(|address| match address {
        IpNet::V4(_) => Change::Address(Verb::Add, device, *address),
        IpNet::V6(_) => Change::AddAddressNoDad(device, *address),
    });
    removals.chain(additions).collect()
}

/// Routes from the namespace to the subnets. The bridge's addresses do not imply them: they are host addresses, because
/// a subnet need not contain any address of the node. `found` has the routes of one family.
pub(crate) fn routes(plan: &Plan<'_>, v6: bool, found: &[Route]) -> Vec<Change<'static>> {
    if v6 && !has_ipv6() {
        return Vec::new();
    }
    if plan.spec.has_site_addresses() && !v6 {
        // A guest may have any address. Over IPv6 it reaches the node from a link-local one.
        return direct_routes(BRIDGE, Verb::Replace, found, &BTreeSet::from([IpNet::V4(Ipv4Net::default())]));
    }
    let cidrs = plan.spec.subnets.iter().map(|subnet| subnet.cidr).filter(|cidr| (cidr.max_prefix_len() == 128) == v6);
    direct_routes(BRIDGE, Verb::Replace, found, &cidrs.map(|cidr| cidr.trunc()).collect())
}

/// Deletes the routes on `device` that are not wanted, and adds the missing ones with `verb`, without a next hop.
pub(crate) fn direct_routes(
    device: &str,
    verb: Verb,
    found: &[Route],
    wanted: &BTreeSet<IpNet>,
) -> Vec<Change<'static>> {
    let found: BTreeSet<IpNet> = found.iter().map(|route| route.to).collect();
    let change = |verb, to: &IpNet| Change::Route(verb, Route::new(*to, Some(device)));
    let removals = found.difference(wanted).map(|to| change(Verb::Delete, to));
    removals.chain(wanted.difference(&found).map(|to| change(verb, to))).collect()
}

/// The router interface devices among `found` that are not in the plan.
pub(crate) fn stale_interfaces(plan: Option<&Plan<'_>>, found: &Links) -> Vec<String> {
    let planned: BTreeSet<&str> =
        plan.iter().flat_map(|plan| plan.interfaces.iter()).map(|interface| interface.outside.as_str()).collect();
    let interfaces = found.keys().filter(|name| name.len() == 15 && name.starts_with('r'));
    interfaces.filter(|name| !planned.contains(name.as_str())).cloned().collect()
}

/// Brings the inner end of a router interface in line with the plan.
pub(crate) fn configure_interface<'a>(interface: &'a Interface, link: &Link, mtu: u16) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    let set = |setting| Change::SetLink(&interface.inside, vec![setting]);
    if link.mac != Some(interface.mac) {
        changes.extend([Down, MacAddress(interface.mac)].map(set));
    }
    if link.mtu != u32::from(mtu) {
        changes.push(set(Mtu(mtu.into())));
    }
    changes.extend(addresses(&interface.inside, &link.addresses, interface.addresses.iter().copied()));
    // Last, so that the addresses are announced to neighbours when it comes up.
    if !link.up || !changes.is_empty() {
        changes.push(set(Up));
    }
    changes
}

#[cfg(test)]
mod tests {
    use driver::NetworkState;

    use super::*;
    use crate::plan::number_ports;

    #[test]
    fn converged_network_needs_only_leftovers_removed() {
        let state: NetworkState = crate::tests::samples::network(1);
        let plan = Plan::of(&state, &number_ports(&Default::default(), &mut 2, &state.ports)).unwrap();
        let mut found = Links::new();
        assert!(create_bridge(&plan, &found).is_some());
        let addresses = plan.bridge_addresses().into_iter().map(IpNet::from).collect();
        let bridge = Link { mtu: u32::from(state.spec.mtu), up: true, addresses, ..Link::default() };
        found.insert(BRIDGE.into(), bridge);
        assert_eq!(create_bridge(&plan, &found), None);
        assert_eq!(configure(&plan, &found), []);

        found.insert("t00000000000000".into(), Link::default());
        let unlisted = Link { alias: Some("aaaaaaaa-0000-4000-8000-000000000000".into()), ..Link::default() };
        found.insert("t11111111111111".into(), unlisted);
        found.insert(plan.ports[0].tap.clone(), Link::default());
        let settings = vec![Alias(plan.ports[0].state.id.to_string()), Mtu(1450), Master("br0"), Up];
        let expected = [Change::SetLink(&plan.ports[0].tap, settings), Change::DeleteLink("t00000000000000")];
        assert_eq!(configure(&plan, &found), expected);
    }
}

//! Router interfaces: veth pairs that join a router to networks. The router is created with the first and deleted with
//! the last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use driver::NetworkId;

use super::tables::Tables;
use super::{Agent, RouterRecord, Routers, SETTINGS, across, fencing, floating, inner_ends, outside, qos};
use crate::devices;
use crate::error::NetError;
use crate::names::{ROUTER_OVERLAY, Tag};
use crate::plan::{Interface, Plan};
use crate::rtnetlink::Setting::{MacAddress, Mtu, Namespace};
use crate::rtnetlink::{self, Change, Link, LinkType, Links};
use crate::rules::router_ruleset;
use crate::{netns, nft};

/// Creates an interface, and its router if it is the first.
pub(super) fn ensure(
    tag: &Tag,
    namespace: &str,
    plan: &Plan<'_>,
    interface: &Interface,
    found: &Links,
) -> Result<(), NetError> {
    let router = tag.router(&interface.router);
    let mtu = plan.device_mtu();
    let created = netns::ensure(&router)?;
    let inside = if created { None } else { rtnetlink::link(Some(&router), &interface.inside)? };
    if created || inside.is_none() {
        netns::settings(&router, SETTINGS)?;
        nft::apply(Some(&router), router_ruleset())?;
    }
    let (outside, inside) = match (found.get(&interface.outside), inside) {
        (Some(outside), Some(inside)) => (outside.clone(), inside),
        // One end without its peer: the peer's namespace was lost and recreated. Such an end is useless.
        (outside, _) => {
            rtnetlink::apply(Some(namespace), outside.map(|_| Change::DeleteLink(&interface.outside)).as_slice())?;
            let peer = vec![MacAddress(interface.mac), Mtu(mtu.into()), Namespace(&router)];
            let peer = LinkType::Veth(&interface.inside, peer);
            rtnetlink::apply(Some(namespace), &[Change::AddLink(&interface.outside, vec![Mtu(mtu.into())], peer)])?;
            let inside = Link { mac: Some(interface.mac), mtu: u32::from(mtu), ..Link::default() };
            (Link::default(), inside)
        }
    };
    rtnetlink::apply(
        Some(namespace),
        devices::enslave(&interface.outside, &outside, mtu, &interface.router).as_slice(),
    )?;
    rtnetlink::apply(Some(&router), &devices::configure_interface(interface, &inside, mtu))
}

impl Routers {
    /// Removes interfaces into `network`, named by their outer ends, and its ports' state in the routers that it
    /// leaves. `joined`: the routers that it stays on.
    pub(super) fn remove_interfaces(
        &self,
        agent: &Agent<'_>,
        (network, namespace): (NetworkId, &str),
        stale: &[String],
        found: &Links,
        joined: &BTreeSet<&String>,
    ) -> Result<(), NetError> {
        // Their alias is the router's id.
        let mut by_router: BTreeMap<Option<&String>, Vec<Change<'_>>> = BTreeMap::new();
        for interface in stale {
            let router = found.get(interface).and_then(|link| link.alias.as_ref());
            by_router.entry(router).or_default().push(Change::DeleteLink(interface));
        }
        for (router, deletions) in by_router {
            let Some(router) = router else {
                // A crash happened before the alias was set. Its router may be left without interfaces.
                self.swept.store(false, Ordering::Relaxed);
                rtnetlink::apply(Some(namespace), &deletions)?;
                continue;
            };
            self.with(router, |known| {
                if !joined.contains(router) {
                    leave(agent, known, router, network)?;
                }
                known.applied = None;
                // Last, since leftover interfaces are how a crash is detected.
                rtnetlink::apply(Some(namespace), &deletions)?;
                remove_unused(agent, known, router)
            })?;
        }
        Ok(())
    }

    /// Removes routers without interfaces, left by a killed process or an error.
    pub(super) fn sweep(&self, agent: &Agent<'_>) -> Result<(), NetError> {
        if self.swept.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let prefix = agent.tag.router_prefix();
        let all = netns::list()?;
        let mut routers = all.iter().filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned);
        routers.try_for_each(|router| self.with(&router, |known| remove_unused(agent, known, &router)))
    }
}

/// Removes a router's state for a network's ports.
fn leave(agent: &Agent<'_>, known: &mut RouterRecord, router: &str, network: NetworkId) -> Result<(), NetError> {
    known.announcer.remove_network(network);
    let namespace = agent.tag.router(router);
    if !netns::path(&namespace).exists() {
        return Ok(());
    }
    netns::ensure(&namespace)?;
    let mut tables = Tables::read(&namespace)?;
    tables.ensure(&floating::table(network, &[]))?;
    fencing::remove_former(&mut tables, network, std::iter::empty())?;
    known.has_qos = qos::ensure(&namespace, &mut tables)?;
    outside::set_addresses(agent, &namespace, known, &tables, false)
}

/// Removes the router if it has no interfaces.
fn remove_unused(agent: &Agent<'_>, known: &mut RouterRecord, router: &str) -> Result<(), NetError> {
    let namespace = agent.tag.router(router);
    if !netns::path(&namespace).exists() {
        return Ok(());
    }
    let links = rtnetlink::links(Some(&namespace))?;
    if inner_ends(&links).next().is_none() {
        known.announcer.set_scope(None);
        across::close(agent, links.get(ROUTER_OVERLAY).and_then(|link| link.vxlan))?;
        netns::remove(&namespace)?;
        *known = RouterRecord::default();
        tracing::info!(namespace, "removed a router without interfaces");
    }
    Ok(())
}

//! The external network `public`, with floating IPs that this machine can reach: a local bridge, the configuration that
//! maps it on the nodes, and the network itself, with a range that the machine does not use.
//!
//! The range is stored with the subnet. A cell that already has other external networks is left unchanged.

use std::time::Duration;

use anyhow::Context;
use config::Scope;
use config::keys::PHYSNETS;
use daemon::home::Home;
use ipnet::{IpNet, Ipv4Net};
use serde_json::{Value, json};
use steps::wait_for;

use super::api::{Api, Service, text_at};
use super::bridge::Bridge;
use super::cell_dir::CellDir;
use super::daemons;
use crate::client::Cell;
use crate::{ask, cell_config};

/// The name of the network.
const NAME: &str = "public";
/// The prefix length of its subnet: about 250 floating IPs.
const PREFIX: u8 = 24;
/// An agent connects within a second of its start.
const NODES_WITHIN: Duration = Duration::from_secs(60);

/// The id of the external network on this machine's bridge, which is created unless it exists. `None` if the cell has
/// other external networks, or no local nodes.
pub fn network(api: &Api, cell: &CellDir) -> anyhow::Result<Option<String>> {
    let home = Home::open(cell.dir())?;
    let bridge = Bridge::of(&home.cell.tag);
    let external = api.get(Service::Network, "/networks?router:external=true")?;
    let external = external["networks"].as_array().map(Vec::as_slice).unwrap_or_default();
    let own = external.iter().find(|network| network["provider:physical_network"] == bridge.name());
    if let (None, Some(other)) = (own, external.first()) {
        println!("the cell has the external network {} already", text_at(other, "/name")?);
        return Ok(None);
    }
    let mut nodes = home.cell.node_names();
    nodes.retain(|name| home.path("agents").join(name).exists());
    if nodes.is_empty() {
        println!("no node of the cell has its home here");
        return Ok(None);
    }
    bridge.ensure()?;
    configure(&home, &nodes, bridge.name())?;
    let id = match own {
        Some(network) => text_at(network, "/id")?,
        None => create(api, bridge.name())?,
    };
    bridge.set_address(gateway(api, &id, &home.cell.tag)?)?;
    if own.is_some() && bridge.is_unused() {
        // Running agents may have routers on a bridge that no longer exists. If they have none, the restart costs a
        // second.
        daemons::restart_agents(cell)?;
        wait_for_nodes(&home, &nodes)?;
    }
    Ok(Some(id))
}

/// Waits until these nodes accept commands.
fn wait_for_nodes(home: &Home, names: &[String]) -> anyhow::Result<()> {
    wait_for("the cell's nodes", NODES_WITHIN, || {
        let nodes = Cell::from(home).run(ask::fetch_nodes)?.nodes;
        let is_up = |name: &&String| nodes.iter().any(|node| node.name == **name && node.up);
        Ok(names.iter().find(|name| !is_up(name)).map_or(Ok(()), |name| Err(format!("{name} is unreachable"))))
    })
}

/// Adds the bridge to each node's physical networks, in the scope that currently supplies them.
fn configure(home: &Home, nodes: &[String], bridge: &str) -> anyhow::Result<()> {
    let cell = Cell::from(home);
    let key = PHYSNETS.spec();
    for node in nodes {
        let explained = cell_config::explain(&cell, key, node)?;
        let Some(value) = with_bridge(&explained.value, bridge) else { continue };
        let scope = if explained.winner.is_empty() { Scope::Cell } else { Scope::from_text(&explained.winner) };
        println!("setting {} to {value} ({scope})", key.name);
        cell_config::set(&cell, key, &scope, value)?;
    }
    Ok(())
}

/// Returns `physnets` with the mapping for `bridge` added, or `None` if it is already present.
fn with_bridge(physnets: &str, bridge: &str) -> Option<String> {
    let own = format!("{bridge}:{bridge}");
    let mut all: Vec<&str> = physnets.split(',').map(str::trim).filter(|physnet| !physnet.is_empty()).collect();
    if all.contains(&&*own) {
        return None;
    }
    all.push(&own);
    Some(all.join(", "))
}

fn create(api: &Api, physical: &str) -> anyhow::Result<String> {
    let body = json!({ "network": {
        "name": NAME, "router:external": true, "provider:network_type": "flat", "provider:physical_network": physical,
    }});
    text_at(&api.post(Service::Network, "/networks", &body)?, "/network/id")
}

/// The network's gateway address with its prefix length. Creates the subnet if there is none.
fn gateway(api: &Api, network: &str, tag: &str) -> anyhow::Result<Ipv4Net> {
    let all = api.get(Service::Network, "/subnets")?;
    let all = all["subnets"].as_array().map(Vec::as_slice).unwrap_or_default();
    let own = all.iter().find(|subnet| subnet["network_id"] == network && subnet["ip_version"] == 4);
    let subnet = match own {
        Some(subnet) => subnet.clone(),
        None => {
            let mut taken = node_net::reached_by_host()?;
            taken.extend(all.iter().filter_map(|subnet| subnet["cidr"].as_str()?.parse::<IpNet>().ok()));
            let range = choose(&taken, tag).context("this machine already has routes to every private range")?;
            println!("floating IPs are in {range}");
            create_subnet(api, network, range)?
        }
    };
    let (range, gateway) = (text_at(&subnet, "/cidr")?, text_at(&subnet, "/gateway_ip")?);
    Ok(Ipv4Net::new(gateway.parse()?, range.parse::<Ipv4Net>()?.prefix_len())?)
}

fn create_subnet(api: &Api, network: &str, range: Ipv4Net) -> anyhow::Result<Value> {
    let body = json!({ "subnet": {
        "name": format!("{NAME}-v4"), "network_id": network, "ip_version": 4, "cidr": range, "enable_dhcp": false,
    }});
    Ok(api.post(Service::Network, "/subnets", &body)?["subnet"].take())
}

/// A free private range. The tag is random, so cells on one machine are unlikely to choose the same range, even if
/// one's bridge is absent while the other chooses.
fn choose(taken: &[IpNet], tag: &str) -> Option<Ipv4Net> {
    let free = networks::free_ranges(PREFIX, taken);
    let drawn = tag.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(251).wrapping_add(usize::from(byte)));
    free.get(drawn % free.len().max(1)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_physical_networks_stay_configured() {
        let with = |physnets| with_bridge(physnets, "mainstay-e1cc");
        let own = "mainstay-e1cc:mainstay-e1cc";
        assert_eq!(with("").as_deref(), Some(own));
        assert_eq!(with("lan:br-lan").unwrap(), format!("lan:br-lan, {own}"));
        assert_eq!(with(&format!("lan:br-lan, {own}")), None);
    }

    #[test]
    fn floating_ip_range_avoids_used_ranges() {
        let first = choose(&[], "e1cc").unwrap();
        assert_eq!(first.prefix_len(), PREFIX);
        assert_ne!(choose(&[], "e1cd"), Some(first), "another cell gets another range");
        let taken: Vec<IpNet> = ["10.0.0.0/9", "10.128.0.0/10", "10.192.0.0/11"].map(|net| net.parse().unwrap()).into();
        let beside = choose(&taken, "e1cc").unwrap();
        assert!(beside.network().octets()[1] >= 224, "{beside}");
        assert_eq!(choose(&["0.0.0.0/0".parse().unwrap()], "e1cc"), None);
    }
}

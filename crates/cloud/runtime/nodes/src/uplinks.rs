//! Which nodes can connect the ports of provider networks. Placement, statuses and the upgrade share this one rule.
//!
//! The mapping is read from the store instead of the process's settings, which may lag behind it. So two coordinators
//! never describe a network differently at the same revision, and a step can be replayed.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{Physnets, keys};
use networks::{Network, NetworkId, Port, provider_ports, usage};
use node_spec::trunk;
use placement::Node;
use store::{DecodeError, Reader};

use crate::underlay::{config_scope, has_bridge};

/// Why a node cannot connect a provider network. The message follows the node's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UplinkError {
    /// The node has no mapping, so its ports stay on the overlay.
    #[error("lacks the physical network {0}, which is not in its network.physnets")]
    Unmapped(String),
    /// The physical network, and its bridge.
    #[error("lacks the physical network {0}, whose bridge {1} is missing or down")]
    NoBridge(String, String),
    /// The node cannot tag frames.
    #[error("lacks the kernel module 8021q, which VLANs on the physical network {0} need")]
    NoVlans(String),
}

/// The physical networks that some ports need on their node, and whether each must carry VLANs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Uplinks(BTreeMap<String, bool>);

impl Uplinks {
    /// Those of ports on `networks`.
    pub fn of_networks(
        reader: &Reader<'_>,
        networks: impl IntoIterator<Item = NetworkId>,
    ) -> Result<Uplinks, DecodeError> {
        let mut uplinks = Uplinks::default();
        for network in networks {
            uplinks.add_network(reader, network)?;
        }
        Ok(uplinks)
    }

    /// That of one port. A direct port bypasses its host's bridges.
    pub fn of_port(reader: &Reader<'_>, port: &Port) -> Result<Uplinks, DecodeError> {
        Uplinks::of_networks(reader, (!port.is_direct).then_some(port.network))
    }

    /// Adds that of a port on `network`.
    pub fn add_network(&mut self, reader: &Reader<'_>, network: NetworkId) -> Result<(), DecodeError> {
        if let Some((network, _)) = reader.shared::<Network>(&network)?
            && let Some(provider) = &network.provider
        {
            *self.0.entry(provider.physical.clone()).or_default() |= provider.vlan.is_some();
        }
        Ok(())
    }

    /// Whether every node will do.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Rejects a node that lacks one of them.
    pub fn check(&self, reader: &Reader<'_>, node: &Node) -> Result<(), UplinkError> {
        for (physical, has_vlans) in &self.0 {
            let mapping = read_mapping(reader, node);
            let bridge = mapping.bridge(physical).ok_or_else(|| UplinkError::Unmapped(physical.clone()))?;
            if !has_bridge(node, bridge) {
                return Err(UplinkError::NoBridge(physical.clone(), bridge.to_owned()));
            }
            if *has_vlans && node.facts.contains_key(trunk::MISSING_FACT) {
                return Err(UplinkError::NoVlans(physical.clone()));
            }
        }
        Ok(())
    }

    /// The same by the node's name. An unknown node has no physical network.
    pub fn check_named(&self, reader: &Reader<'_>, node: &str) -> Result<(), UplinkError> {
        let Some(physical) = self.0.keys().next() else { return Ok(()) };
        match reader.shared::<Node>(node) {
            Ok(Some((node, _))) => self.check(reader, &node),
            Ok(None) | Err(_) => Err(UplinkError::Unmapped(physical.clone())),
        }
    }

    /// The nodes that a scheduler must not propose, each with the reason.
    pub fn find_disconnected_nodes(&self, reader: &Reader<'_>) -> BTreeMap<String, String> {
        if self.is_empty() {
            return BTreeMap::new();
        }
        // A recording then has the result, instead of the records of all nodes.
        let pairs: Vec<String> = world::inputs::read("nodes without the physical networks", || {
            let nodes = reader.all::<Node>().flatten().filter(|(node, _)| !node.is_retired());
            let refused = nodes.filter_map(|(node, _)| {
                let error = self.check(reader, &node).err()?;
                Some([node.name, format!("it {error}")])
            });
            refused.flatten().collect()
        });
        let mut texts = pairs.into_iter();
        std::iter::from_fn(|| texts.next().zip(texts.next())).collect()
    }
}

fn read_mapping(reader: &Reader<'_>, node: &Node) -> Physnets {
    config::source::value_at(reader, &keys::PHYSNETS, &config_scope(node))
}

/// The bridge in the desired state of `node`. It need not exist: the agent connects it when it appears, also without the
/// control plane.
pub(crate) fn find_desired_bridge(reader: &Reader<'_>, node: &str, physical: &str) -> Option<String> {
    let (node, _) = reader.shared::<Node>(node).ok()?.filter(|_| provider_ports::has_uplinks(reader))?;
    read_mapping(reader, &node).bridge(physical).map(str::to_owned)
}

/// Whether `port` is on a provider network, and its node does not connect it to the site.
pub fn is_disconnected(reader: &Reader<'_>, port: &Port) -> Result<bool, DecodeError> {
    let uplinks = Uplinks::of_port(reader, port)?;
    if uplinks.is_empty() {
        return Ok(false);
    }
    let node = networks::trunk::node_of(reader, port)?;
    Ok(node.is_some_and(|node| !provider_ports::has_uplinks(reader) || uplinks.check_named(reader, &node).is_err()))
}

/// A provider network that has ports on nodes without its physical network.
#[derive(Debug)]
pub struct DisconnectedNetwork {
    /// The network.
    pub network: Arc<Network>,
    /// Those nodes.
    pub nodes: BTreeMap<String, UplinkError>,
}

/// All such networks. The cost depends on the number of their nodes and trunks, not of their ports.
pub fn find_disconnected_networks(reader: &Reader<'_>) -> Result<Vec<DisconnectedNetwork>, DecodeError> {
    let mut found = Vec::new();
    for id in provider_ports::list_networks(reader) {
        let Some((network, _)) = reader.shared::<Network>(&id)? else { continue };
        let uplinks = Uplinks::of_networks(reader, [id])?;
        let with_error = |node: String| uplinks.check_named(reader, &node).err().map(|error| (node, error));
        let nodes: BTreeMap<_, _> = usage::nodes(reader, id).into_iter().filter_map(with_error).collect();
        if !nodes.is_empty() {
            found.push(DisconnectedNetwork { network, nodes });
        }
    }
    Ok(found)
}

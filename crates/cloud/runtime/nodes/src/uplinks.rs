//! Which nodes can connect the ports of provider networks. Placement and statuses share this one rule.
//!
//! The mapping is read from the store instead of the process's settings, which may lag behind it. So two coordinators
//! never describe a network differently at the same revision, and a step can be replayed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::{Physnets, Scope, keys};
use networks::{Network, NetworkId, Port, provider_ports, usage};
use node_spec::trunk;
use placement::Node;
use store::{DecodeError, Entry, Key, Reader};

use crate::underlay::{config_scope, has_bridge};

/// The fact that lists the bridges which are up, but have no NIC with a carrier.
const DISCONNECTED_BRIDGES: &str = "disconnected_bridges";

/// Why a node cannot connect a provider network. The message follows the node's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UplinkError {
    /// The node has no mapping, so its ports stay on the overlay.
    #[error("lacks the physical network {0}, which is not in its network.physnets")]
    Unmapped(String),
    /// The physical network, and its bridge.
    #[error("lacks the physical network {0}, whose bridge {1} is missing, is down or has no connected NIC")]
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
        for (physical, needs_vlans) in &self.0 {
            let mapping = read_mapping(reader, node);
            let bridge = mapping.bridge(physical).ok_or_else(|| UplinkError::Unmapped(physical.clone()))?;
            if !is_connected(node, bridge) {
                return Err(UplinkError::NoBridge(physical.clone(), bridge.to_owned()));
            }
            if *needs_vlans && !has_vlans(node) {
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

    /// The names of the physical networks.
    pub fn list_names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Whether one of them must carry VLANs.
    pub fn needs_vlans(&self) -> bool {
        self.0.values().any(|needs_vlans| *needs_vlans)
    }
}

fn is_connected(node: &Node, bridge: &str) -> bool {
    let mut disconnected = node.facts.get(DISCONNECTED_BRIDGES).into_iter().flat_map(|all| all.split(','));
    has_bridge(node, bridge) && disconnected.all(|other| other != bridge)
}

/// Whether `node` can tag frames.
pub fn has_vlans(node: &Node) -> bool {
    !node.facts.contains_key(trunk::MISSING_FACT)
}

/// The values of `network.physnets`, for a process that follows the store's changes instead of reading a view.
#[derive(Debug, Default)]
pub struct PhysnetMappings(BTreeMap<Scope, Physnets>);

impl PhysnetMappings {
    /// Applies one change of the store. Returns its scope if it is a mapping.
    pub fn apply(&mut self, key: &Key, entry: Option<&Entry>) -> Option<Scope> {
        let scope = config::source::parse_scope(key, keys::PHYSNETS.spec())?;
        match entry.and_then(config::source::decode_value) {
            Some(mapping) => self.0.insert(scope.clone(), mapping),
            None => self.0.remove(&scope),
        };
        Some(scope)
    }

    /// The mapping of the most specific scope that covers `node`.
    pub fn find(&self, node: &Node) -> Option<&Physnets> {
        let location = config_scope(node);
        location.scopes().find_map(|scope| self.0.get(&scope))
    }

    /// The physical networks whose bridge on `node` is connected.
    pub fn list_connected(&self, node: &Node) -> Vec<String> {
        let mapped = self.find(node).into_iter().flat_map(Physnets::all);
        mapped.filter(|(_, bridge)| is_connected(node, bridge)).map(|(name, _)| name.to_owned()).collect()
    }
}

fn read_mapping(reader: &Reader<'_>, node: &Node) -> Physnets {
    config::source::value_at(reader, &keys::PHYSNETS, &config_scope(node))
}

/// The bridge in the desired state of `node`. It need not exist: the agent connects it when it appears, also without the
/// control plane.
pub(crate) fn find_desired_bridge(reader: &Reader<'_>, node: &str, physical: &str) -> Option<String> {
    let (node, _) = reader.shared::<Node>(node).ok()??;
    read_mapping(reader, &node).bridge(physical).map(str::to_owned)
}

/// Whether `port` is on a provider network, and its node lacks the physical network.
pub fn is_disconnected(reader: &Reader<'_>, port: &Port) -> Result<bool, DecodeError> {
    let uplinks = Uplinks::of_port(reader, port)?;
    if uplinks.is_empty() {
        return Ok(false);
    }
    let node = networks::trunk::node_of(reader, port)?;
    Ok(node.is_some_and(|node| uplinks.check_named(reader, &node).is_err()))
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
    // Many VLANs share a physical network, so each node is checked once for all of them.
    let mut verdicts: BTreeMap<Uplinks, BTreeMap<String, Option<UplinkError>>> = BTreeMap::new();
    for id in provider_ports::list_networks(reader) {
        let Some((network, _)) = reader.shared::<Network>(&id)? else { continue };
        let uplinks = Uplinks::of_networks(reader, [id])?;
        let known = verdicts.entry(uplinks.clone()).or_default();
        let with_error = |node: String| {
            let error = known.entry(node.clone()).or_insert_with(|| uplinks.check_named(reader, &node).err());
            Some((node, error.clone()?))
        };
        let nodes: BTreeMap<_, _> = usage::nodes(reader, id).into_iter().filter_map(with_error).collect();
        if !nodes.is_empty() {
            found.push(DisconnectedNetwork { network, nodes });
        }
    }
    Ok(found)
}

/// Those of `nodes` that have a disconnected port. A network's nodes are read only if one of `nodes` lacks its physical
/// network.
pub fn select_disconnected_nodes<'n>(reader: &Reader<'_>, nodes: &[&'n str]) -> BTreeSet<&'n str> {
    let mut found = BTreeSet::new();
    if nodes.is_empty() {
        return found;
    }
    let mut lacking: BTreeMap<Uplinks, BTreeSet<&'n str>> = BTreeMap::new();
    for network in provider_ports::list_networks(reader) {
        // An unreadable record is a problem of its own.
        let Ok(uplinks) = Uplinks::of_networks(reader, [network]) else { continue };
        let suspects = lacking.entry(uplinks).or_insert_with_key(|uplinks| {
            nodes.iter().copied().filter(|node| uplinks.check_named(reader, node).is_err()).collect()
        });
        if !suspects.is_empty() {
            found.extend(usage::nodes(reader, network).iter().filter_map(|node| suspects.get(node.as_str()).copied()));
        }
    }
    found
}

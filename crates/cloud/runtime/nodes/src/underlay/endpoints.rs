//! The underlay addresses and keys of all nodes, as the push of network state needs them.
//!
//! A node's record is sent with the port locations of its networks, so only to nodes that share a network
//! or a router with it.

use std::collections::{BTreeMap, BTreeSet};

use config::{Settings, keys};
use node_spec::Underlay;
use node_spec::underlay::{NodeAddress, Peers, SIMULATED_ADDRESS, write_peer};
use placement::Node;
use proto::release::Format;
use store::{Batch, DecodeError, Reader, Record, Revision};

use super::facts::{BRIDGES, KEY, is_encrypted};

/// The overhead of WireGuard over IPv6.
pub(super) const WIREGUARD_BYTES: u64 = 80;

/// The settings that a node's underlay description depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnderlayMode {
    is_encrypted: bool,
    tunnel_mtu: Option<u16>,
    may_isolate_tunnel: bool,
    unencrypted_mtu: Option<u16>,
}

/// The current mode.
pub(crate) fn mode(settings: &Settings) -> UnderlayMode {
    let is_encrypted = is_encrypted(settings);
    let mtu = settings.get(&keys::UNDERLAY_MTU);
    let may_change_devices = settings.format() >= Format::V5;
    UnderlayMode {
        is_encrypted,
        tunnel_mtu: u16::try_from(mtu.saturating_sub(WIREGUARD_BYTES)).ok().filter(|_| is_encrypted),
        may_isolate_tunnel: is_encrypted && may_change_devices,
        unencrypted_mtu: u16::try_from(mtu).ok().filter(|_| !is_encrypted && may_change_devices),
    }
}

/// The nodes that a commit has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EndpointChanges {
    /// Those with another address or key.
    pub(crate) endpoints: Vec<String>,
    /// Those with other bridges, or in another zone, whose configuration may name others.
    pub(crate) bridges: Vec<String>,
    /// Those whose own endpoints may differ.
    pub(crate) own: Vec<String>,
}

#[derive(Debug)]
struct NodeEndpoint {
    address: Option<NodeAddress>,
    bridges: Option<String>,
    zone: String,
    /// Its packed record.
    record: Vec<u8>,
    /// The revision in that record.
    revision: u64,
}

/// The nodes that can be peers of each other: either all are simulated or none, and with encryption all have keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Mesh {
    is_simulated: bool,
    is_encrypted: bool,
}

fn meshes(address: Option<NodeAddress>) -> impl Iterator<Item = Mesh> {
    address.into_iter().flat_map(|address| {
        let modes = [false].into_iter().chain(address.key.map(|_| true));
        modes.map(move |is_encrypted| Mesh { is_simulated: address.is_simulated, is_encrypted })
    })
}

/// The underlay endpoints of nodes, from their records.
#[derive(Debug, Default)]
pub(crate) struct Endpoints {
    nodes: BTreeMap<String, NodeEndpoint>,
    meshes: BTreeMap<Mesh, BTreeSet<String>>,
}

impl Endpoints {
    /// Builds it from this state.
    pub(crate) fn open(reader: &Reader<'_>) -> Result<Endpoints, DecodeError> {
        let mut endpoints = Endpoints::default();
        for found in reader.all::<Node>() {
            let (node, revision) = found?;
            endpoints.note(&node, revision, &mut EndpointChanges::default());
        }
        Ok(endpoints)
    }

    /// Applies one commit.
    pub(crate) fn apply(&mut self, batch: &Batch) -> EndpointChanges {
        let mut changes = EndpointChanges::default();
        for event in batch.events.iter().filter(|event| event.key.as_bytes().starts_with(Node::TABLE.as_bytes())) {
            // Nodes are retired, not deleted. An undecodable record counts as unchanged.
            if let Some(Ok(node)) = event.entry.as_ref().and_then(store::Entry::record).map(|it| Node::decode(it)) {
                self.note(&node, batch.revision, &mut changes);
            }
        }
        changes
    }

    fn note(&mut self, node: &Node, revision: Revision, changes: &mut EndpointChanges) {
        let (name, address) = (&node.name, address_of(node));
        let bridges = node.facts.get(BRIDGES).filter(|_| !node.is_retired()).cloned();
        let fresh =
            || NodeEndpoint { address: None, bridges: None, zone: node.zone.clone(), record: Vec::new(), revision: 0 };
        let known = self.nodes.entry(name.clone()).or_insert_with(fresh);
        if known.bridges != bridges || known.zone != node.zone {
            known.bridges = bridges;
            known.zone.clone_from(&node.zone);
            changes.bridges.push(name.clone());
        }
        if known.address == address && !known.record.is_empty() {
            return;
        }
        let before = std::mem::replace(&mut known.address, address);
        known.record.clear();
        known.revision = revision.as_u64();
        write_peer(name, revision.as_u64(), address.as_ref(), &mut known.record);
        changes.endpoints.push(name.clone());
        changes.own.push(name.clone());
        let (had, has): (BTreeSet<Mesh>, BTreeSet<Mesh>) = (meshes(before).collect(), meshes(address).collect());
        for mesh in had.symmetric_difference(&has) {
            let members = self.meshes.entry(*mesh).or_default();
            members.remove(name);
            // A single other member gains or loses its only possible peer.
            if members.len() == 1 {
                let other = members.first().filter(|other| !changes.own.contains(other)).cloned();
                changes.own.extend(other);
            }
            if has.contains(mesh) {
                members.insert(name.clone());
            }
        }
    }

    /// The nodes with an address that is not simulated; `None`: there are none.
    pub(crate) fn real_nodes(&self) -> Option<&BTreeSet<String>> {
        self.meshes.get(&Mesh { is_simulated: false, is_encrypted: false }).filter(|members| !members.is_empty())
    }

    /// The nodes that can be peers of `node`, apart from encryption: real nodes cannot reach simulated ones.
    pub(crate) fn list_possible_peers(&self, node: &str) -> Option<&BTreeSet<String>> {
        let is_simulated = self.nodes.get(node)?.address?.is_simulated;
        self.meshes.get(&Mesh { is_simulated, is_encrypted: false })
    }

    /// Appends the packed record of `node`, if the node is known.
    pub(crate) fn write_peer(&self, node: &str, into: &mut Vec<u8>) {
        if let Some(known) = self.nodes.get(node) {
            into.extend_from_slice(&known.record);
        }
    }

    /// Whether the address or key of `node` may have changed after `revision`.
    pub(crate) fn is_newer(&self, node: &str, revision: u64) -> bool {
        self.nodes.get(node).is_some_and(|known| known.revision > revision)
    }

    /// The underlay description for `node` as of `revision`. Unencrypted traffic is allowed only if an operator has
    /// turned encryption off.
    pub(crate) fn underlay_for(&self, node: &str, settings: &Settings, revision: u64) -> Underlay {
        let UnderlayMode { is_encrypted, tunnel_mtu, may_isolate_tunnel, unencrypted_mtu } = mode(settings);
        let address = |name: &str| self.nodes.get(name)?.address;
        let peer = |name: &str| address(name)?.peer(is_encrypted);
        let is_simulated = address(node).is_some_and(|address| address.is_simulated);
        // Without a possible peer, avoid creating devices that could fail.
        let members = self.meshes.get(&Mesh { is_simulated, is_encrypted }).filter(|members| members.len() > 1);
        let own = members.and_then(|_| peer(node));
        let peers = Peers::of_networks(own.as_ref(), is_simulated);
        let tunnel_port = own.as_ref().and_then(|own| Some(own.tunnel.as_ref()?.endpoint.port()));
        Underlay {
            revision,
            own: own.map(|own| own.vxlan_endpoint),
            tunnel_port,
            tunnel_mtu,
            may_isolate_tunnel,
            unencrypted_mtu,
            peers,
        }
    }
}

/// A node's VXLAN endpoint has the address and the port number of its agent. An isolated node has none.
fn address_of(node: &Node) -> Option<NodeAddress> {
    if node.facts.contains_key(node_spec::lease::ISOLATED_FACT) {
        return None;
    }
    match node.facts.get(SIMULATED_ADDRESS) {
        Some(fact) => NodeAddress::from_simulated_fact(fact).filter(|_| !node.is_retired()),
        None => {
            let key = node.facts.get(KEY).and_then(|key| NodeAddress::parse_key(key));
            Some(NodeAddress { endpoint: node.endpoint.parse().ok()?, key, is_simulated: false })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node_spec::underlay::decode_peers;
    use proto::coordinator::v1::SessionRequest;
    use store::{KeyRange, View};

    use super::*;
    use crate::enrol::{enrol, retire};

    #[test]
    fn a_new_key_changes_only_its_own_node() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), placement::indexes()).await.unwrap();
            let current = Settings::defaults();
            let report = async |name: &str, key: u8, is_simulated: bool| {
                let fact = NodeAddress::simulated_fact("[2001:db8::1]:4789".parse().unwrap(), &[key; 32]);
                let fact = match is_simulated {
                    true => (SIMULATED_ADDRESS.to_owned(), fact),
                    false => (KEY.to_owned(), fact.split_once(' ').unwrap().1.to_owned()),
                };
                let (endpoint, facts) = ("192.0.2.1:5010".into(), [fact].into());
                let request = SessionRequest { endpoint, facts, ..SessionRequest::default() };
                enrol(&world, &view, &current, name, &request).await.unwrap();
            };
            let mut seen = view.revision();
            let mut own_changes = async |endpoints: &mut Endpoints| {
                let newest = view.read(|reader| reader.revision()).await.unwrap();
                let mut watch = view.store().watch(&KeyRange::all(), seen).await.unwrap();
                let mut own = Vec::new();
                while seen < newest {
                    for batch in watch.next().await.unwrap() {
                        seen = batch.revision;
                        own.extend(endpoints.apply(&batch).own);
                    }
                }
                own
            };
            let mut endpoints = Endpoints::default();
            report("a", 1, false).await;
            report("fake", 2, true).await;
            assert_eq!(own_changes(&mut endpoints).await, ["a", "fake"]);
            assert_eq!(endpoints.underlay_for("a", &current, 1).own, None, "a simulated node is no peer of a real one");
            report("b", 3, false).await;
            assert_eq!(own_changes(&mut endpoints).await, ["b", "a"]);
            report("c", 4, false).await;
            report("a", 5, false).await;
            assert_eq!(own_changes(&mut endpoints).await, ["c", "a"]);

            let own = endpoints.underlay_for("a", &current, 1);
            assert_eq!((own.tunnel_port, own.peers.iter().count()), (Some(5011), 0));
            assert_eq!(own.tunnel_mtu, Some(1420));
            let mut packed = Vec::new();
            ["b", "unknown"].iter().for_each(|name| endpoints.write_peer(name, &mut packed));
            assert_eq!(decode_peers(&packed).unwrap().iter().map(|it| &**it.name()).collect::<Vec<_>>(), ["b"]);

            let mut moved = view.read(|reader| reader.get::<Node>("b").unwrap().unwrap().0).await.unwrap();
            moved.zone = "other".to_owned();
            let mut changes = EndpointChanges::default();
            endpoints.note(&moved, view.revision(), &mut changes);
            assert_eq!(changes, EndpointChanges { bridges: vec!["b".to_owned()], ..EndpointChanges::default() });

            retire(&view, "b").await.unwrap();
            retire(&view, "c").await.unwrap();
            assert_eq!(own_changes(&mut endpoints).await, ["b", "c", "a"]);
            assert_eq!(endpoints.underlay_for("a", &current, 1).own, None);
        });
    }
}

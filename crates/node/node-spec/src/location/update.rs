//! An update of a network's ports, validated but still packed, and its messages.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use proto::agent::v1 as message;

use super::batch::PortBatch;
use super::block::{PortLocation, Record, text};
use super::ports::PortTable;
use crate::ids::{NetworkId, PortId};
use crate::message::{DecodeError, Result, all, decode_error, id};
use crate::packed::{self, LocationWriter, PackedAddresses, PackedPort};
use crate::router_nodes::RouterNodeUpdate;
use crate::summary::LocationSummary;
use crate::underlay::{PeerRecord, decode_peers};

/// The state that an update applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateBase {
    /// None: it lists all ports.
    Complete,
    /// A copy that has at least this revision.
    Since(u64),
}

/// The part of an update that concerns the network's routers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouterUpdates {
    /// All routers, each with all indexes.
    Complete(Vec<RouterNodeUpdate>),
    /// The indexes that have changed.
    Changed(Vec<RouterNodeUpdate>),
    /// From a saved snapshot of format 2, where the description of a router lists its nodes.
    Absent,
}

/// An update of a network's ports on other nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct LocationUpdate {
    /// The network.
    pub network: NetworkId,
    /// The state that it applies to.
    pub base: UpdateBase,
    /// The revision of the cell state that it was read at.
    pub revision: u64,
    /// The nodes that have joined the network, or changed their endpoints.
    pub peers: Vec<PeerRecord>,
    /// The indexes of the network's nodes in its routers.
    pub routers: RouterUpdates,
    /// The positions of the receiver among the names. Its own ports count as removed.
    receiver: Vec<usize>,
    /// Whether the ports are known to be ordered by id, without duplicates.
    is_ordered: bool,
    /// The ports that arrived as blocks. They are not in its [`Content`].
    pub(super) batch: PortBatch,
    packed: message::LocationUpdate,
}

impl Eq for LocationUpdate {}

/// The unpacked content of an update.
pub(super) struct Content<'a> {
    /// Its ports on other nodes, ordered by id and without duplicates.
    pub(super) records: Vec<Record<'a>>,
    /// The ids of all its other ports, likewise.
    pub(super) removed: Vec<PortId>,
    /// The nodes of the records, each with their number.
    pub(super) nodes: Vec<(&'a str, u32)>,
}

/// Packs records, with each name once.
#[derive(Default)]
struct Packer {
    writer: LocationWriter,
    names: BTreeMap<Vec<u8>, usize>,
}

impl Packer {
    fn name(&mut self, name: &[u8]) -> usize {
        if let Some(position) = self.names.get(name) {
            return *position;
        }
        let position = self.writer.name(text(name));
        self.names.insert(name.to_vec(), position);
        position
    }

    fn push(&mut self, record: Record<'_>) {
        let [node, project, domain] = [record.node, record.project, record.domain].map(|name| self.name(name));
        let (addresses, host_name) =
            (PackedAddresses::new(record.addresses).unwrap_or_default(), text(record.host_name));
        self.writer.push(&PackedPort {
            port: record.port,
            mac: record.mac,
            node,
            project,
            domain,
            addresses,
            host_name,
        });
    }

    fn finish(self, network: NetworkId, base: UpdateBase, revision: u64) -> LocationUpdate {
        let since = match base {
            UpdateBase::Complete => 0,
            UpdateBase::Since(since) => since,
        };
        let packed = self.writer.finish(network, since, revision);
        let routers = if since == 0 { RouterUpdates::Complete(Vec::new()) } else { RouterUpdates::Changed(Vec::new()) };
        LocationUpdate {
            network,
            base,
            revision,
            peers: Vec::new(),
            routers,
            receiver: Vec::new(),
            is_ordered: false,
            batch: PortBatch::default(),
            packed,
        }
    }
}

impl LocationUpdate {
    /// An update with these ports and removals.
    pub fn new(
        network: NetworkId,
        base: UpdateBase,
        revision: u64,
        ports: &[PortLocation],
        removed: &[PortId],
    ) -> LocationUpdate {
        let (mut packer, mut addresses) = (Packer::default(), Vec::new());
        for location in ports {
            addresses.clear();
            packed::pack_addresses(location.addresses.iter().copied(), &mut addresses);
            packer.push(Record {
                port: location.port,
                mac: location.mac,
                node: location.node.as_bytes(),
                addresses: &addresses,
                host_name: location.host_name.as_bytes(),
                domain: location.domain.as_bytes(),
                project: location.project.as_bytes(),
            });
        }
        removed.iter().for_each(|port| packer.writer.remove(*port));
        packer.finish(network, base, revision)
    }

    /// The complete update that reproduces `ports`.
    pub fn of_table(network: NetworkId, revision: u64, ports: &PortTable) -> LocationUpdate {
        let mut packer = Packer::default();
        ports.blocks.iter().for_each(|block| block.read(block.live, |_, record| packer.push(record)));
        packer.finish(network, UpdateBase::Complete, revision)
    }

    /// Validates a message for the node `receiver`.
    pub fn decode(mut packed: message::LocationUpdate, receiver: &str) -> Result<LocationUpdate> {
        let (mut is_ordered, mut previous) = (true, None);
        for port in packed::ports(&packed) {
            let id = Some(port?.port.as_uuid().as_u128());
            is_ordered &= std::mem::replace(&mut previous, id) < id;
        }
        packed::removed(&packed).map(|_| ())?;
        let batch = match &packed.batch {
            None => Some(PortBatch::default()),
            // A port in both forms would be stored twice.
            Some(batch) => PortBatch::decode(batch, receiver).filter(|_| packed.ports.is_empty()),
        };
        let batch = batch.ok_or_else(|| decode_error("a malformed batch of ports"))?;
        let routers = all(std::mem::take(&mut packed.routers))?;
        let is_all = std::mem::take(&mut packed.has_all_routers);
        let names = packed.names.iter().enumerate();
        Ok(LocationUpdate {
            network: NetworkId::from_uuid(id(&packed.network)?),
            base: if packed.since == 0 { UpdateBase::Complete } else { UpdateBase::Since(packed.since) },
            revision: packed.revision,
            peers: decode_peers(&packed.peers)?,
            routers: if is_all { RouterUpdates::Complete(routers) } else { RouterUpdates::Changed(routers) },
            receiver: names.filter(|(_, name)| *name == receiver).map(|(position, _)| position).collect(),
            is_ordered,
            batch,
            packed,
        })
    }

    /// The summary that a copy must match, if the update does not list removals.
    pub fn summary(&self) -> Option<LocationSummary> {
        LocationSummary::find_in(&self.packed)
    }

    /// Its message.
    pub fn into_message(self) -> message::LocationUpdate {
        let (routers, has_all_routers) = match self.routers {
            RouterUpdates::Complete(routers) => (routers, true),
            RouterUpdates::Changed(routers) => (routers, false),
            RouterUpdates::Absent => (Vec::new(), false),
        };
        let routers = routers.into_iter().map(Into::into).collect();
        message::LocationUpdate { routers, has_all_routers, ..self.packed }
    }

    pub(super) fn content(&self) -> Content<'_> {
        let ports = packed::ports(&self.packed).flatten();
        if self.is_ordered {
            return self.content_of(ports);
        }
        let mut ports: Vec<_> = ports.collect();
        ports.sort_by_key(|port| port.port);
        ports.dedup_by_key(|port| port.port);
        self.content_of(ports.into_iter())
    }

    fn content_of<'a>(&'a self, ordered: impl Iterator<Item = PackedPort<'a>>) -> Content<'a> {
        let mut nodes: Vec<(&str, u32)> = self.packed.names.iter().map(|name| (name.as_str(), 0)).collect();
        let mut removed: Vec<PortId> = packed::removed(&self.packed).into_iter().flatten().collect();
        // A packed port has at least 32 bytes, if it has an address.
        let mut records = Vec::with_capacity(self.packed.ports.len() / 32);
        for port in ordered {
            if self.receiver.contains(&port.node) {
                removed.push(port.port);
                continue;
            }
            nodes[port.node].1 += 1;
            records.push(Record::from_packed(&port, &self.packed.names));
        }
        removed.sort_unstable();
        removed.dedup();
        nodes.retain(|(_, ports)| *ports > 0);
        Content { records, removed, nodes }
    }
}

impl TryFrom<message::PortLocation> for PortLocation {
    type Error = DecodeError;
    fn try_from(location: message::PortLocation) -> Result<PortLocation> {
        let address = |octets: &Bytes| match octets.len() {
            4 => <[u8; 4]>::try_from(&**octets).map(IpAddr::from).map_err(|_| decode_error("an address")),
            _ => <[u8; 16]>::try_from(&**octets)
                .map(IpAddr::from)
                .map_err(|_| decode_error(format!("an address of {} bytes", octets.len()))),
        };
        Ok(PortLocation {
            port: PortId::from_uuid(id(&location.port)?),
            node: location.node.into(),
            mac: <[u8; 6]>::try_from(&*location.mac)
                .map_err(|_| decode_error("a MAC address that is not 6 bytes long"))?,
            addresses: location.addresses.iter().map(address).collect::<Result<_>>()?,
            host_name: location.host_name,
            domain: location.domain,
            project: location.project,
        })
    }
}

/// Decodes a network in a saved snapshot of format 2, which lists all its ports.
impl TryFrom<message::NetworkPortLocations> for LocationUpdate {
    type Error = DecodeError;
    fn try_from(update: message::NetworkPortLocations) -> Result<LocationUpdate> {
        let network = NetworkId::from_uuid(id(&update.network)?);
        let ports: Vec<PortLocation> = all(update.ports)?;
        let update = LocationUpdate::new(network, UpdateBase::Complete, update.revision, &ports, &[]);
        Ok(LocationUpdate { routers: RouterUpdates::Absent, ..update })
    }
}

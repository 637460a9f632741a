//! Wire descriptions of networks, ports and routers for a node. Each carries the revision of its source state.

use std::collections::{BTreeMap, BTreeSet};

use config::Settings;
use networks::node::Describer;
use networks::router_nodes::KnownIndex;
use networks::{NetError, NetworkId, Port, PortId, RouterId, trunk};
use node_spec::message::bytes;
use node_spec::{Documents, VersionedState};
use prost::Message;
use proto::agent::v1 as wire;
use store::Reader;

use crate::{underlay, uplinks};

/// A message gets no further port once its ports have this size. One port may have hundreds of KiB of user data, files and
/// rules, and an agent refuses a call of more than 4 MiB that it has to queue.
const PORT_BYTES_AT_ONCE: usize = 1024 * 1024;

/// Returns the metadata documents for the guest of a port. Implemented by the `servers` crate.
pub type MetadataOf = fn(&Reader<'_>, &Port) -> Documents;

/// A network, for the `node` that receives the description. `None` if it was deleted.
pub fn network(
    reader: &Reader<'_>,
    describer: &mut Describer<'_>,
    node: &str,
    network: NetworkId,
) -> Result<Option<wire::NetworkState>, NetError> {
    let network = describer.network(network, node, |physical| uplinks::find_desired_bridge(reader, node, physical))?;
    Ok(network.map(|network| (&VersionedState::new(reader.revision().as_u64(), network)).into()))
}

/// A port. `None` if it has no guest.
pub fn port(
    reader: &Reader<'_>,
    describer: &mut Describer<'_>,
    port: &Port,
    metadata: Documents,
) -> Result<Option<wire::PortState>, NetError> {
    let port = describer.port(port, metadata)?;
    Ok(port.map(|port| (&VersionedState::new(reader.revision().as_u64(), port)).into()))
}

/// Adds the subports of the trunk parents among `nics` to the ports of a command, and their networks to its networks.
pub fn add_subports(
    reader: &Reader<'_>,
    describer: &mut Describer<'_>,
    node: &str,
    nics: &[Port],
    (networks, ports): (&mut Vec<wire::NetworkState>, &mut Vec<wire::PortState>),
) -> Result<(), NetError> {
    let mut further = BTreeSet::new();
    for subport in trunk::subports_of_all(reader, nics)? {
        ports.extend(port(reader, describer, &subport, Documents::default())?);
        let is_described = nics.iter().any(|nic| !nic.is_direct && nic.network == subport.network);
        if !is_described && further.insert(subport.network) {
            networks.extend(network(reader, describer, node, subport.network)?);
        }
    }
    Ok(())
}

/// The descriptions of routers for `node`.
pub(crate) fn routers(
    reader: &Reader<'_>,
    node: &str,
    routers: &BTreeMap<RouterId, KnownIndex>,
    settings: &Settings,
) -> Result<Vec<wire::RouterState>, NetError> {
    let mut describer = Describer::new(reader);
    let bridge = |node: &str, physical: &str| underlay::bridge(reader, settings, node, physical);
    let described =
        routers.iter().map(|(id, list)| describer.router(*id, node, *list, bridge)).filter_map(Result::transpose);
    described.map(|router| Ok((&VersionedState::new(reader.revision().as_u64(), router?)).into())).collect()
}

/// A port in a push.
#[derive(Clone, Copy)]
pub(crate) struct PushedPort {
    pub(crate) id: PortId,
    /// Whether the node probably has it, so that a summary suffices.
    pub(crate) allows_summary: bool,
    /// Whether the node did not know its guest at the last push, and so may have dropped its network too.
    pub(crate) was_unknown: bool,
}

/// The networks and ports of one message.
#[derive(Default)]
pub(crate) struct NodeDescriptions {
    pub(crate) networks: Vec<wire::NetworkState>,
    pub(crate) ports: Vec<wire::PortState>,
    pub(crate) port_summaries: Vec<wire::PortSummary>,
    /// How many of the requested ports are described or omitted. The others need a further message.
    pub(crate) ports_handled: usize,
}

/// The descriptions of networks for `node`, and of the first ports, as many as fit in a message. Deleted and migrated ones
/// are omitted: a node receives only its own.
pub(crate) fn on_node(
    reader: &Reader<'_>,
    node: &str,
    networks: &BTreeSet<NetworkId>,
    ports: &[PushedPort],
    metadata: MetadataOf,
) -> Result<NodeDescriptions, NetError> {
    let mut describer = Describer::new(reader);
    let mut networks = networks.clone();
    let mut described = Vec::with_capacity(ports.len());
    let mut port_summaries = Vec::new();
    let mut ports_handled = 0;
    let mut port_bytes = 0;
    while port_bytes < PORT_BYTES_AT_ONCE
        && let Some(PushedPort { id, allows_summary, was_unknown }) = ports.get(ports_handled)
    {
        ports_handled += 1;
        let Some((found, modified)) = reader.shared::<Port>(id)? else { continue };
        if trunk::node_of(reader, &found)?.as_deref() != Some(node) {
            continue;
        }
        if *allows_summary && let Some(since) = describer.find_last_write(&found, modified)? {
            port_summaries.push(wire::PortSummary {
                port: bytes(id.as_uuid()),
                network: bytes(found.network.as_uuid()),
                since: since.as_u64(),
                revision: reader.revision().as_u64(),
            });
            continue;
        }
        // No command may have described the network of a subport. One that was in flight while the node's mapping changed
        // has an outdated uplink.
        if *was_unknown || found.subport().is_some() || describer.is_provider(found.network)? {
            networks.insert(found.network);
        }
        if let Some(state) = port(reader, &mut describer, &found, metadata(reader, &found))? {
            port_bytes += state.encoded_len();
            described.push(state);
        }
    }
    let networks = networks.iter().map(|id| network(reader, &mut describer, node, *id));
    let networks = networks.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()?;
    Ok(NodeDescriptions { networks, ports: described, port_summaries, ports_handled })
}

//! Wire descriptions of networks, ports and groups for a node. Each carries the revision of its source state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::Settings;
use ipnet::IpNet;
use networks::affected::{NodeChanges, Tracker};
use networks::node::Describer;
use networks::{GroupId, NetError, NetworkId, Port, PortId, RouterId};
use node_spec::{Documents, GroupState, PortLocation, PortLocations, VersionedState};
use proto::agent::v1 as wire;
use store::{Reader, Revision};

use crate::underlay;

/// Returns the metadata documents for the guest of a port. Implemented by the `servers` crate.
pub type MetadataOf = fn(&Reader<'_>, &Port) -> Documents;

/// A network. `None` if it was deleted.
pub fn network(
    reader: &Reader<'_>,
    describer: &mut Describer<'_>,
    network: NetworkId,
) -> Result<Option<wire::NetworkState>, NetError> {
    let network = describer.network(network)?;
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

/// Location updates for ports on nodes other than `node`, as of `revision`: all ports of `parts.remote_networks`, and
/// those in `parts.locations`.
pub(crate) fn locations(
    tracker: &Tracker,
    node: &str,
    parts: &NodeChanges,
    revision: Revision,
) -> Vec<wire::NetworkPortLocations> {
    let is_remote = |location: &&Arc<PortLocation>| &*location.node != node;
    let mut updates: BTreeMap<NetworkId, PortLocations> = BTreeMap::new();
    for network in &parts.remote_networks {
        let ports = tracker.locations(*network).filter(is_remote).cloned().collect();
        let revision = revision.as_u64();
        updates.insert(
            *network,
            PortLocations { network: *network, revision, is_complete: true, ports, removed: Vec::new() },
        );
    }
    for (network, port) in parts.locations.iter().filter(|(network, _)| !parts.remote_networks.contains(network)) {
        let (network, revision) = (*network, revision.as_u64());
        let fresh = || PortLocations { network, revision, is_complete: false, ports: Vec::new(), removed: Vec::new() };
        let update = updates.entry(network).or_insert_with(fresh);
        match tracker.location(*port).filter(is_remote) {
            Some(location) => update.ports.push(Arc::clone(location)),
            None => update.removed.push(*port),
        }
    }
    updates.values().map(Into::into).collect()
}

/// The descriptions of routers for `node`.
pub(crate) fn routers(
    reader: &Reader<'_>,
    node: &str,
    routers: &BTreeSet<RouterId>,
    settings: &Settings,
) -> Result<Vec<wire::RouterState>, NetError> {
    let mut describer = Describer::new(reader);
    let bridge = |node: &str, physical: &str| underlay::bridge(reader, settings, node, physical);
    let described = routers.iter().map(|id| describer.router(*id, node, bridge)).filter_map(Result::transpose);
    described.map(|router| Ok((&VersionedState::new(reader.revision().as_u64(), router?)).into())).collect()
}

/// The members of a group as of `revision`.
pub(crate) fn group(id: GroupId, revision: Revision, members: Vec<IpNet>) -> wire::GroupState {
    (&VersionedState::new(revision.as_u64(), GroupState { id, members })).into()
}

/// The descriptions of networks and ports for `node`. Deleted and migrated ones are omitted: a node receives only its
/// own.
pub(crate) fn on_node(
    reader: &Reader<'_>,
    node: &str,
    networks: &BTreeSet<NetworkId>,
    ports: &[PortId],
    metadata: MetadataOf,
) -> Result<(Vec<wire::NetworkState>, Vec<wire::PortState>), NetError> {
    let mut describer = Describer::new(reader);
    let networks = networks.iter().map(|id| network(reader, &mut describer, *id));
    let networks = networks.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()?;
    let mut described = Vec::with_capacity(ports.len());
    for id in ports {
        let Some((found, _)) = reader.get::<Port>(id)?.filter(|(port, _)| port.node() == Some(node)) else { continue };
        described.extend(port(reader, &mut describer, &found, metadata(reader, &found))?);
    }
    Ok((networks, described))
}

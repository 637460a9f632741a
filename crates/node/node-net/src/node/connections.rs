//! The tracked connections of migrating ports: read on the source, restored on the destination.
//!
//! They arrive before the ports do, and wait in memory. The first description that has a port restores them, before
//! its tap is connected. SNAT entries wait further, until the router's address is known. If the agent restarts
//! meanwhile, the guest arrives without them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use driver::connection::{CONNECTIONS_MAX, Connection, PortConnection};
use driver::{NetworkId, NetworkState, Nic, PortId, PortState};
use parking_lot::Mutex;

use super::NodeNet;
use crate::error::NetError;
use crate::netlink::conntrack::{Conntrack, MarkedConnection};
use crate::router::connections::{mark_from, mark_to};
use crate::tracked::{
    MIGRATED_INBOUND, NatUse, OwnerMarks, TIMEOUT_MAX, Translation, has_address, is_bridged, network_mark, snat_address,
};
use crate::{netns, sys};

/// The connections of incoming ports.
#[derive(Default)]
pub(super) struct ExpectedConnections(Mutex<BTreeMap<PortId, ExpectedPort>>);

struct ExpectedPort {
    /// The NICs of the guest that they came with. The port must turn out to be one of them, or a subport of one.
    nics: Arc<[PortId]>,
    connections: Vec<PortConnection>,
}

impl ExpectedConnections {
    /// Forgets those of a NIC, and of its guest's subports.
    pub(super) fn forget(&self, port: PortId) {
        self.0
            .lock()
            .retain(|id, expected| *id != port && (expected.nics.contains(id) || !expected.nics.contains(&port)));
    }
}

impl NodeNet {
    /// The tracked connections of these NICs and their subports. Beyond [`CONNECTIONS_MAX`], those that expire first are omitted.
    pub fn connections(&self, nics: &[Nic]) -> Result<Vec<PortConnection>, NetError> {
        let mut found = Vec::new();
        for (network, ids) in self.ports_by_network(nics) {
            let Some(state) = self.networks.of(&network).lock().state.clone() else { continue };
            let ports: Vec<_> = state.ports.iter().filter(|port| ids.contains(&port.id)).collect();
            for router in routers_of(&state).into_iter().map(Some).chain([None]) {
                let namespace = router.map_or_else(|| self.tag.network(network), |router| self.tag.router(router));
                let entries = sys::in_namespace(&netns::path(&namespace), || Conntrack::open()?.dump_with_marks());
                for entry in entries.map_err(NetError::io(format!("list the connections of {namespace}")))? {
                    found.extend(ports.iter().filter_map(|port| select(&state, port, router, &entry)));
                }
            }
        }
        if found.len() > CONNECTIONS_MAX {
            tracing::warn!(
                tracked = found.len(),
                sent = CONNECTIONS_MAX,
                "a guest migrates with part of its connections"
            );
            found.sort_by_key(|found| Reverse(found.connection.timeout));
            found.truncate(CONNECTIONS_MAX);
        }
        Ok(found)
    }

    /// The ports of these NICs, and their subports.
    fn ports_by_network(&self, nics: &[Nic]) -> BTreeMap<NetworkId, BTreeSet<PortId>> {
        let mut ports = BTreeMap::<NetworkId, BTreeSet<PortId>>::new();
        for nic in nics {
            ports.entry(nic.network).or_default().insert(nic.port);
            let state = self.networks.of(&nic.network).lock().state.clone();
            let described = state.iter().flat_map(|state| &state.ports).filter(|port| port.id == nic.port);
            for subport in described.flat_map(|port| port.subports()) {
                ports.entry(subport.network).or_default().insert(subport.port);
            }
        }
        ports
    }

    /// Holds the connections of incoming NICs and their subports until their networks are ensured with their ports.
    pub fn expect_connections(&self, nics: &[Nic], connections: Vec<PortConnection>) {
        let mut by_port: BTreeMap<PortId, Vec<PortConnection>> =
            nics.iter().map(|nic| (nic.port, Vec::new())).collect();
        for sent in connections.into_iter().take(CONNECTIONS_MAX) {
            by_port.entry(sent.port).or_default().push(sent);
        }
        let nics: Arc<[PortId]> = nics.iter().map(|nic| nic.port).collect();
        let mut expected = self.expected.0.lock();
        expected.retain(|_, earlier| earlier.nics != nics);
        for (port, connections) in by_port {
            // The sender may name a port of another incoming guest.
            if nics.contains(&port) || !expected.contains_key(&port) {
                expected.insert(port, ExpectedPort { nics: Arc::clone(&nics), connections });
            }
        }
    }

    /// Restores the connections that wait for the ports of `state`. A failure only loses connections.
    pub(super) fn restore_connections(&self, state: &NetworkState) {
        if self.expected.0.lock().is_empty() {
            return;
        }
        for port in state.ports.iter() {
            let Some(ExpectedPort { nics, connections }) = self.expected.0.lock().remove(&port.id) else { continue };
            if !nics.contains(&port.parent().map_or(port.id, |parent| parent.port)) {
                continue;
            }
            let (entries, waiting) = accepted(state, port, connections);
            if !waiting.is_empty() {
                self.expected.0.lock().insert(port.id, ExpectedPort { nics, connections: waiting });
            }
            for (router, entries) in entries {
                let namespace =
                    router.map_or_else(|| self.tag.network(state.spec.id), |router| self.tag.router(router));
                match sys::in_namespace(&netns::path(&namespace), || restore(state, port, &entries)) {
                    Ok(restored) => {
                        tracing::info!(port = %port.id, namespace, restored, "restored migrated connections")
                    }
                    Err(error) => {
                        tracing::warn!(port = %port.id, namespace, %error, "cannot restore migrated connections")
                    }
                }
                if let Some(router) = router {
                    self.routers.announce(router, state, entries.iter().map(|(connection, _)| *connection).collect());
                }
            }
        }
    }
}

/// An entry of the network or of `router`, if it migrates with the port.
fn select(
    state: &NetworkState,
    port: &PortState,
    router: Option<&String>,
    entry: &MarkedConnection,
) -> Option<PortConnection> {
    let connection = entry.connection;
    let mut is_inbound = false;
    let is_own = match router {
        Some(router) => NatUse::of(port, router, &connection).is_some(),
        None if state.spec.has_site_addresses() => {
            let marks = OwnerMarks::of(port.id);
            is_inbound = !marks.has_opened(entry.mark);
            is_bridged(&connection) && (!is_inbound || marks.has_answered(entry.mark))
        }
        None => network_mark(port, &connection).is_some(),
    };
    is_own.then(|| PortConnection { port: port.id, router: router.cloned(), connection, is_inbound })
}

fn routers_of(state: &NetworkState) -> BTreeSet<&String> {
    state.spec.routers.iter().map(|interface| &interface.router).collect()
}

/// Entries with their marks, by router; `None`: those of the network.
type Entries<'a> = BTreeMap<Option<&'a String>, Vec<(Connection, u32)>>;

/// The connections that the port may have, and those that wait for the description of their router.
fn accepted<'a>(
    state: &'a NetworkState,
    port: &PortState,
    sent: Vec<PortConnection>,
) -> (Entries<'a>, Vec<PortConnection>) {
    let (mut entries, mut waiting, routers) = (Entries::new(), Vec::new(), routers_of(state));
    let local: BTreeSet<_> = state.ports.iter().flat_map(|port| &port.addresses).map(ipnet::IpNet::addr).collect();
    for sent in sent {
        let connection = Connection { timeout: sent.connection.timeout.min(TIMEOUT_MAX), ..sent.connection };
        let Some(router) = &sent.router else {
            // This node has seen the connections that its own ports have opened.
            let is_known = |mark: u32| mark == MIGRATED_INBOUND && local.contains(&connection.original.source.ip());
            let mark = if state.spec.has_site_addresses() {
                // The addresses cannot be checked, but with these marks the entry admits no packet to another port.
                let marks = OwnerMarks::of(port.id);
                is_bridged(&connection).then_some(if sent.is_inbound { marks.responder } else { marks.opener })
            } else {
                network_mark(port, &connection).filter(|mark| !is_known(*mark))
            };
            if let Some(mark) = mark {
                entries.entry(None).or_default().push((connection, mark));
            }
            continue;
        };
        let Some(router) = routers.get(router).copied() else { continue };
        // A description without networks has released this node after an earlier stay. The current one follows.
        let described = state.remote.routers.get(router).filter(|router| !router.state.value.networks.is_empty());
        let described = described.map(|router| router.state.value.gateway.as_ref());
        let mark = match (NatUse::of(port, router, &connection), described) {
            (Some(NatUse::FromFloating(address)), _) => mark_from(address),
            (Some(NatUse::ToFloating(address)), _) => mark_to(address),
            (Some(NatUse::Snat(address)), Some(Some(gateway))) if snat_address(gateway) == Some(address) => {
                mark_from(address)
            }
            (Some(NatUse::Snat(_)), None) => {
                waiting.push(sent);
                continue;
            }
            (Some(NatUse::Snat(_)) | None, _) => continue,
        };
        entries.entry(Some(router)).or_default().push((connection, mark));
    }
    (entries, waiting)
}

/// Creates the entries in this thread's namespace, and returns their number. They replace those from an earlier stay
/// of the port, but never the SNAT entry of another port, or one with its mark.
fn restore(state: &NetworkState, port: &PortState, entries: &[(Connection, u32)]) -> io::Result<usize> {
    let table = Conntrack::open()?;
    let is_foreign = |other: &Connection| {
        other.reply.destination.ip() != other.original.source.ip() && !has_address(port, other.original.source.ip())
    };
    let mut restored = 0;
    for (connection, mark) in entries {
        let mut created = table.create(connection, *mark);
        if created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists) {
            let is_snat = matches!(Translation::of(connection), Some(Translation::Source(..)));
            if is_snat
                && table.get(connection.protocol, connection.reply)?.is_some_and(|other| is_foreign(&other.connection))
            {
                continue;
            }
            if state.spec.has_site_addresses()
                && let Some(existing) = table.get(connection.protocol, connection.original)?
                && state
                    .ports
                    .iter()
                    .any(|other| other.id != port.id && OwnerMarks::of(other.id).has_opened(existing.mark))
            {
                continue;
            }
            table.delete(connection.protocol, connection.original)?;
            table.delete(connection.protocol, connection.reply)?;
            created = table.create(connection, *mark);
        }
        match created {
            Ok(()) => restored += 1,
            // The table is full.
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => return Err(error),
            Err(error) => tracing::debug!(port = %port.id, %error, "the kernel rejects a migrated connection"),
        }
    }
    Ok(restored)
}

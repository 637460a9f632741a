//! The rules for trunks that depend on servers and their nodes. A node without 802.1Q devices cannot connect subports.

use networks::trunk::NewSubport;
use networks::{NetError, Port, PortId, PortRequest, TrunkError, trunk};
use node_spec::GuestId;
use node_spec::trunk::MISSING_FACT;
use placement::Node;
use store::{DecodeError, Reader};

use crate::server::Server;

/// Whether the boot of `server` has not succeeded. Its undo, which goes on while the server is in error, refunds the quota
/// of all ports that were created for it, so no trunk may retain one.
pub fn is_building(reader: &Reader<'_>, server: GuestId) -> Result<bool, DecodeError> {
    Ok(reader.shared::<Server>(&server.into())?.is_none_or(|(server, _)| server.launched.is_none()))
}

/// Why the node of `parent` cannot connect subports, if so.
pub fn missing_support(reader: &Reader<'_>, parent: &Port) -> Result<Option<String>, DecodeError> {
    let node = parent.node().map(|name| reader.shared::<Node>(name)).transpose()?.flatten();
    Ok(node.and_then(|(node, _)| node.facts.get(MISSING_FACT).cloned()))
}

/// Rejects the `added` subports if `parent` is on a node that cannot connect them.
pub fn require_support(reader: &Reader<'_>, parent: PortId, added: &[NewSubport]) -> Result<(), NetError> {
    let Some((port, _)) = reader.shared::<Port>(&parent)? else { return Ok(()) };
    if missing_support(reader, &port)?.is_some() {
        return Err(TrunkError::UnsupportedHost(parent).into());
    }
    // A server that migrates needs them on both hosts.
    let server = port.server().map(|server| reader.shared::<Server>(&server.into())).transpose()?.flatten();
    let hosts = server.map(|(server, _)| crate::location::nodes_of(reader, &server)).unwrap_or_default();
    for new in added {
        if let Some((subport, _)) = reader.shared::<Port>(&new.port)? {
            crate::uplinks::require_on_hosts(reader, &subport, &hosts)?;
        }
    }
    Ok(())
}

/// Rejects `port` as a further NIC of a server if it has subports, and the server's node cannot connect them.
pub(crate) fn require_attachable(reader: &Reader<'_>, port: &Port) -> Result<(), NetError> {
    if missing_support(reader, port)?.is_some() && !trunk::subports_of_all(reader, [port])?.is_empty() {
        return Err(TrunkError::UnsupportedHost(port.id).into());
    }
    Ok(())
}

/// Why `node` cannot run `server` with the subports that it has, if so.
pub fn obstacle(reader: &Reader<'_>, server: &Server, node: &Node) -> Option<String> {
    let reason = node.facts.get(MISSING_FACT)?;
    let requested = server.nics.iter().filter_map(|nic| match nic.port {
        PortRequest::Port(id) => Some(id),
        PortRequest::Network { .. } => None,
    });
    // An unreadable port is reported where the guest is described.
    let mut ports = requested.chain(networks::port_ids_of(reader, server.id.guest()).unwrap_or_default());
    let has_subports = ports.any(|port| trunk::subports_of(reader, port).is_ok_and(|subports| !subports.is_empty()));
    has_subports.then(|| format!("{} cannot connect the subports of a trunk: {reason}", node.name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::compute::state::v1 as stored;
    use store::{Record, Txn, View};

    use super::*;
    use store::fields::bytes;

    #[test]
    fn failed_boot_counts_as_building() {
        use stored::VmState::{Active, Building, Error};
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            for (state, launched_us, expected) in
                [(Building, 0, true), (Error, 0, true), (Error, 1, false), (Active, 1, false)]
            {
                let id = GuestId::random(&world);
                let mut server =
                    stored::Server { project: "p".into(), user: "u".into(), launched_us, ..<_>::default() };
                (server.id, server.content) = (bytes(id.as_uuid()), Some(stored::Content::default()));
                server.set_state(state);
                let server = Server::from_stored(server).unwrap();
                let mut txn = Txn::new();
                txn.create(server.key(), server.encode());
                view.store().commit(txn).await.unwrap();
                assert_eq!(view.read(|reader| is_building(reader, id)).await.unwrap().unwrap(), expected, "{state:?}");
            }
        });
    }
}

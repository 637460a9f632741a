//! The physical networks that a server needs on its host, for its NICs and subports on provider networks.

use networks::{NetError, Port, PortId, PortRequest, trunk};
use node_spec::{Failure, failure};
use nodes::uplinks::Uplinks;
use placement::Node;
use store::{DecodeError, Reader};

use crate::server::{Nic, Server};

/// Those of requested NICs.
pub(crate) fn of_nics(reader: &Reader<'_>, nics: &[Nic]) -> Result<Uplinks, DecodeError> {
    let mut uplinks = Uplinks::default();
    for nic in nics {
        match nic.port {
            PortRequest::Network { network, .. } => uplinks.add_network(reader, network)?,
            PortRequest::Port(id) => add_port(reader, id, &mut uplinks)?,
        }
    }
    Ok(uplinks)
}

/// Those of a server.
pub fn of_server(reader: &Reader<'_>, server: &Server) -> Result<Uplinks, DecodeError> {
    let mut uplinks = of_nics(reader, &server.nics)?;
    // A port that was created for the server may have become a trunk since. Earlier releases did not list the ports.
    let is_unlisted = server.launched.is_some() && server.ports.len() < server.nics.len();
    let unlisted = if is_unlisted { networks::port_ids_of(reader, server.id.guest()).ok() } else { None };
    for id in unlisted.as_ref().unwrap_or(&server.ports) {
        add_port(reader, *id, &mut uplinks)?;
    }
    Ok(uplinks)
}

fn add_port(reader: &Reader<'_>, id: PortId, uplinks: &mut Uplinks) -> Result<(), DecodeError> {
    // The claim of its virtual function places a direct port.
    let Some((port, _)) = reader.shared::<Port>(&id)?.filter(|(port, _)| !port.is_direct) else { return Ok(()) };
    for subport in trunk::subports_of_all(reader, [&*port])? {
        uplinks.add_network(reader, subport.network)?;
    }
    uplinks.add_network(reader, port.network)
}

/// Why `node` cannot run a server that needs `uplinks`, if so.
pub(crate) fn find_obstacle(reader: &Reader<'_>, uplinks: &Uplinks, node: &Node) -> Option<Failure> {
    let error = uplinks.check(reader, node).err()?;
    Some(failure!(PhysicalNetworkMissing, "{} {error}", node.name))
}

/// Rejects `port` and its subports as further interfaces of a server on `hosts`, unless these can connect them.
pub(crate) fn require_on_hosts(reader: &Reader<'_>, port: &Port, hosts: &[String]) -> Result<(), NetError> {
    let subports = trunk::subports_of_all(reader, [port])?;
    for port in subports.iter().map(|subport| &**subport).chain([port]) {
        let uplinks = Uplinks::of_port(reader, port)?;
        // Tenants see neither hosts nor physical networks.
        if hosts.iter().any(|host| uplinks.check_named(reader, host).is_err()) {
            return Err(NetError::Invalid(format!(
                "The provider network {} is not connected to the server's host. Ask an operator to connect the host or \
                 to migrate the server, or create a server on that network.",
                port.network
            )));
        }
    }
    Ok(())
}

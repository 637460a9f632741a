//! The conflicts that the create functions find only once a deleted need exists again. A plan must name them earlier.

use recycle_bin::EntryKind;
use store::Reader;

use crate::address;
use crate::deleted::{Link, Mapping};
use crate::error::{NetError, PortError};
use crate::floating;
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{PortId, RouterId};
use crate::plan;
use crate::record::port::Port;
use crate::record::subnet::Subnet;

/// The subnets that have received a part of a deleted subnet's range from its pool.
pub(super) fn list_successors(reader: &Reader<'_>, deleted: &Subnet) -> Result<Vec<Subnet>, NetError> {
    let Some(pool) = deleted.subnet_pool else { return Ok(Vec::new()) };
    let term = keys::from_pool(pool);
    let all = reader.by::<Subnet>(keys::SUBNETS, &term).collect::<Result<Vec<_>, _>>()?;
    Ok(all.into_iter().map(|(other, _)| other).filter(|other| address::overlap(&other.cidr, &deleted.cidr)).collect())
}

pub(super) fn check_subnet(reader: &Reader<'_>, deleted: &Subnet) -> Result<(), NetError> {
    let Some(other) = list_successors(reader, deleted)?.pop() else { return Ok(()) };
    Err(NetError::Overlap(format!("the subnet {} has {} from its pool now. Delete that first", other.id, other.cidr)))
}

pub(super) fn check_link(reader: &Reader<'_>, link: &Link) -> Result<(), NetError> {
    match link {
        Link::Association(mapping) => check_mapping(reader, mapping, false),
        Link::Forwarding(mapping, _) => check_mapping(reader, mapping, true),
        Link::Interface(router, port) => check_interface(reader, *router, port),
        Link::Subport(id, _) => check_subport(reader, *id),
        Link::Rule(..)
        | Link::QosRule(..)
        | Link::Policy(_)
        | Link::HostRoute(..)
        | Link::PortGroup(..)
        | Link::PortAddress(..)
        | Link::Gateway(..)
        | Link::Route(..) => Ok(()),
    }
}

fn check_subport(reader: &Reader<'_>, id: PortId) -> Result<(), NetError> {
    let Some((port, _)) = reader.get::<Port>(&id)? else { return Ok(()) };
    if !port.device_id().is_empty() {
        return Err(PortError::Attached { port: id, network: port.network, device: port.device_id() }.into());
    }
    crate::trunk::check_unused(&port)
}

fn check_mapping(reader: &Reader<'_>, mapping: &Mapping, is_forwarding: bool) -> Result<(), NetError> {
    let port = mapping.target.port;
    // A port has either forwardings, or one association for each of its addresses.
    let rival = floating::list_to_port(reader, port)?.into_iter().find(|other| match &other.target {
        Some(target) => is_forwarding || target.fixed == mapping.target.fixed,
        None => !is_forwarding,
    });
    let Some(rival) = rival else { return Ok(()) };
    let by = format!("it has the floating IP {} now. Remove that from the port first", rival.address);
    Err(NetError::in_use(NetResourceKind::Port, &port, by))
}

fn check_interface(reader: &Reader<'_>, router: RouterId, saved: &Port) -> Result<(), NetError> {
    let interfaces = plan::ports(reader, PortTerm::Router(router))?;
    for fixed in &saved.fixed_ips {
        let Some((entry, _)) = recycle_bin::find_latest(reader, EntryKind::Subnet, fixed.subnet)? else { continue };
        let range = entry.saved::<Subnet>()?.cidr;
        for other in interfaces.iter().flat_map(|(port, _)| &port.fixed_ips) {
            if reader.shared::<Subnet>(&other.subnet)?.is_some_and(|(it, _)| address::overlap(&it.cidr, &range)) {
                let by = format!("its subnet {} overlaps {range}. Remove that interface first", other.subnet);
                return Err(NetError::in_use(NetResourceKind::Router, &router, by));
            }
        }
    }
    Ok(())
}

//! Returns an active resource to the staged state, once no node can answer for its addresses.
//!
//! The record is first marked as releasing, which removes it from the nodes' descriptions and prevents new users. It
//! becomes staged after the confirmations. So a repeated call waits again, but one for an unused import never does.

use std::collections::BTreeSet;
use std::time::Duration;

use networks::import::Blueprint;
use networks::keys::PortTerm;
use networks::router_nodes::StoredNodes;
use networks::{FloatingIp, Holder, ImportState, Network, NetworkId, Port, Router, RouterId, plan, trunk, usage};
use placement::Node;
use servers::Fence;
use store::{Reader, Revision};
use world::ids::uuid::Uuid;

use super::{Occupant, ResourceItem, change_state};
use crate::error::ImportError;
use crate::services::Services;

/// Confirmations are not records, so no change of the store announces them.
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// The time after which a node that has not confirmed is reported.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(15);

/// A change that the nodes of a router must confirm.
struct RoutingChange {
    /// The router or the floating IP.
    resource: Uuid,
    revision: Revision,
    router: RouterId,
    external_network: NetworkId,
}

pub(super) async fn deactivate(services: &Services, item: &ResourceItem) -> Result<(), ImportError> {
    let before = change_state(services, item, &[ImportState::Active], Some(ImportState::Releasing)).await?;
    if !matches!(before, Occupant::Own(ImportState::Active | ImportState::Releasing)) {
        return Ok(());
    }
    let deadline = services.world.now() + CONFIRMATION_WAIT_MAX;
    let probe = |reader: &Reader<'_>| {
        check_guests(reader, &item.blueprint)?;
        let change = find_routing_change(reader, &item.blueprint)?;
        change.map_or(Ok(None), |change| find_unconfirmed_node(services, reader, &change))
    };
    while let Some(node) = services.view.read(&probe).await?? {
        if services.world.now() >= deadline {
            return Err(ImportError::Failed(format!(
                "the node {node} has not confirmed that it released the address. Reconnect or fence it, and repeat the command"
            )));
        }
        services.world.sleep(PROBE_PAUSE).await;
    }
    change_state(services, item, &[ImportState::Releasing], Some(ImportState::Staged)).await.map(drop)
}

/// Deactivates the router of an interface. It is withdrawn after its interfaces, which alone show the nodes that run it.
pub(super) async fn deactivate_router_of(services: &Services, item: &ResourceItem) -> Result<(), ImportError> {
    let Blueprint::Port(Port { holder: Holder::Router(id), .. }) = &item.blueprint else { return Ok(()) };
    let Some((router, _)) = services.view.read(|reader| reader.get::<Router>(id)).await?? else { return Ok(()) };
    let router = ResourceItem { blueprint: Blueprint::Router { router, gateway_port: None }, ..item.clone() };
    deactivate(services, &router).await
}

/// Checks that no guest uses a port, or a physical network that the source is to allocate from again.
fn check_guests(reader: &Reader<'_>, blueprint: &Blueprint) -> Result<(), ImportError> {
    let ports = if let Blueprint::Port(port) = blueprint {
        Vec::from_iter(reader.get::<Port>(&port.id)?)
    } else if let Blueprint::Network(Network { id, provider: Some(_), .. }) = blueprint {
        plan::ports(reader, PortTerm::Network(*id))?
    } else {
        return Ok(());
    };
    for (port, _) in &ports {
        let parent = trunk::parent_of(reader, port)?;
        let nic = parent.as_deref().unwrap_or(port);
        let is_released = match nic.server() {
            Some(server) => servers::import::is_released(reader, server.into())?,
            None => nic.balancer().is_none(),
        };
        if !is_released {
            return Err(ImportError::Failed(format!(
                "the device {} still uses the port {}. Detach the port, or delete the device",
                nic.device_id(),
                port.id
            )));
        }
    }
    Ok(())
}

/// `None` if the resource has no external address that a router implements.
fn find_routing_change(reader: &Reader<'_>, blueprint: &Blueprint) -> Result<Option<RoutingChange>, ImportError> {
    Ok(if let Blueprint::Router { router, .. } = blueprint {
        reader.get::<Router>(&router.id)?.and_then(|(stored, revision)| {
            // Its tenant may have removed the gateway, which no node has had to confirm.
            let external_network = router.gateway.or(stored.gateway)?.network;
            Some(RoutingChange { resource: *router.id.as_uuid(), revision, router: router.id, external_network })
        })
    } else if let Blueprint::FloatingIp(ip) = blueprint {
        reader.get::<FloatingIp>(&ip.id)?.and_then(|(stored, revision)| {
            Some(RoutingChange {
                resource: *ip.id.as_uuid(),
                revision,
                router: stored.router()?,
                external_network: ip.network,
            })
        })
    } else {
        None
    })
}

fn find_unconfirmed_node(
    services: &Services,
    reader: &Reader<'_>,
    change: &RoutingChange,
) -> Result<Option<String>, ImportError> {
    let provider = reader.get::<Network>(&change.external_network)?.and_then(|(network, _)| network.provider);
    let Some(provider) = provider else { return Ok(None) };
    for node in list_candidates(reader, change.router)? {
        let is_confirmed = services.statuses.confirms(&node, change.revision.as_u64(), |confirmation| {
            confirmation.covers(&change.resource) && confirmation.covers(change.router.as_uuid())
        });
        let has_uplink = nodes::underlay::bridge(reader, &services.settings, &node, &provider.physical).is_some();
        let is_member = reader.shared::<Node>(node.as_str())?.is_some_and(|(record, _)| !record.is_retired());
        if !is_confirmed && has_uplink && is_member && Fence::of(reader, &node)?.is_none() {
            return Ok(Some(node));
        }
    }
    Ok(None)
}

/// The nodes that may run the router.
fn list_candidates(reader: &Reader<'_>, router: RouterId) -> Result<BTreeSet<String>, ImportError> {
    let interfaces = plan::ports(reader, PortTerm::Router(router))?;
    let mut names: BTreeSet<String> =
        interfaces.iter().flat_map(|(port, _)| usage::nodes(reader, port.network)).collect();
    // A dedicated gateway node that is unreachable is replaced without a record, and may still answer.
    let is_dedicated = StoredNodes::of(reader, router)?.is_some_and(|stored| stored.first.dedicated_gateway.is_some());
    if is_dedicated || names.is_empty() {
        for found in reader.all::<Node>() {
            names.insert(found?.0.name);
        }
    }
    Ok(names)
}

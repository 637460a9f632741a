//! The rules for servers, load balancers and subports that are directly on a provider network.
//!
//! Their node connects the network to a bridge of its host instead of the overlay. On such a network without a subnet,
//! the site assigns the addresses.
//!
//! Out of scope: which nodes have a physical network (`nodes::uplinks`).

use std::collections::BTreeSet;

use store::{KeyRange, Reader};

use crate::error::NetError;
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::NetworkId;
use crate::plan::{self, Plan};
use crate::record::network::Network;
use crate::record::port::Port;
use crate::standard::uuid;

/// All provider networks, from the keys that make their segments unique.
pub fn list_networks(reader: &Reader<'_>) -> BTreeSet<NetworkId> {
    let segments = reader.range(KeyRange::prefix(b"physnet/"));
    segments.filter_map(|(_, entry)| uuid(entry.record()?).ok()).map(NetworkId::from_uuid).collect()
}

/// The error for a NIC that needs an address on `network`, which has no subnet.
pub(crate) fn explain_missing_subnet(network: &Network) -> NetError {
    let fix = match network.provider {
        None => "",
        Some(_) => ", so the site assigns its addresses. Omit the fixed IP",
    };
    NetError::Invalid(format!("the network {} has no subnet{fix}", network.id))
}

/// Whether the guests of `network` get their addresses from the site.
pub(crate) fn has_site_addresses(reader: &Reader<'_>, network: &Network) -> Result<bool, NetError> {
    Ok(network.provider.is_some() && plan::cached_subnets(reader, network.id)?.is_empty())
}

/// Rejects a subnet of `network` while guests have addresses from the site: anti-spoofing would then drop those.
pub(crate) fn check_new_subnet(plan: &mut Plan<'_>, network: &Network) -> Result<(), NetError> {
    if !has_site_addresses(plan.reader, network)? {
        return Ok(());
    }
    let has_guest = |port: &Port| !port.is_direct && (port.server().is_some() || port.subport().is_some());
    let ports = plan::ports(plan.reader, PortTerm::Network(network.id))?;
    if let Some((port, _)) = ports.iter().find(|(port, _)| port.port_security && has_guest(port)) {
        let reason = format!(
            "its port {} has addresses from the site, which a subnet would block. Detach the network's ports first",
            port.id
        );
        return Err(NetError::in_use(NetResourceKind::Network, &network.id, reason));
    }
    // A port that is created concurrently changes this counter.
    plan.require_unchanged(keys::network_use(network.id));
    Ok(())
}

//! Network usage: the addresses used in its subnets, and the nodes that have it.
//!
//! An allocated address has a claim. A derived address has none, but exactly one port. So both can be counted without
//! decoding ports.

use std::collections::BTreeSet;

use store::{KeyRange, Reader};

use crate::address::Pool;
use crate::error::NetError;
use crate::keys::{self, PortTerm};
use crate::name::NetworkId;
use crate::plan;
use crate::record::port::Port;
use crate::subnet::Subnet;

/// The address usage of one subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// Addresses in its pools.
    pub total: u128,
    /// Addresses assigned to ports, including the gateway if a port has it.
    pub used: u64,
}

/// The address usage of `subnet`.
pub fn addresses(reader: &Reader<'_>, subnet: &Subnet) -> Result<Addresses, NetError> {
    let total = subnet.pools.iter().map(Pool::size).sum();
    let claims = KeyRange::prefix(keys::addresses_of(subnet.id).as_bytes());
    let mut used = reader.range(claims).count();
    if subnet.derives_addresses() {
        used += reader.keys_by(keys::PORTS, &PortTerm::Subnet(subnet.id).text()).count();
        // Only routers have allocated addresses here. Those without a derived address were counted twice.
        for (interface, _) in plan::ports(reader, PortTerm::Interfaces(subnet.network))? {
            let mut own = interface.fixed_ips.iter().filter(|fixed| fixed.subnet == subnet.id).peekable();
            let has_address = own.peek().is_some();
            let derived = own.any(|fixed| subnet.is_derived(interface.mac, fixed.address));
            used -= usize::from(has_address && !derived);
        }
    }
    Ok(Addresses { total, used: used as u64 })
}

/// The nodes with servers on `network`, by name.
pub fn nodes(reader: &Reader<'_>, network: NetworkId) -> Vec<String> {
    let mut nodes: BTreeSet<String> = subport_nodes(reader, network).collect();
    nodes.extend(term_suffixes(reader, &PortTerm::At(network, "").text()).map(str::to_owned));
    nodes.into_iter().collect()
}

/// Whether any of those nodes passes `test`. The search ends with the first.
pub fn any_node(reader: &Reader<'_>, network: NetworkId, mut test: impl FnMut(&str) -> bool) -> bool {
    term_suffixes(reader, &PortTerm::At(network, "").text()).any(&mut test)
        || subport_nodes(reader, network).any(|node| test(&node))
}

/// The networks of the servers of `node`.
pub fn networks(reader: &Reader<'_>, node: &str) -> Vec<NetworkId> {
    let locations = term_suffixes(reader, keys::LOCATIONS).filter_map(|location| location.split_once('@'));
    let parents = term_suffixes(reader, keys::PARENTS).filter_map(|term| term.split_once('@'));
    let own = locations.filter(|(_, located_on)| *located_on == node);
    let trunked = parents.filter(|(_, parent)| node_of_parent(reader, parent).is_some_and(|bound| bound == node));
    let networks: BTreeSet<NetworkId> = own.chain(trunked).filter_map(|(network, _)| network.parse().ok()).collect();
    networks.into_iter().collect()
}

/// The node of each trunk that has subports on `network`.
fn subport_nodes(reader: &Reader<'_>, network: NetworkId) -> impl Iterator<Item = String> {
    let prefix = format!("{}{network}@", keys::PARENTS);
    let parents: Vec<&str> = term_suffixes(reader, &prefix).collect();
    parents.into_iter().filter_map(move |parent| node_of_parent(reader, parent))
}

/// A parent that cannot be decoded counts as unbound here; the reader reports it.
fn node_of_parent(reader: &Reader<'_>, parent: &str) -> Option<String> {
    reader.shared_by_text::<Port>(&parent).ok()??.0.node().map(str::to_owned)
}

/// The suffixes of port index terms with `prefix`. The cost depends on the number of terms, not of ports.
fn term_suffixes<'r>(reader: &'r Reader<'_>, prefix: &str) -> impl Iterator<Item = &'r str> {
    let mut last = None;
    std::iter::from_fn(move || {
        let (term, _) = reader.terms_under(keys::PORTS, prefix, (last, None)).next()?;
        last = Some(term);
        term.strip_prefix(prefix)
    })
}

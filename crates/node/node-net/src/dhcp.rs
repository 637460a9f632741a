//! DHCPv4 responses: a pure function of the guest's port and its request.
//!
//! No lease state is stored: the port determines the address, so the same request always gets the same response, even
//! after a restart. The port is identified by the tap that the request came from, which the caller passes; the guest's
//! own claims only decide whether the request is accepted.
//!
//! Not here: DHCPv6 and network boot.

mod packet;

use std::net::{IpAddr, Ipv4Addr};

use driver::port::DhcpOption;
use ipnet::{IpNet, Ipv4Net};

pub(crate) use packet::{Message, MessageType};

use crate::names::{METADATA, Mac};
use crate::plan::{Gateway, Plan, PlannedPort, v4};

/// The lease time. Long, because the address never changes while the port exists.
const LEASE_SECONDS: u32 = 86_400;
/// The option that names the default gateway.
const ROUTER: u8 = 3;
/// The `siaddr` field, which names the boot server.
const NEXT_SERVER: std::ops::Range<usize> = 20..24;

/// The DHCP settings of one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) mac: Mac,
    pub(crate) address: Ipv4Net,
    pub(crate) gateway: Option<Ipv4Addr>,
    /// Whether the gateway is the site's router, on which metadata and DNS must not depend.
    pub(crate) has_site_gateway: bool,
    pub(crate) dns: Vec<Ipv4Addr>,
    pub(crate) routes: Vec<(Ipv4Net, Ipv4Addr)>,
    pub(crate) mtu: u16,
    pub(crate) host_name: String,
    /// The DNS search domain.
    pub(crate) domain: String,
    /// The options that the port's owner has set.
    pub(crate) options: Vec<DhcpOption>,
}

impl Lease {
    /// The port's lease: its first IPv4 address in a subnet with DHCP enabled.
    pub(crate) fn of(plan: &Plan<'_>, port: &PlannedPort<'_>) -> Option<Lease> {
        port.state.addresses.iter().find_map(|address| {
            let IpNet::V4(address) = address else { return None };
            let mut subnets = plan.spec.subnets.iter().filter(|subnet| subnet.dhcp);
            let subnet = subnets.find(|subnet| subnet.cidr.contains(&IpAddr::V4(address.addr())))?;
            // The gateway itself has no gateway in its own subnet.
            let gateway = subnet.gateway.and_then(v4).filter(|gateway| *gateway != address.addr());
            let routes = subnet.routes.iter().filter_map(|(range, hop)| match range {
                IpNet::V4(range) => v4(*hop).map(|hop| (*range, hop)),
                IpNet::V6(_) => None,
            });
            // The network's other subnets are on-link, and need no router.
            let on_link = plan.spec.subnets.iter().filter(|other| other.cidr != subnet.cidr).filter_map(|other| {
                match other.cidr {
                    IpNet::V4(range) => Some((range, Ipv4Addr::UNSPECIFIED)),
                    IpNet::V6(_) => None,
                }
            });
            // A subnet without name servers uses the node's resolver; one with 0.0.0.0 has none, as in Neutron.
            let mut dns: Vec<Ipv4Addr> = subnet.dns.iter().copied().filter_map(v4).collect();
            if dns.is_empty() {
                dns.push(METADATA);
            }
            dns.retain(|server| !server.is_unspecified());
            Some(Lease {
                mac: port.mac,
                address: *address,
                gateway,
                // Finding the gateway's owner may read all ports.
                has_site_gateway: plan.spec.uplink.is_some() && matches!(plan.gateway(subnet), Some(Gateway::Site)),
                dns,
                routes: on_link.chain(routes).collect(),
                mtu: plan.spec.mtu,
                host_name: port.state.host_name.clone(),
                domain: plan.domain_of(&port.state.domain).to_owned(),
                options: port.state.dhcp_options.clone(),
            })
        })
    }
}

/// A response and its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) bytes: Vec<u8>,
    /// `None`: broadcast, which the bridge's rules restrict to the one tap.
    pub(crate) to: Option<Ipv4Addr>,
}

/// Answers `request`, which came from the tap of the port that `lease` describes. `None`: no response.
pub(crate) fn answer(lease: &Lease, request: &[u8]) -> Option<Response> {
    let request = Message::parse(request)?;
    if request.mac != lease.mac {
        return None;
    }
    let unset = Ipv4Addr::UNSPECIFIED;
    let configured = (request.client != unset).then_some(request.client);
    match request.kind {
        MessageType::Discover => Some(grant(lease, &request, MessageType::Offer, None)),
        MessageType::Request => {
            if request.server.is_some_and(|server| server != METADATA) {
                return None;
            }
            let wanted = request.requested.or(configured)?;
            if wanted == lease.address.addr() {
                Some(grant(lease, &request, MessageType::Ack, configured))
            } else {
                Some(Response {
                    bytes: request.reply(MessageType::Nak, unset).option(54, &METADATA.octets()).finish(),
                    to: None,
                })
            }
        }
        MessageType::Inform => {
            let reply = request.reply(MessageType::Ack, unset);
            Some(Response { bytes: complete(lease, reply), to: configured })
        }
        // There is nothing to release, and a guest that declines its address is offered the same one again: only the
        // user that configured the duplicate can fix that.
        MessageType::Release | MessageType::Decline => None,
        MessageType::Offer | MessageType::Ack | MessageType::Nak => None,
    }
}

fn grant(lease: &Lease, request: &Message, kind: MessageType, to: Option<Ipv4Addr>) -> Response {
    let reply = request
        .reply(kind, lease.address.addr())
        .option(51, &LEASE_SECONDS.to_be_bytes())
        .option(58, &(LEASE_SECONDS / 2).to_be_bytes())
        .option(59, &(LEASE_SECONDS / 8 * 7).to_be_bytes());
    Response { bytes: complete(lease, reply), to }
}

/// Completes a response with all options that are independent of the lease time. Options set by the port's owner
/// override the node's.
fn complete(lease: &Lease, reply: packet::Reply) -> Vec<u8> {
    let own = [
        (1, lease.address.netmask().octets().to_vec()),
        (28, lease.address.broadcast().octets().to_vec()),
        (26, lease.mtu.to_be_bytes().to_vec()),
        (ROUTER, lease.gateway.iter().flat_map(Ipv4Addr::octets).collect()),
        (6, lease.dns.iter().flat_map(Ipv4Addr::octets).collect()),
        (12, lease.host_name.bytes().take(255).collect()),
        (15, lease.domain.bytes().take(255).collect()),
        (121, routes(lease)),
    ];
    let is_set = |code: u8| lease.options.iter().any(|option| option.code == code);
    let own = own.iter().filter(|(code, _)| !is_set(*code)).map(|(code, value)| (*code, value));
    let (next_server, set): (Vec<_>, Vec<_>) =
        lease.options.iter().partition(|option| option.code == DhcpOption::NEXT_SERVER);
    let all = own.chain(set.iter().map(|option| (option.code, &option.value)));
    let reply = all.fold(reply.option(54, &METADATA.octets()), |reply, (code, value)| reply.option(code, value));
    let mut bytes = reply.finish();
    if let Some(address) = next_server.first().and_then(|option| option.value.first_chunk::<4>()) {
        bytes[NEXT_SERVER].copy_from_slice(address);
    }
    bytes
}

/// The classless routes. A guest that reads them ignores option 3, so the default route is among them.
fn routes(lease: &Lease) -> Vec<u8> {
    let metadata_hop = lease.gateway.filter(|_| !lease.has_site_gateway);
    let metadata = (Ipv4Net::from(METADATA), metadata_hop.unwrap_or(Ipv4Addr::UNSPECIFIED));
    let default = match lease.options.iter().find(|option| option.code == ROUTER) {
        // An empty option means no default route.
        Some(router) => router.value.first_chunk::<4>().copied().map(Ipv4Addr::from),
        None => lease.gateway,
    };
    let default = default.map(|gateway| (Ipv4Net::default(), gateway));
    let mut bytes = Vec::new();
    // A gateway outside the subnet needs a route of its own, before those that use it.
    let outside = lease.gateway.filter(|gateway| !lease.address.contains(gateway));
    let to_gateway = outside.map(|gateway| (Ipv4Net::from(gateway), Ipv4Addr::UNSPECIFIED));
    for (net, hop) in to_gateway.into_iter().chain([metadata]).chain(lease.routes.iter().copied()).chain(default) {
        let significant = usize::from(net.prefix_len().div_ceil(8));
        bytes.push(net.prefix_len());
        bytes.extend_from_slice(&net.network().octets()[..significant]);
        bytes.extend_from_slice(&hop.octets());
    }
    bytes
}

#[cfg(test)]
mod tests;

//! Unsolicited announcements to guests: router advertisements (IPv6) and gratuitous ARP for gateways (IPv4). Pure.
//!
//! An advertisement names its sender as the router, so it must appear to come from the owner of the gateway address:
//! the network's bridge, or a router interface. Therefore whole Ethernet frames are built here and sent below the IP
//! layer.
//!
//! Guests derive their addresses from the prefix and their MAC address (SLAAC); the API assigns the same ones. Subnets
//! addressed by DHCPv6 are advertised as managed.
//!
//! Not here: DHCPv6 (`dhcpv6.rs`), and default routes to anything but a subnet's own gateway.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::{IpNet, Ipv6Net};

use crate::echo;
use crate::names::Mac;
use crate::plan::{Gateway, Plan};

/// The interval of unsolicited advertisements. Less than a third of [`ROUTER_LIFETIME`], so that two may be lost.
pub(crate) const INTERVAL: Duration = Duration::from_secs(300);
const ROUTER_LIFETIME: u16 = 1800;
/// How long guests keep addresses and name servers while the node is silent: it may be restarting.
const VALID_SECONDS: u32 = 86_400;
const PREFERRED_SECONDS: u32 = 43_200;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_MAC: [u8; 6] = [0x33, 0x33, 0, 0, 0, 1];
const ICMPV6: u8 = 58;

/// The advertisement of one sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advert {
    from: Mac,
    /// Whether the sender is a default router, in addition to announcing prefixes.
    router: bool,
    mtu: u16,
    prefixes: Vec<Prefix>,
    dns: Vec<Ipv6Addr>,
    /// The O flag: other settings are available by DHCPv6.
    other_config: bool,
    /// The M flag: addresses are available by DHCPv6.
    managed: bool,
}

/// An on-link prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Prefix {
    range: Ipv6Net,
    /// Whether guests use SLAAC in it.
    autonomous: bool,
}

/// All advertisements of a network, one for each sender.
///
/// The bridge is included even if a router interface is the gateway: guests may still have it as their default router,
/// and would keep using it until [`ROUTER_LIFETIME`] expires.
pub(crate) fn adverts(plan: &Plan<'_>) -> Vec<Advert> {
    let mut adverts: Vec<Advert> = Vec::new();
    for subnet in plan.spec.subnets.iter().filter(|subnet| subnet.dhcp || subnet.managed) {
        let IpNet::V6(range) = subnet.cidr else { continue };
        let (from, router) = match plan.gateway(subnet) {
            Some(Gateway::Interface(_, interface)) => (interface.mac, true),
            Some(Gateway::Bridge(_)) => (plan.bridge_mac, true),
            // A guest or the site's router advertises itself.
            Some(Gateway::Guest | Gateway::Site) | None => (plan.bridge_mac, false),
        };
        let dns = subnet.dns.iter().filter_map(|server| match server {
            IpAddr::V6(server) => Some(*server),
            IpAddr::V4(_) => None,
        });
        for sender in [plan.bridge_mac, from] {
            if !adverts.iter().any(|advert| advert.from == sender) {
                adverts.push(Advert::non_router(sender, plan.spec.mtu));
            }
        }
        for advert in adverts.iter_mut().filter(|advert| advert.from == from) {
            advert.router |= router;
            // An interface identifier has 64 bits.
            let autonomous = !subnet.managed && range.prefix_len() == 64;
            advert.prefixes.push(Prefix { range: range.trunc(), autonomous });
            advert.dns.extend(dns.clone());
            advert.other_config |= subnet.dhcpv6 || subnet.managed;
            advert.managed |= subnet.managed;
        }
    }
    adverts
}

/// The final advertisements of senders in `before` that are not in `now`, such as the interface of a detached router
/// (RFC 4861, section 6.2.5).
pub(crate) fn withdrawn(before: &[Advert], now: &[Advert]) -> Vec<Advert> {
    let gone = |advert: &&Advert| !now.iter().any(|sender| sender.from == advert.from);
    before.iter().filter(gone).map(|advert| Advert::non_router(advert.from, advert.mtu)).collect()
}

impl Advert {
    /// Announces only that `from` is not a default router.
    fn non_router(from: Mac, mtu: u16) -> Advert {
        Advert { from, router: false, mtu, prefixes: Vec::new(), dns: Vec::new(), other_config: false, managed: false }
    }

    /// The whole Ethernet frame, to all nodes.
    pub(crate) fn frame(&self) -> Vec<u8> {
        to_all_nodes(self.from, self.from.link_local(), self.body())
    }

    fn body(&self) -> Vec<u8> {
        let lifetime = if self.router { ROUTER_LIFETIME } else { 0 };
        let [high, low] = lifetime.to_be_bytes();
        let flags = u8::from(self.managed) << 7 | u8::from(self.other_config) << 6;
        // Type, code, checksum (later), hop limit, flags, lifetime, reachable and retransmit times.
        let mut body = vec![134, 0, 0, 0, 64, flags, high, low, 0, 0, 0, 0, 0, 0, 0, 0];
        body.extend_from_slice(&[1, 1]);
        body.extend_from_slice(&self.from.0);
        body.extend_from_slice(&[5, 1, 0, 0]);
        // Below 1280 IPv6 does not work, and guests ignore such an option.
        body.extend_from_slice(&u32::from(self.mtu.max(1280)).to_be_bytes());
        for Prefix { range, autonomous } in &self.prefixes {
            // All are on the link.
            let flags = 0x80 | u8::from(*autonomous) << 6;
            body.extend_from_slice(&[3, 4, range.prefix_len(), flags]);
            body.extend_from_slice(&VALID_SECONDS.to_be_bytes());
            body.extend_from_slice(&PREFERRED_SECONDS.to_be_bytes());
            body.extend_from_slice(&[0; 4]);
            body.extend_from_slice(&range.network().octets());
        }
        // The length byte counts 8-byte units: two for each server and one for the header.
        for servers in self.dns.chunks(8) {
            let units = u8::try_from(1 + 2 * servers.len()).expect("at most 8 servers are in a chunk");
            body.extend_from_slice(&[25, units, 0, 0]);
            body.extend_from_slice(&VALID_SECONDS.to_be_bytes());
            body.extend(servers.iter().flat_map(Ipv6Addr::octets));
        }
        body
    }
}

/// Wraps an ICMPv6 message in an Ethernet frame to all nodes, and fills in its checksum.
fn to_all_nodes(from: Mac, source: Ipv6Addr, mut body: Vec<u8>) -> Vec<u8> {
    let sum = checksum(source, ALL_NODES, &body);
    body[2..4].copy_from_slice(&sum.to_be_bytes());
    let length = u16::try_from(body.len()).unwrap_or(u16::MAX);
    let ethernet = [&ALL_NODES_MAC[..], &from.0, &[0x86, 0xdd]].concat();
    // Hop limit 255 proves to receivers that it comes from their own link.
    let header = [&[0x60, 0, 0, 0][..], &length.to_be_bytes(), &[ICMPV6, 255], &source.octets(), &ALL_NODES.octets()];
    [ethernet, header.concat(), body].concat()
}

/// Flags of a neighbour advertisement.
const ROUTER_FLAG: u8 = 0x80;
const OVERRIDE_FLAG: u8 = 0x20;

/// The frame that announces the new MAC address of a router's address to its neighbours.
pub(crate) fn announcement(mac: Mac, address: IpAddr) -> Vec<u8> {
    announcement_with(ROUTER_FLAG | OVERRIDE_FLAG, mac, address)
}

/// The same for the address of a host.
pub(crate) fn host_announcement(mac: Mac, address: IpAddr) -> Vec<u8> {
    announcement_with(OVERRIDE_FLAG, mac, address)
}

/// The frame from which switches learn the location of a MAC address. As in QEMU it is a RARP request, which needs no
/// IP address.
pub(crate) fn location_announcement(mac: Mac) -> Vec<u8> {
    let mac = &mac.0[..];
    let kind = [0x80, 0x35, 0, 1, 8, 0, 6, 4, 0, 3];
    [&[0xff; 6], mac, &kind, mac, &[0; 4], mac, &[0; 22]].concat()
}

fn announcement_with(flags: u8, mac: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => GratuitousArp { mac, address }.frame(),
        IpAddr::V6(address) => {
            // An unsolicited neighbour advertisement, then the MAC address.
            let head = [136, 0, 0, 0, flags, 0, 0, 0];
            to_all_nodes(mac, address, [&head[..], &address.octets(), &[2, 1], &mac.0].concat())
        }
    }
}

/// Announces the MAC address of an IPv4 address. A gateway's MAC address changes when a router is attached or detached,
/// and guests would keep using the old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GratuitousArp {
    mac: Mac,
    address: Ipv4Addr,
}

/// The gratuitous ARPs for a network's gateways.
pub(crate) fn gateways(plan: &Plan<'_>) -> Vec<GratuitousArp> {
    let of_subnet = |gateway| match gateway {
        Gateway::Bridge(IpAddr::V4(address)) => Some(GratuitousArp { mac: plan.bridge_mac, address }),
        Gateway::Interface(IpAddr::V4(address), interface) => Some(GratuitousArp { mac: interface.mac, address }),
        Gateway::Bridge(IpAddr::V6(_)) | Gateway::Interface(IpAddr::V6(_), _) | Gateway::Guest | Gateway::Site => None,
    };
    plan.spec.subnets.iter().filter_map(|subnet| plan.gateway(subnet)).filter_map(of_subnet).collect()
}

impl GratuitousArp {
    /// The whole Ethernet frame: an ARP request for its own sender.
    pub(crate) fn frame(&self) -> Vec<u8> {
        let (mac, address) = (&self.mac.0[..], &self.address.octets()[..]);
        let kind = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
        [&[0xff; 6], mac, &kind, mac, address, &[0; 6], address, &[0; 18]].concat()
    }
}

/// The checksum of an ICMPv6 message whose own checksum field is zero.
fn checksum(source: Ipv6Addr, target: Ipv6Addr, body: &[u8]) -> u16 {
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes();
    echo::checksum(&[&source.octets()[..], &target.octets(), &length, &[0, 0, 0, ICMPV6], body].concat())
}

/// Whether an ICMPv6 message is a router solicitation.
pub(crate) fn is_solicitation(message: &[u8]) -> bool {
    matches!(message, [133, 0, ..]) && message.len() >= 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gratuitous_arp_matches_expected_bytes() {
        let frame = GratuitousArp { mac: Mac([2, 0, 0, 0, 0, 1]), address: Ipv4Addr::new(10, 0, 0, 1) }.frame();
        let head = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2, 0, 0, 0, 0, 1, 8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
        assert_eq!(frame[..22], head);
        assert_eq!(frame[22..42], [2, 0, 0, 0, 0, 1, 10, 0, 0, 1, 0, 0, 0, 0, 0, 0, 10, 0, 0, 1]);
        assert_eq!(frame.len(), 60);
    }

    #[test]
    fn advertisement_matches_expected_bytes() {
        let advert = Advert {
            from: Mac([2, 0, 0, 0, 0, 1]),
            router: true,
            mtu: 1450,
            prefixes: vec![Prefix { range: "fd00:5::/64".parse().unwrap(), autonomous: true }],
            dns: vec!["fd00:5::53".parse().unwrap()],
            other_config: true,
            managed: false,
        };
        let expected: &[&[u8]] = &[
            &[0x33, 0x33, 0, 0, 0, 1, 2, 0, 0, 0, 0, 1, 0x86, 0xdd],
            &[0x60, 0, 0, 0, 0, 88, 58, 255],
            &[0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xfe, 0, 0, 1],
            &[0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1],
            &[134, 0, 0, 0, 64, 0x40, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0],
            &[1, 1, 2, 0, 0, 0, 0, 1, 5, 1, 0, 0, 0, 0, 5, 0xaa],
            &[3, 4, 64, 0xc0, 0, 1, 0x51, 0x80, 0, 0, 0xa8, 0xc0, 0, 0, 0, 0],
            &[0xfd, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            &[25, 3, 0, 0, 0, 1, 0x51, 0x80, 0xfd, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x53],
        ];
        let mut frame = advert.frame();
        // Over a message that holds its checksum, the sum comes to zero.
        assert_eq!(checksum(advert.from.link_local(), ALL_NODES, &frame[54..]), 0);
        frame[56..58].fill(0);
        assert_eq!(frame, expected.concat());

        let prefixes = vec![Prefix { autonomous: false, ..advert.prefixes[0] }];
        let managed = Advert { managed: true, prefixes, ..advert }.frame();
        assert_eq!((managed[59], managed[89]), (0xc0, 0x80), "addresses come only from DHCPv6");
    }
}

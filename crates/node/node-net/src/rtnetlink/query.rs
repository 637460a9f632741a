//! Queries. They decode only the attributes that they need, since a host may have devices and routes of any type.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use netlink_packet_core::{DecodeError, Emitable, NLM_F_DUMP, parse_ip, parse_u16, parse_u16_be, parse_u32};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::AddressHeader;
use netlink_packet_route::link::{LinkAttribute, LinkExtMask, LinkFlags, LinkHeader, LinkMessage};
use netlink_packet_route::neighbour::{NeighbourHeader, NeighbourState};
use netlink_packet_route::route::{RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType};
use netlink_packet_route::rule::RuleHeader;

use super::{Link, Links, MAIN_TABLE, PortVlans, Route, Vxlan, family, with_socket};
use crate::error::NetError;
use crate::names::{METADATA_V6, Mac};
use crate::netlink::{Message, NetlinkSocket, emit, find, find_all, text};
use crate::sys::has_ipv6;

const IFLA_BR_VLAN_FILTERING: u16 = 7;
const IFLA_BRIDGE_VLAN_INFO: u16 = 2;
const BRIDGE_VLAN_INFO_RANGE_END: u16 = 1 << 4;
const IFLA_VLAN_ID: u16 = 1;
const IFLA_VXLAN_ID: u16 = 1;
const IFLA_VXLAN_LOCAL: u16 = 4;
const IFLA_VXLAN_PORT: u16 = 15;
const IFLA_VXLAN_LOCAL6: u16 = 17;
const FRA_PRIORITY: u16 = 6;

/// A selection of routes.
#[derive(Clone, Copy)]
pub(crate) enum RouteFilter<'a> {
    All,
    /// Those marked `proto static`, in any table.
    Static,
    /// Those marked `proto static` on this device, in the main table.
    StaticOn(&'a str),
}

/// A list of attributes.
struct Attributes(Vec<u8>);

impl Attributes {
    fn get<T>(&self, kind: u16, parse: fn(&[u8]) -> Result<T, DecodeError>) -> Option<T> {
        parse(find(&self.0, kind)?).ok()
    }

    fn text(&self, kind: u16) -> Option<String> {
        find(&self.0, kind).map(text)
    }

    fn mac(&self, kind: u16) -> Option<Mac> {
        find(&self.0, kind)?.try_into().ok().map(Mac)
    }

    fn nested(&self, kind: u16) -> Attributes {
        Attributes(find(&self.0, kind).unwrap_or_default().to_vec())
    }
}

/// Sends a request, and splits each reply into its header and its attributes.
fn request<H: Emitable>(
    socket: &NetlinkSocket,
    message: Message,
    parse: fn(&[u8]) -> Result<H, DecodeError>,
) -> io::Result<Vec<(H, Attributes)>> {
    let split = |mut reply: Vec<u8>| {
        let header = parse(&reply).map_err(io::Error::other)?;
        let attributes = Attributes(reply.split_off(emit(&header)?.len()));
        Ok((header, attributes))
    };
    socket.transfer(vec![message], None)?.into_iter().map(split).collect()
}

fn dump(kind: u16, filter: &impl Emitable) -> io::Result<Message> {
    Ok(Message::new(kind, NLM_F_DUMP, emit(filter)?))
}

/// All devices.
pub(crate) fn links(namespace: Option<&str>) -> Result<Links, NetError> {
    #[cfg(test)]
    assert!(!crate::tests::INCREMENTAL_ONLY.get(), "the devices of {namespace:?} were listed unexpectedly");
    with_socket(namespace, "list the devices", |socket| read_links(socket, 0))
}

/// One device. `None` if it does not exist.
pub(crate) fn link(namespace: Option<&str>, name: &str) -> Result<Option<Link>, NetError> {
    with_socket(namespace, &format!("look up the device {name}"), |socket| {
        match socket.ifindex(name).and_then(|index| read_links(socket, index)) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            found => Ok(found?.remove(name)),
        }
    })
}

/// The device with this ifindex, or all devices for 0.
fn read_links(socket: &NetlinkSocket, index: u32) -> io::Result<Links> {
    let mut filter = LinkMessage::default();
    filter.header.index = index;
    filter.attributes.push(LinkAttribute::ExtMask(LinkExtMask::SkipStats));
    let message = Message::new(libc::RTM_GETLINK, if index == 0 { NLM_F_DUMP } else { 0 }, emit(&filter)?);
    let found = request(socket, message, LinkHeader::parse)?;
    let mut addresses = read_addresses(socket, index)?;
    let decode = |(header, attributes): (LinkHeader, Attributes)| {
        let info = attributes.nested(libc::IFLA_LINKINFO);
        let (kind, data) = (info.text(libc::IFLA_INFO_KIND).unwrap_or_default(), info.nested(libc::IFLA_INFO_DATA));
        let link = Link {
            index: header.index,
            mac: attributes.mac(libc::IFLA_ADDRESS),
            mtu: attributes.get(libc::IFLA_MTU, parse_u32).unwrap_or_default(),
            up: header.flags.contains(LinkFlags::Up),
            has_carrier: header.flags.contains(LinkFlags::LowerUp),
            master: attributes.get(libc::IFLA_MASTER, parse_u32).and_then(|master| socket.ifname(master)),
            alias: attributes.text(libc::IFLA_IFALIAS).filter(|alias| !alias.is_empty()),
            is_bridge: kind == "bridge",
            is_vlan_aware: kind == "bridge" && find(&data.0, IFLA_BR_VLAN_FILTERING).is_some_and(|flag| flag == [1]),
            is_tap: kind == "tun",
            is_open_tap: kind == "tun" && find(&attributes.0, libc::IFLA_CARRIER).is_some_and(|carrier| carrier == [1]),
            vlan: data.get(IFLA_VLAN_ID, parse_u16).filter(|_| kind == "vlan"),
            vxlan: vxlan(&data).filter(|_| kind == "vxlan"),
            addresses: addresses.remove(&header.index).unwrap_or_default(),
        };
        Some((attributes.text(libc::IFLA_IFNAME)?, link))
    };
    Ok(found.into_iter().filter_map(decode).collect())
}

/// The VLANs of the ports of the host's bridges.
pub(crate) fn bridge_vlans() -> Result<PortVlans, NetError> {
    let mut filter = LinkMessage::default();
    filter.header.interface_family = AddressFamily::Bridge;
    filter.attributes.push(LinkAttribute::ExtMask(LinkExtMask::BrVlanCompressed));
    let list = |socket: &NetlinkSocket| request(socket, dump(libc::RTM_GETLINK, &filter)?, LinkHeader::parse);
    let mut ports = PortVlans::new();
    for (_, attributes) in with_socket(None, "list the VLANs", list)? {
        // The driver of a NIC may add a second message for it.
        let ranges = ports.entry(attributes.text(libc::IFLA_IFNAME).unwrap_or_default()).or_default();
        let Attributes(entries) = attributes.nested(libc::IFLA_AF_SPEC);
        for entry in find_all(&entries, IFLA_BRIDGE_VLAN_INFO) {
            let (&[flags, id], _) = entry.as_chunks() else { continue };
            let id = u16::from_ne_bytes(id);
            let begun = ranges.pop_if(|_| u16::from_ne_bytes(flags) & BRIDGE_VLAN_INFO_RANGE_END != 0);
            ranges.push(begun.map_or(id, |range| *range.start())..=id);
        }
    }
    Ok(ports)
}

fn vxlan(data: &Attributes) -> Option<Vxlan> {
    let address = data.get(IFLA_VXLAN_LOCAL, parse_ip).or_else(|| data.get(IFLA_VXLAN_LOCAL6, parse_ip))?;
    let local = SocketAddr::new(address, data.get(IFLA_VXLAN_PORT, parse_u16_be)?);
    Some(Vxlan { id: data.get(IFLA_VXLAN_ID, parse_u32)?, local })
}

/// The addresses of the device with this ifindex, or of all devices for 0, by ifindex.
fn read_addresses(socket: &NetlinkSocket, index: u32) -> io::Result<BTreeMap<u32, BTreeSet<IpNet>>> {
    let mut filter = AddressHeader::default();
    filter.index = index;
    let mut all = BTreeMap::<u32, BTreeSet<IpNet>>::new();
    for (header, attributes) in request(socket, dump(libc::RTM_GETADDR, &filter)?, AddressHeader::parse)? {
        // IFA_ADDRESS is the peer's address if both are present.
        let address = attributes.get(libc::IFA_LOCAL, parse_ip).or_else(|| attributes.get(libc::IFA_ADDRESS, parse_ip));
        let address =
            address.filter(|ip| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local() && *ip != METADATA_V6));
        all.entry(header.index).or_default().extend(address.and_then(|ip| IpNet::new(ip, header.prefix_len).ok()));
    }
    Ok(all)
}

/// The routes of one family.
pub(crate) fn routes(namespace: Option<&str>, ipv6: bool, filter: RouteFilter<'_>) -> Result<Vec<Route>, NetError> {
    if ipv6 && !has_ipv6() {
        return Ok(Vec::new());
    }
    with_socket(namespace, "list the routes", |socket| {
        let mut message = RouteMessage::default();
        message.header.address_family = family(ipv6);
        if !matches!(filter, RouteFilter::All) {
            message.header.protocol = RouteProtocol::Static;
        }
        if let RouteFilter::StaticOn(device) = filter {
            message.attributes.push(RouteAttribute::Oif(socket.ifindex(device)?));
        }
        let unspecified: IpAddr = if ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let decode = |(header, attributes): (RouteHeader, Attributes)| {
            let to = attributes.get(libc::RTA_DST, parse_ip).unwrap_or(unspecified);
            let device = attributes.get(libc::RTA_OIF, parse_u32).filter(|_| header.kind == RouteType::Unicast);
            Some(Route {
                to: IpNet::new(to, header.destination_prefix_length).ok()?,
                table: attributes.get(libc::RTA_TABLE, parse_u32).unwrap_or(header.table.into()),
                device: device.and_then(|index| socket.ifname(index)),
                gateway: attributes.get(libc::RTA_GATEWAY, parse_ip),
                source: attributes.get(libc::RTA_PREFSRC, parse_ip),
                metric: attributes.get(libc::RTA_PRIORITY, parse_u32),
            })
        };
        // The kernel's own table filter fails in a namespace that has never had a route.
        let selected = |route: &Route| route.table == MAIN_TABLE || !matches!(filter, RouteFilter::StaticOn(_));
        let found = request(socket, dump(libc::RTM_GETROUTE, &message)?, RouteHeader::parse)?;
        Ok(found.into_iter().filter_map(decode).filter(selected).collect())
    })
}

/// The priorities of the policy routing rules of one family.
pub(crate) fn rule_priorities(namespace: &str, ipv6: bool) -> Result<Vec<u32>, NetError> {
    let mut filter = RuleHeader::default();
    filter.family = family(ipv6);
    let list = |socket: &NetlinkSocket| request(socket, dump(libc::RTM_GETRULE, &filter)?, RuleHeader::parse);
    let found = with_socket(Some(namespace), "list the rules", list)?;
    Ok(found.iter().filter_map(|(_, attributes)| attributes.get(FRA_PRIORITY, parse_u32)).collect())
}

/// A device's permanent neighbour entries.
pub(crate) fn neighbours(namespace: &str, device: &str) -> Result<BTreeSet<(IpAddr, Mac)>, NetError> {
    let mut found = read_neighbours(namespace, device, AddressFamily::Unspec)?;
    found.retain(|(header, _)| header.state == NeighbourState::Permanent);
    Ok(found
        .iter()
        .filter_map(|(_, entry)| entry.get(libc::NDA_DST, parse_ip).zip(entry.mac(libc::NDA_LLADDR)))
        .collect())
}

/// A VXLAN device's FDB: MAC addresses and their endpoints. `port` is the device's own UDP port; an entry has a port
/// only if it differs.
pub(crate) fn fdb(namespace: &str, device: &str, port: u16) -> Result<BTreeSet<(Mac, SocketAddr)>, NetError> {
    let decode = |(_, entry): (_, Attributes)| {
        let port = entry.get(libc::NDA_PORT, parse_u16_be).unwrap_or(port);
        Some((entry.mac(libc::NDA_LLADDR)?, SocketAddr::new(entry.get(libc::NDA_DST, parse_ip)?, port)))
    };
    Ok(read_neighbours(namespace, device, AddressFamily::Bridge)?.into_iter().filter_map(decode).collect())
}

fn read_neighbours(
    namespace: &str,
    device: &str,
    family: AddressFamily,
) -> Result<Vec<(NeighbourHeader, Attributes)>, NetError> {
    #[cfg(test)]
    assert!(!crate::tests::INCREMENTAL_ONLY.get(), "the neighbours of {device} were listed unexpectedly");
    with_socket(Some(namespace), &format!("list the neighbours on {device}"), |socket| {
        let index = socket.ifindex(device)?;
        let mut filter = NeighbourHeader::default();
        filter.family = family;
        let found = request(socket, dump(libc::RTM_GETNEIGH, &filter)?, NeighbourHeader::parse)?;
        Ok(found.into_iter().filter(|(header, _)| header.ifindex == index).collect())
    })
}

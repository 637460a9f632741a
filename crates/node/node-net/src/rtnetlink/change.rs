//! Changes, encoded with the same flags and defaults as the equivalent `ip` and `bridge` commands.

use std::fmt;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope};
use netlink_packet_route::link::{
    AfSpecBridge, AfSpecInet6, AfSpecUnspec, BridgeBooleanOptionFlags, BridgeBooleanOptions, BridgeStpState,
    BridgeVlanInfo, BridgeVlanInfoFlags, In6AddrGenMode, InfoBridge, InfoData, InfoKind, InfoVeth, InfoVlan, InfoVxlan,
    LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage};
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use super::{Route, Vxlan, family, with_socket};
use crate::error::NetError;
use crate::names::Mac;
use crate::netlink::{Message, NetlinkSocket, emit};
use crate::netns;

/// A change in one namespace. A string names the device.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change<'a> {
    /// Fails if the device exists.
    AddLink(&'a str, Vec<Setting<'a>>, LinkType<'a>),
    SetLink(&'a str, Vec<Setting<'a>>),
    DeleteLink(&'a str),
    Address(Verb, &'a str, IpNet),
    /// Adds an IPv6 address without duplicate address detection.
    AddAddressNoDad(&'a str, IpNet),
    Route(Verb, Route),
    /// Adds a policy routing rule that looks up `table`, for all packets or those with `mark`.
    AddRule {
        ipv6: bool,
        priority: u32,
        mark: Option<u32>,
        table: u32,
    },
    /// The same for packets from this address.
    AddSourceRule {
        source: IpAddr,
        priority: u32,
        table: u32,
    },
    /// A permanent neighbour entry.
    Neighbour(Verb, &'a str, IpAddr, Mac),
    /// A permanent entry of a VXLAN device: sends frames for the MAC address to the endpoint.
    VxlanFdb(Verb, &'a str, Mac, SocketAddr),
    /// A static entry of the device's bridge: sends frames for the MAC address through the device.
    BridgeFdb(Verb, &'a str, Mac),
    /// Makes a bridge port a tagged member of a VLAN. Idempotent.
    AddBridgeVlan(&'a str, u16),
}

/// The operation on an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// Fails if the entry exists.
    Add,
    /// Adds it next to other entries with the same key.
    Append,
    /// Adds it, or replaces the entry with the same key.
    Replace,
    /// Fails if the entry does not exist.
    Delete,
}

/// A setting of a device. The kernel applies the settings of one change in its own order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Setting<'a> {
    Up,
    Down,
    Mtu(u32),
    MacAddress(Mac),
    Alias(String),
    Master(&'a str),
    /// The device that carries a VLAN device.
    Parent(&'a str),
    /// The network namespace in which the device is created.
    Namespace(&'a str),
    /// No IPv6 link-local address is generated.
    NoLinkLocal,
}

/// The type of a new device.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LinkType<'a> {
    /// Without STP, forwarding delay, multicast snooping, and learning from link-local frames.
    Bridge,
    /// With the name and settings of the peer.
    Veth(&'a str, Vec<Setting<'a>>),
    /// 802.1Q, with this VLAN id.
    Vlan(u16),
    /// Without MAC learning.
    Vxlan(Vxlan),
    /// Queues redirected packets, and returns them to their original path.
    Ifb,
    WireGuard,
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::AddLink(name, settings, link_type) => {
                write!(f, "creating the {link_type} device {name}{}", describe_settings(settings))
            }
            Change::SetLink(name, settings) => write!(f, "changing the device {name}{}", describe_settings(settings)),
            Change::DeleteLink(name) => write!(f, "deleting the device {name}"),
            Change::Address(verb, name, address) => write!(f, "{verb} the address {address} on {name}"),
            Change::AddAddressNoDad(name, address) => write!(f, "adding the address {address} on {name}"),
            Change::Route(verb, route) => {
                let gateway = route.gateway.map(|gateway| format!(" via {gateway}")).unwrap_or_default();
                let device = route.device.as_ref().map(|device| format!(" on {device}")).unwrap_or_default();
                write!(f, "{verb} the route to {}{gateway}{device} in table {}", route.to, route.table)
            }
            Change::AddRule { priority, table, .. } | Change::AddSourceRule { priority, table, .. } => {
                write!(f, "adding the routing rule {priority} for table {table}")
            }
            Change::AddBridgeVlan(name, vlan) => write!(f, "adding the bridge port {name} to VLAN {vlan}"),
            Change::Neighbour(verb, name, address, _) => write!(f, "{verb} the neighbour {address} on {name}"),
            Change::VxlanFdb(verb, name, mac, _) | Change::BridgeFdb(verb, name, mac) => {
                write!(f, "{verb} the FDB entry {mac} on {name}")
            }
        }
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verb::Add | Verb::Append => "adding",
            Verb::Replace => "setting",
            Verb::Delete => "deleting",
        })
    }
}

impl fmt::Display for LinkType<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkType::Bridge => f.write_str("bridge"),
            LinkType::Veth(..) => f.write_str("veth"),
            LinkType::Vlan(id) => write!(f, "VLAN {id}"),
            LinkType::Vxlan(vxlan) => write!(f, "VXLAN {}", vxlan.id),
            LinkType::Ifb => f.write_str("IFB"),
            LinkType::WireGuard => f.write_str("WireGuard"),
        }
    }
}

/// The settings in the words of `ip link`, in parentheses; empty if there are none.
fn describe_settings(settings: &[Setting<'_>]) -> String {
    let describe = |setting: &Setting<'_>| match setting {
        Setting::Up => "up".to_owned(),
        Setting::Down => "down".to_owned(),
        Setting::Mtu(mtu) => format!("mtu {mtu}"),
        Setting::MacAddress(mac) => format!("address {mac}"),
        Setting::Alias(alias) => format!("alias {alias}"),
        Setting::Master(master) => format!("master {master}"),
        Setting::Parent(parent) => format!("link {parent}"),
        Setting::Namespace(namespace) => format!("netns {namespace}"),
        Setting::NoLinkLocal => "addrgenmode none".to_owned(),
    };
    let words: Vec<String> = settings.iter().map(describe).collect();
    if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) }
}

/// Applies the changes in order, and stops at the first that fails. A change may name a device that an earlier one
/// creates.
pub(crate) fn apply(namespace: Option<&str>, changes: &[Change<'_>]) -> Result<(), NetError> {
    if changes.is_empty() {
        return Ok(());
    }
    with_socket(namespace, "configure the devices", |socket| {
        changes.iter().try_for_each(|change| {
            let result = send(socket, std::slice::from_ref(change));
            result.map_err(|error| io::Error::new(error.kind(), format!("{change}: {error}")))
        })
    })
}

/// Applies the changes in order, in as few writes as possible. Neither a failed change nor the death of this process
/// interrupts a write. `what` names the action in an error.
pub(crate) fn apply_batch(namespace: &str, what: &str, changes: &[Change<'_>]) -> Result<(), NetError> {
    if changes.is_empty() { Ok(()) } else { with_socket(Some(namespace), what, |socket| send(socket, changes)) }
}

fn send(socket: &NetlinkSocket, changes: &[Change<'_>]) -> io::Result<()> {
    let mut encoder = Encoder { socket, namespaces: Vec::new() };
    socket.send(changes.iter().map(|change| encoder.encode(change)).collect::<io::Result<_>>()?)
}

impl Verb {
    /// The message for this operation. `new` and `delete` are the message types of the entry.
    fn message(self, (new, delete): (u16, u16), payload: Vec<u8>) -> Message {
        match self {
            Verb::Add => Message::new(new, NLM_F_CREATE | NLM_F_EXCL, payload),
            Verb::Append => Message::new(new, NLM_F_CREATE | NLM_F_APPEND, payload),
            Verb::Replace => Message::new(new, NLM_F_CREATE | NLM_F_REPLACE, payload),
            Verb::Delete => Message::new(delete, 0, payload),
        }
    }
}

struct Encoder<'s> {
    socket: &'s NetlinkSocket,
    /// The descriptors that messages refer to, which must stay open until those are sent.
    namespaces: Vec<File>,
}

impl Encoder<'_> {
    fn encode(&mut self, change: &Change<'_>) -> io::Result<Message> {
        const LINK: (u16, u16) = (libc::RTM_NEWLINK, libc::RTM_DELLINK);
        Ok(match change {
            Change::AddLink(name, settings, link_type) => {
                let mut link = self.link(name, settings)?;
                link.attributes.push(LinkAttribute::LinkInfo(self.link_info(link_type)?));
                Verb::Add.message(LINK, emit(&link)?)
            }
            Change::SetLink(name, settings) => Message::new(libc::RTM_NEWLINK, 0, emit(&self.link(name, settings)?)?),
            Change::DeleteLink(name) => Verb::Delete.message(LINK, emit(&self.link(name, &[])?)?),
            Change::Address(verb, name, address) => self.address(*verb, name, *address, AddressHeaderFlags::empty())?,
            Change::AddAddressNoDad(name, address) => {
                self.address(Verb::Add, name, *address, AddressHeaderFlags::NoDad)?
            }
            Change::Route(verb, route) => self.route(*verb, route)?,
            Change::AddRule { ipv6, priority, mark, table } => {
                let mut rule = RuleMessage::default();
                (rule.header.family, rule.header.action) = (family(*ipv6), RuleAction::ToTable);
                rule.attributes = vec![RuleAttribute::Priority(*priority), RuleAttribute::Table(*table)];
                rule.attributes.extend(mark.map(RuleAttribute::FwMark));
                Verb::Add.message((libc::RTM_NEWRULE, libc::RTM_DELRULE), emit(&rule)?)
            }
            Change::AddSourceRule { source, priority, table } => {
                let mut rule = RuleMessage::default();
                (rule.header.family, rule.header.action) = (family(source.is_ipv6()), RuleAction::ToTable);
                rule.header.src_len = IpNet::from(*source).prefix_len();
                rule.attributes = vec![
                    RuleAttribute::Priority(*priority),
                    RuleAttribute::Table(*table),
                    RuleAttribute::Source(*source),
                ];
                Verb::Add.message((libc::RTM_NEWRULE, libc::RTM_DELRULE), emit(&rule)?)
            }
            Change::AddBridgeVlan(name, vlan) => {
                let membership = BridgeVlanInfo::new(BridgeVlanInfoFlags::empty(), *vlan);
                let mut link = LinkMessage::default();
                link.header.interface_family = AddressFamily::Bridge;
                link.header.index = self.socket.ifindex(name)?;
                link.attributes.push(LinkAttribute::AfSpecBridge(vec![AfSpecBridge::VlanInfo(membership)]));
                Message::new(libc::RTM_SETLINK, 0, emit(&link)?)
            }
            Change::Neighbour(verb, name, address, mac) => {
                let header = (family(address.is_ipv6()), libc::NUD_PERMANENT, NeighbourFlags::empty());
                self.neighbour(*verb, name, header, *mac, vec![NeighbourAttribute::Destination((*address).into())])?
            }
            Change::VxlanFdb(verb, name, mac, at) => {
                let header = (AddressFamily::Bridge, libc::NUD_NOARP | libc::NUD_PERMANENT, NeighbourFlags::Own);
                let at = vec![NeighbourAttribute::Destination(at.ip().into()), NeighbourAttribute::Port(at.port())];
                self.neighbour(*verb, name, header, *mac, at)?
            }
            Change::BridgeFdb(verb, name, mac) => {
                let header = (AddressFamily::Bridge, libc::NUD_NOARP | libc::NUD_REACHABLE, NeighbourFlags::Controller);
                let message = self.neighbour(*verb, name, header, *mac, Vec::new())?;
                // After a migration to this node, the entry already belongs to the guest's tap.
                if matches!(verb, Verb::Delete) { message.unless_absent() } else { message }
            }
        })
    }

    fn link(&mut self, name: &str, settings: &[Setting<'_>]) -> io::Result<LinkMessage> {
        let mut link = LinkMessage::default();
        link.attributes.push(LinkAttribute::IfName(name.to_owned()));
        for setting in settings {
            link.attributes.push(match setting {
                Setting::Up | Setting::Down => {
                    link.header.change_mask = LinkFlags::Up;
                    link.header.flags.set(LinkFlags::Up, *setting == Setting::Up);
                    continue;
                }
                Setting::Mtu(mtu) => LinkAttribute::Mtu(*mtu),
                Setting::MacAddress(mac) => LinkAttribute::Address(mac.0.into()),
                Setting::Alias(alias) => LinkAttribute::IfAlias(alias.clone()),
                Setting::Master(master) => LinkAttribute::Controller(self.socket.ifindex(master)?),
                Setting::Parent(parent) => LinkAttribute::Link(self.socket.ifindex(parent)?),
                Setting::Namespace(namespace) => {
                    LinkAttribute::NetNsFd(self.namespaces.push_mut(File::open(netns::path(namespace))?).as_raw_fd())
                }
                Setting::NoLinkLocal => {
                    let mode = AfSpecInet6::AddrGenMode(In6AddrGenMode::None);
                    LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet6(vec![mode])])
                }
            });
        }
        Ok(link)
    }

    fn link_info(&mut self, link_type: &LinkType<'_>) -> io::Result<Vec<LinkInfo>> {
        let (kind, data) = match link_type {
            LinkType::Bridge => {
                let option = BridgeBooleanOptionFlags::NoLinkLocalLearn;
                let data = vec![
                    InfoBridge::StpState(BridgeStpState::Disabled),
                    InfoBridge::ForwardDelay(0),
                    InfoBridge::MulticastSnooping(false),
                    InfoBridge::MultiBoolOpt(BridgeBooleanOptions::new(option, option)),
                ];
                (InfoKind::Bridge, InfoData::Bridge(data))
            }
            LinkType::Veth(peer, settings) => {
                (InfoKind::Veth, InfoData::Veth(vec![InfoVeth::Peer(self.link(peer, settings)?)]))
            }
            LinkType::Vlan(id) => (InfoKind::Vlan, InfoData::Vlan(vec![InfoVlan::Id(*id)])),
            LinkType::Vxlan(Vxlan { id, local }) => {
                let address = match local.ip() {
                    IpAddr::V4(address) => InfoVxlan::Local(address),
                    IpAddr::V6(address) => InfoVxlan::Local6(address),
                };
                let mut data =
                    vec![InfoVxlan::Id(*id), address, InfoVxlan::Learning(false), InfoVxlan::Port(local.port())];
                // Between two nodes of one machine, the kernel's shortcut retains the sender's conntrack entry, so the receiver
                // drops all replies. Linux before 6.5 ignores this attribute.
                data.extend(local.ip().is_loopback().then_some(InfoVxlan::LocalBypass(false)));
                (InfoKind::Vxlan, InfoData::Vxlan(data))
            }
            LinkType::Ifb => return Ok(vec![LinkInfo::Kind(InfoKind::Ifb)]),
            LinkType::WireGuard => return Ok(vec![LinkInfo::Kind(InfoKind::Wireguard)]),
        };
        Ok(vec![LinkInfo::Kind(kind), LinkInfo::Data(data)])
    }

    fn address(&self, verb: Verb, device: &str, address: IpNet, flags: AddressHeaderFlags) -> io::Result<Message> {
        let (mut message, ip) = (AddressMessage::default(), address.addr());
        let header = &mut message.header;
        (header.family, header.prefix_len) = (family(ip.is_ipv6()), address.prefix_len());
        (header.index, header.flags) = (self.socket.ifindex(device)?, flags);
        if ip.is_ipv4() && ip.is_loopback() {
            // With global scope, the kernel would use it as a source address.
            header.scope = AddressScope::Host;
        }
        message.attributes = vec![AddressAttribute::Local(ip), AddressAttribute::Address(ip)];
        Ok(verb.message((libc::RTM_NEWADDR, libc::RTM_DELADDR), emit(&message)?))
    }

    fn route(&self, verb: Verb, route: &Route) -> io::Result<Message> {
        let (mut message, to) = (RouteMessage::default(), route.to.network());
        let header = &mut message.header;
        (header.address_family, header.destination_prefix_length) = (family(to.is_ipv6()), route.to.prefix_len());
        header.protocol = RouteProtocol::Static;
        header.flags.set(RouteFlags::OnLink, route.gateway.is_some());
        (header.kind, header.scope) = match (&route.device, route.gateway) {
            // Matches a route of any type and scope.
            _ if verb == Verb::Delete => (RouteType::Unspec, RouteScope::Nowhere),
            (None, _) => (RouteType::Unreachable, RouteScope::Universe),
            (Some(_), None) if to.is_ipv4() => (RouteType::Unicast, RouteScope::Link),
            (Some(_), _) => (RouteType::Unicast, RouteScope::Universe),
        };
        let attributes = [
            Some(RouteAttribute::Destination(to.into())),
            Some(RouteAttribute::Table(route.table)),
            route.device.as_ref().map(|device| self.socket.ifindex(device)).transpose()?.map(RouteAttribute::Oif),
            route.gateway.map(|gateway| RouteAttribute::Gateway(gateway.into())),
            route.source.map(|source| RouteAttribute::PrefSource(source.into())),
            route.metric.map(RouteAttribute::Priority),
        ];
        message.attributes.extend(attributes.into_iter().flatten());
        Ok(verb.message((libc::RTM_NEWROUTE, libc::RTM_DELROUTE), emit(&message)?))
    }

    fn neighbour(
        &self,
        verb: Verb,
        device: &str,
        (family, state, flags): (AddressFamily, u16, NeighbourFlags),
        mac: Mac,
        attributes: Vec<NeighbourAttribute>,
    ) -> io::Result<Message> {
        let mut message = NeighbourMessage::default();
        let header = &mut message.header;
        (header.family, header.state, header.flags) = (family, state.into(), flags);
        header.ifindex = self.socket.ifindex(device)?;
        message.attributes = attributes;
        message.attributes.push(NeighbourAttribute::LinkLayerAddress(mac.0.into()));
        Ok(verb.message((libc::RTM_NEWNEIGH, libc::RTM_DELNEIGH), emit(&message)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_described_for_operators() {
        let add = Change::AddLink("wg", Vec::new(), LinkType::WireGuard);
        assert_eq!(add.to_string(), "creating the WireGuard device wg");
        let set = Change::SetLink("tap", vec![Setting::Mtu(9000), Setting::Master("br")]);
        assert_eq!(set.to_string(), "changing the device tap (mtu 9000, master br)");
    }
}

//! Names and addresses derived from ids alone.
//!
//! Every object that this crate creates is named here, so that after a crash it can be found, adopted or removed
//! without a record. A namespace name holds the whole id. A device name is limited to 15 characters, so it holds a hash
//! and the alias holds the id. Every name visible outside our namespaces includes the cell's tag, because two cells may
//! share a machine.

use std::net::{Ipv4Addr, Ipv6Addr};

use driver::{BalancerId, NetworkId, PortId};

/// The bridge in each network's namespace.
pub(crate) const BRIDGE: &str = "br0";
/// The end of the host's link that lies in the network's namespace.
pub(crate) const HOST_LINK: &str = "host0";
/// The bridge's port to the overlay: a network's VXLAN device, or a veth in front of it.
pub(crate) const OVERLAY: &str = "vx0";
/// The peer of that veth.
pub(crate) const OVERLAY_PEER: &str = "vxp";
/// The VXLAN device behind that veth.
pub(crate) const DETACHED_VXLAN: &str = "vx1";
/// The device in a provider network's namespace that connects it to the physical network.
pub(crate) const UPLINK: &str = "up0";
/// The VXLAN device in a router's namespace.
pub(crate) const ROUTER_OVERLAY: &str = "vxr";
/// The external gateway device in a router's namespace.
pub(crate) const ROUTER_UPLINK: &str = "out";
/// The metadata service address. Also the DHCP server identifier, because every network has this address, with or
/// without a gateway.
pub(crate) const METADATA: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);
/// The IPv6 metadata address, as in Neutron. The bridge has it in addition to the link-local address derived from its
/// MAC address.
pub(crate) const METADATA_V6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xa9fe, 0xa9fe);
/// The host's address on each link to a network. It may be the same on all of them: nothing routes to it but the
/// other end of the link.
pub(crate) const HOST_V4: Ipv4Addr = Ipv4Addr::new(169, 254, 95, 1);
/// The other end of the host's link.
pub(crate) const HOST_PEER_V4: Ipv4Addr = Ipv4Addr::new(169, 254, 95, 2);
/// As [`HOST_V4`], for IPv6. Not link-local, since link-local sources are not forwarded.
pub(crate) const HOST_V6: Ipv6Addr = Ipv6Addr::new(0xfd6d, 0x7368, 0x6f73, 0x7400, 0, 0, 0, 1);
/// As [`HOST_PEER_V4`], for IPv6.
pub(crate) const HOST_PEER_V6: Ipv6Addr = Ipv6Addr::new(0xfd6d, 0x7368, 0x6f73, 0x7400, 0, 0, 0, 2);

/// A MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mac(pub(crate) [u8; 6]);

impl Mac {
    /// Parses `02:00:00:00:00:01`. `None` if it is malformed or not unicast.
    pub(crate) fn parse(text: &str) -> Option<Mac> {
        let mut bytes = [0u8; 6];
        let mut parts = text.split(':');
        for byte in &mut bytes {
            let part = parts.next().filter(|part| part.len() == 2)?;
            *byte = u8::from_str_radix(part, 16).ok()?;
        }
        (parts.next().is_none() && bytes[0] & 1 == 0).then_some(Mac(bytes))
    }

    /// Its IPv6 interface identifier (modified EUI-64).
    pub(crate) fn interface_id(self) -> [u8; 8] {
        let [a, b, c, d, e, f] = self.0;
        [a ^ 2, b, c, 0xff, 0xfe, d, e, f]
    }

    /// Its link-local address.
    pub(crate) fn link_local(self) -> Ipv6Addr {
        self.address_in(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0))
    }

    /// Its SLAAC address in the /64 of `prefix`.
    pub(crate) fn address_in(self, prefix: Ipv6Addr) -> Ipv6Addr {
        let mut bytes = prefix.octets();
        bytes[8..].copy_from_slice(&self.interface_id());
        Ipv6Addr::from(bytes)
    }
}

impl std::fmt::Display for Mac {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

/// The name component that identifies this agent's objects on the machine: the cell (1 to 4 lower-case letters or
/// digits), plus the node if several agents of the cell share the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tag {
    cell: String,
    node: Option<String>,
}

impl Tag {
    pub(crate) fn parse(cell: &str, node: Option<&str>) -> Option<Tag> {
        let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        let cell_fits = (1..=4).contains(&cell.len()) && cell.bytes().all(plain);
        let node_fits =
            node.is_none_or(|node| (1..=63).contains(&node.len()) && node.bytes().all(|b| plain(b) || b == b'-'));
        (cell_fits && node_fits).then(|| Tag { cell: cell.to_string(), node: node.map(str::to_string) })
    }

    /// Whether this is the cell's only or first agent on this machine.
    pub(crate) fn is_alone(&self) -> bool {
        self.node.is_none()
    }

    /// Node names contain no dot, so no node's prefix is a prefix of another's.
    fn prefix(&self, kind: &str) -> String {
        match &self.node {
            None => format!("{kind}-{}-", self.cell),
            Some(node) => format!("{kind}-{}.{node}.", self.cell),
        }
    }

    fn network_prefix(&self) -> String {
        self.prefix("ms")
    }

    /// The prefix of this agent's router namespaces.
    pub(crate) fn router_prefix(&self) -> String {
        self.prefix("msr")
    }

    /// The namespace of a network.
    pub(crate) fn network(&self, id: NetworkId) -> String {
        format!("{}{id}", self.network_prefix())
    }

    /// The network of the namespace with this name. `None` if it is not this agent's.
    pub(crate) fn network_of(&self, namespace: &str) -> Option<NetworkId> {
        namespace.strip_prefix(&self.network_prefix())?.parse().ok()
    }

    /// The namespace of a router.
    pub(crate) fn router(&self, router: &str) -> String {
        format!("{}{router}", self.router_prefix())
    }

    /// The namespace of the WireGuard device and of the VXLAN socket behind it.
    pub(crate) fn tunnel_namespace(&self) -> String {
        format!("{}tunnel", self.prefix("msv"))
    }

    /// The namespace of a load balancer.
    pub(crate) fn balancer(&self, id: BalancerId) -> String {
        format!("{}{id}", self.prefix("msb"))
    }

    /// Whether this agent created the namespace with this name.
    #[cfg(test)]
    pub(crate) fn owns(&self, namespace: &str) -> bool {
        [self.network_prefix(), self.router_prefix(), self.prefix("msb"), self.prefix("msv")]
            .iter()
            .any(|it| namespace.starts_with(it))
    }

    /// The owner of the namespace with this name, if it belongs to `cell`.
    pub(crate) fn owner_of(cell: &str, namespace: &str) -> Option<Tag> {
        let (kind, rest) =
            namespace.split_once('-').filter(|(kind, _)| matches!(*kind, "ms" | "msr" | "msb" | "msv"))?;
        let rest = rest.strip_prefix(cell)?;
        let node = rest.strip_prefix('.').and_then(|rest| Some(rest.split_once('.')?.0));
        let tag = Tag::parse(cell, node)?;
        namespace.starts_with(&tag.prefix(kind)).then_some(tag)
    }

    /// The host's link to a network.
    pub(crate) fn host_link(&self, id: NetworkId) -> String {
        match &self.node {
            None => format!("msh{}{:08x}", self.cell, hash(id.as_uuid().as_bytes()) & 0xffff_ffff),
            Some(_) => format!("{}{}", self.shared_prefix(id), self.shared_suffix()),
        }
    }

    /// The host's WireGuard device.
    pub(crate) fn tunnel(&self) -> String {
        match &self.node {
            None => format!("msw{}", self.cell),
            Some(_) => format!("msw{}{}", self.shared_suffix(), short(&[self.cell.as_bytes()])),
        }
    }

    /// The host's end of the link between a physical network and the router or provider network with this id.
    pub(crate) fn uplink(&self, owner: &str) -> String {
        match &self.node {
            None => format!("mso{}{:08x}", self.cell, hash(owner.as_bytes()) & 0xffff_ffff),
            Some(_) => format!("msp{}{}", short(&[owner.as_bytes()]), self.shared_suffix()),
        }
    }

    /// The host's nftables table that filters VXLAN traffic for this IP version.
    pub(crate) fn host_table(&self, ipv6: bool) -> String {
        let version = if ipv6 { 6 } else { 4 };
        match &self.node {
            None => format!("mainstay_{}_{version}", self.cell),
            Some(_) => format!("mainstay_{}_{}_{version}", self.cell, self.shared_suffix()),
        }
    }

    /// Whether a host device is the WireGuard device of an agent of `cell`.
    pub(crate) fn is_tunnel_of(cell: &str, link: &str) -> bool {
        let rest = link.strip_prefix("msw");
        rest.is_some_and(|rest| rest == cell || rest.len() == 12 && rest.ends_with(&short(&[cell.as_bytes()])))
    }

    /// Whether a table of the host belongs to an agent of the cell `cell`.
    pub(crate) fn is_host_table_of(cell: &str, table: &str) -> bool {
        table
            .strip_prefix("mainstay_")
            .and_then(|rest| rest.strip_prefix(cell))
            .is_some_and(|rest| rest.starts_with('_'))
    }

    /// The prefix of links to this network created by agents of this cell that share the machine.
    fn shared_prefix(&self, id: NetworkId) -> String {
        format!("msn{}", short(&[self.cell.as_bytes(), b".", id.as_uuid().as_bytes()]))
    }

    fn shared_suffix(&self) -> String {
        short(&[self.cell.as_bytes(), b".", self.node.as_deref().unwrap_or_default().as_bytes()])
    }

    /// Whether this agent created the host link with this name. A longer tag with the same prefix cannot match: the
    /// rest of the name has a fixed length.
    pub(crate) fn owns_link(&self, name: &str) -> bool {
        let starts = |kinds: [&str; 2]| kinds.iter().find_map(|kind| name.strip_prefix(kind));
        match &self.node {
            None => starts(["msh", "mso"])
                .and_then(|rest| rest.strip_prefix(&self.cell))
                .is_some_and(|rest| rest.len() == 8),
            Some(_) => starts(["msn", "msp"]).is_some() && name.len() == 15 && name.ends_with(&self.shared_suffix()),
        }
    }

    /// Whether the host link with this name connects to this network, for any agent of this cell.
    pub(crate) fn is_link_to(&self, name: &str, id: NetworkId) -> bool {
        let alone = Tag { cell: self.cell.clone(), node: None };
        name == alone.host_link(id) || name.len() == 15 && name.starts_with(&self.shared_prefix(id))
    }
}

/// The tap of a port.
pub(crate) fn tap(port: PortId) -> String {
    format!("t{}", hash14(&[port.as_uuid().as_bytes()]))
}

/// The end of a load balancer's port in the balancer's namespace. The other end has the name of a tap.
pub(crate) fn balancer_nic(port: PortId) -> String {
    format!("b{}", hash14(&[port.as_uuid().as_bytes()]))
}

/// Whether a device has such a name.
pub(crate) fn is_balancer_nic(name: &str) -> bool {
    name.len() == 15 && name.starts_with('b')
}

/// The end of a router interface in the network's namespace, enslaved to the bridge.
pub(crate) fn interface_outside(router: &str, mac: Mac) -> String {
    format!("r{}", hash14(&[router.as_bytes(), &mac.0]))
}

/// The end of a router interface in the router's namespace.
pub(crate) fn interface_inside(network: NetworkId, mac: Mac) -> String {
    format!("l{}", hash14(&[network.as_uuid().as_bytes(), &mac.0]))
}

/// The MAC address of a network's bridge. Locally administered, so it does not collide with a port's.
pub(crate) fn bridge_mac(network: NetworkId) -> Mac {
    let [.., a, b, c, d, e] = hash(network.as_uuid().as_bytes()).to_be_bytes();
    Mac([0x02, a, b, c, d, e])
}

/// The MAC address of a router's `device` on the node with this index. Every node can derive it, so it is never sent.
pub(crate) fn router_node_mac(router: &str, device: &str, node_index: u16) -> Mac {
    let sum = hash(&[router.as_bytes(), b".", device.as_bytes(), b".", &node_index.to_be_bytes()].concat());
    let [.., a, b, c, d, e] = (sum ^ sum >> 32).to_be_bytes();
    Mac([0x02, a, b, c, d, e])
}

/// The MAC address from which a node itself sends into a provider network.
pub(crate) fn uplink_mac(network: NetworkId, node: &str) -> Mac {
    router_node_mac(&network.to_string(), node, 0)
}

/// Whether a device of the host is an uplink of any agent.
pub(crate) fn is_uplink(device: &str) -> bool {
    device.starts_with("mso") || device.starts_with("msp")
}

/// The number that represents a port in conntrack marks. Unlike its index, it is the same in every process.
pub(crate) fn conntrack_key(port: PortId) -> u16 {
    let sum = hash(port.as_uuid().as_bytes());
    let [.., high, low] = (sum ^ sum >> 32).to_be_bytes();
    // 0 is no port, and 1 is `MIGRATED_INBOUND`.
    u16::from_be_bytes([high, low]).max(2)
}

/// A 16-digit hash of a text.
pub(crate) fn digest(text: &str) -> String {
    format!("{:016x}", hash(text.as_bytes()))
}

/// A hash of six letters and digits, about 31 bits.
fn short(parts: &[&[u8]]) -> String {
    let digits = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut rest = hash(&parts.concat());
    // The high bits of this hash depend on every byte; the low bits mix poorly.
    rest ^= rest >> 32;
    let mut text = String::new();
    for _ in 0..6 {
        text.push(char::from(digits[usize::try_from(rest % 36).unwrap_or_default()]));
        rest /= 36;
    }
    text
}

fn hash14(parts: &[&[u8]]) -> String {
    format!("{:014x}", hash(&parts.concat()) & 0x00ff_ffff_ffff_ffff)
}

/// FNV-1a, because names must be stable across releases. Ids are random and not chosen by tenants, so collisions cannot
/// be forced.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_stable_and_belong_to_one_cell() {
        let id: NetworkId = "6f2b7c1e-0c1d-4a6e-9b8f-0123456789ab".parse().unwrap();
        let tag = |cell| Tag::parse(cell, None).unwrap();
        let (one, other) = (tag("ab"), tag("abc"));
        assert_eq!(one.network(id), "ms-ab-6f2b7c1e-0c1d-4a6e-9b8f-0123456789ab");
        assert_eq!(one.network_of(&one.network(id)), Some(id));
        assert_eq!(one.network_of(&other.network(id)), None);
        assert!(!one.owns(&other.router("r")) && one.owns(&one.router("r")));
        assert!(one.owns_link(&one.host_link(id)) && !one.owns_link(&other.host_link(id)));
        assert!(other.host_link(id).len() <= 15);
        assert!(one.owns_link(&one.uplink("r")) && !other.owns_link(&one.uplink("r")));
        let port: PortId = "6f2b7c1e-0c1d-4a6e-9b8f-0123456789ab".parse().unwrap();
        assert_eq!(tap(port).len(), 15);
        for bad in ["", "abcde", "a-b", "A"] {
            assert_eq!(Tag::parse(bad, None), None, "{bad}");
        }
        for bad in ["", "a.b", "A", "a/b", &"x".repeat(64)] {
            assert_eq!(Tag::parse("ab", Some(bad)), None, "{bad}");
        }
    }

    #[test]
    fn agents_that_share_a_machine_share_no_name() {
        let id: NetworkId = "6f2b7c1e-0c1d-4a6e-9b8f-0123456789ab".parse().unwrap();
        let other_network: NetworkId = "6f2b7c1e-0c1d-4a6e-9b8f-0123456789ac".parse().unwrap();
        let nodes = [None, Some("n"), Some("n-1"), Some("n-2"), Some("ab")];
        let tags: Vec<Tag> = nodes.iter().map(|node| Tag::parse("ab", *node).unwrap()).collect();
        for (at, one) in tags.iter().enumerate() {
            let link = one.host_link(id);
            assert!(link.len() <= 15 && one.is_link_to(&link, id) && !one.is_link_to(&link, other_network), "{link}");
            assert!(!Tag::parse("abc", nodes[at]).unwrap().is_link_to(&link, id), "another cell's");
            for name in [one.network(id), one.router("r.n.x")] {
                assert_eq!(Tag::owner_of("ab", &name).as_ref(), Some(one), "{name}");
                assert_eq!(Tag::owner_of("a", &name), None, "{name}");
            }
            for other in tags.iter().filter(|other| *other != one) {
                assert!(!other.owns(&one.network(id)) && !other.owns(&one.router("r.n.x")), "{one:?} {other:?}");
                assert_eq!(other.network_of(&one.network(id)), None);
                assert!(!other.owns_link(&link) && other.is_link_to(&link, id), "{link}");
                assert!(!other.owns_link(&one.uplink("r")) && !other.is_link_to(&one.uplink("r"), id));
            }
        }
        assert_eq!(tags[2].network(id), "ms-ab.n-1.6f2b7c1e-0c1d-4a6e-9b8f-0123456789ab");
        assert_eq!(tags[2].host_link(id), "msn18ohkaxjosm8");
    }

    #[test]
    fn mac_addresses() {
        let mac = Mac::parse("fa:16:3e:00:0a:ff").unwrap();
        assert_eq!(mac.to_string(), "fa:16:3e:00:0a:ff");
        assert_eq!(mac.link_local().to_string(), "fe80::f816:3eff:fe00:aff");
        assert_eq!(mac.address_in("fd00:1::".parse().unwrap()).to_string(), "fd00:1::f816:3eff:fe00:aff");
        for bad in ["", "fa:16:3e:00:0a", "fa:16:3e:00:0a:ff:00", "01:00:00:00:00:01", "fa:16:3e:00:0a:f"] {
            assert_eq!(Mac::parse(bad), None, "{bad}");
        }
    }
}

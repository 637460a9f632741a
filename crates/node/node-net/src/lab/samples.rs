//! Sample network descriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::network::RouterInterface;
use driver::port::AllowedPair;
use driver::trunk::{TrunkPeer, TrunkRole};
use driver::{
    Direction, GroupId, GroupState, GuestId, NetworkId, NetworkSpec, NetworkState, PortId, PortState, Protocol, Remote,
    RemoteState, Rule, Subnet,
};
use world::ids::uuid::Uuid;

/// A network with an IPv4 and an IPv6 range and two ports, a (`.5`) and b (`.6`), that may send and receive all.
pub fn network(number: u16) -> NetworkState {
    let subnet = |cidr: String, gateway: String| Subnet {
        dhcpv6: cidr.contains(':'),
        gateway: Some(gateway.parse().unwrap()),
        dns: vec!["192.0.2.53".parse().unwrap(), "2001:db8::53".parse().unwrap()],
        ..Subnet::minimal(cidr.parse().unwrap())
    };
    let spec = NetworkSpec {
        subnets: vec![
            subnet(format!("198.19.{number}.0/24"), format!("198.19.{number}.1")),
            subnet(format!("fd00:213:{number:x}::/64"), format!("fd00:213:{number:x}::1")),
        ],
        domain: "example.org".into(),
        ..NetworkSpec::minimal(network_id(number), format!("net{number}"), 1450)
    };
    let ports = [5, 6].map(|last| Arc::new(port(number, last))).into();
    NetworkState { version: 1, spec: Arc::new(spec), ports, groups: BTreeMap::new(), remote: RemoteState::default() }
}

/// Mutable access to the network's spec.
pub fn spec(network: &mut NetworkState) -> &mut NetworkSpec {
    Arc::make_mut(&mut network.spec)
}

/// Mutable access to one of its ports.
pub fn edit(network: &mut NetworkState, port: usize) -> &mut PortState {
    Arc::make_mut(&mut network.ports[port])
}

/// Sets the members of group `number`.
pub fn group(network: &mut NetworkState, number: u128, members: &[&str]) -> Remote {
    let id = GroupId::from_uuid(Uuid::from_u128(number));
    let members = members.iter().map(|member| member.parse().unwrap()).collect();
    network.groups.insert(id, Arc::new(GroupState { id, members }));
    Remote::Group(id)
}

fn network_id(number: u16) -> NetworkId {
    NetworkId::from_uuid(Uuid::from_u128(0x6e00_0000_0000_4000_8000_0000_0000_0000 + u128::from(number)))
}

/// The port `last` of network `number`.
pub fn port(number: u16, last: u8) -> PortState {
    let id = (u128::from(number) << 8) + u128::from(last);
    PortState {
        addresses: vec![
            format!("198.19.{number}.{last}/24").parse().unwrap(),
            format!("fd00:213:{number:x}::f816:3eff:fe00:{number:x}{last:02x}/64").parse().unwrap(),
        ],
        host_name: format!("guest{last}"),
        project: "p1".into(),
        rules: all(),
        metadata: [("openstack/latest/meta_data.json", format!("{{\"port\":{last}}}"))].into_iter().collect(),
        ..PortState::minimal(
            PortId::from_uuid(Uuid::from_u128(0x7000_0000_0000_4000_8000_0000_0000_0000 + id)),
            network_id(number),
            GuestId::from_uuid(Uuid::from_u128(0x7900_0000_0000_4000_8000_0000_0000_0000 + id)),
            format!("fa:16:3e:00:{number:02x}:{last:02x}"),
        )
    }
}

/// Makes `subport` a subport of `parent`, in place of any other with this VLAN.
pub fn add_subport(parent: &mut PortState, subport: &mut PortState, vlan: u16) {
    let peer = |port: &PortState| TrunkPeer { port: port.id, network: port.network, vlan };
    let others = parent.subports().iter().filter(|other| other.vlan != vlan && other.port != subport.id);
    let subports = others.copied().chain([peer(subport)]).collect();
    parent.trunk = Some(Box::new(TrunkRole::Parent(subports)));
    (subport.guest, subport.trunk) = (parent.guest, Some(Box::new(TrunkRole::Subport(peer(parent)))));
}

/// An allowed address pair, optionally with a different MAC address.
pub fn pair(address: &str, other: Option<u8>) -> AllowedPair {
    AllowedPair { address: address.parse().unwrap(), mac: other.map(other_mac) }
}

/// A MAC address that no port has.
pub fn other_mac(number: u8) -> String {
    format!("00:00:5e:00:01:{number:02x}")
}

/// Rules that allow all traffic.
pub fn all() -> Vec<Rule> {
    let directions = [Direction::Ingress, Direction::Egress];
    directions
        .into_iter()
        .flat_map(|direction| [false, true].map(|ipv6| rule(direction, ipv6, Protocol::Any)))
        .collect()
}

/// A rule for any remote address.
pub fn rule(direction: Direction, ipv6: bool, protocol: Protocol) -> Rule {
    Rule { direction, ipv6, protocol, remote: Remote::Any }
}

/// Joins `network` to `router` by the gateway addresses of its subnets.
pub fn join(network: &mut NetworkState, number: u16, router: &str) {
    let spec = spec(network);
    spec.routers = spec
        .subnets
        .iter()
        .enumerate()
        .map(|(index, subnet)| RouterInterface {
            router: router.to_string(),
            address: ipnet::IpNet::new(subnet.gateway.unwrap(), subnet.cidr.prefix_len()).unwrap(),
            mac: format!("fa:16:3e:ff:{number:02x}:{index:02x}"),
        })
        .collect();
}

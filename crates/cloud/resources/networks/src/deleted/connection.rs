//! A removed connection, or a removed part of a record.
//!
//! It is saved as the record that had it, reduced to this one part. The connections of routers and floating IPs are
//! followed by a port. An entry can have several connections of one kind.

use std::net::Ipv4Addr;
use std::time::Duration;

use recycle_bin::{BinEntry, EntryKind, SavedRecord};
use store::{DecodeError, Record};
use world::Wall;

use crate::name::{FloatingIpId, GroupId, NetworkId, PortId, QosPolicyId, RouterId, SubnetId};
use crate::record::floating::{FloatingIp, PortForwarding, Target};
use crate::record::group::{Remote, RuleDirection, SecurityGroup, SecurityRule};
use crate::record::policy::{self, ObjectKind, Policy};
use crate::record::port::{FixedIp, Port, Subport};
use crate::record::qos::{QosPolicy, QosRule};
use crate::record::router::{Gateway, Router};
use crate::record::subnet::Subnet;
use crate::router::Route;
use crate::standard::OwnedResource;

/// For this long after a group's creation, tools delete its initial rules before they add their own, as Terraform does.
const SETUP_OF_UNCHANGED_GROUP: Duration = Duration::from_secs(60);
/// The same if they add some rules first, as Heat does. It is short, because Heat also deletes all rules with its stack.
const SETUP_OF_CHANGED_GROUP: Duration = Duration::from_secs(5);

/// A removed connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// Its ends and attributes.
    pub link: Link,
    /// A description in one line, which contains users' names.
    pub name: String,
    /// A removal before this time was a part of creating its resource.
    pub setup_end: Option<Wall>,
}

/// The path from a floating IP to a fixed IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    /// The floating IP.
    pub floating_ip: FloatingIpId,
    /// Its address.
    pub address: Ipv4Addr,
    /// Its network.
    pub network: NetworkId,
    /// The port, the fixed IP and the router.
    pub target: Target,
    /// The subnet of the fixed IP.
    pub subnet: SubnetId,
}

/// The ends and attributes of a [`Connection`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Link {
    /// A rule of a security group.
    Rule(GroupId, SecurityRule),
    /// A rule of a QoS policy.
    QosRule(QosPolicyId, QosRule),
    /// An RBAC policy.
    Policy(Policy),
    /// A host route of a subnet.
    HostRoute(SubnetId, Route),
    /// A port's membership in a security group.
    PortGroup(PortId, GroupId),
    /// An address of a port.
    PortAddress(PortId, FixedIp),
    /// A port's membership in a trunk.
    Subport(PortId, Subport),
    /// A router's interface. The port has only the addresses that were removed.
    Interface(RouterId, Box<Port>),
    /// A router's gateway, with its port.
    Gateway(RouterId, Gateway, Box<Port>),
    /// A router's route, with the port that reaches its next hop.
    Route(RouterId, Route, Box<Port>),
    /// The association of a floating IP.
    Association(Mapping),
    /// A port forwarding.
    Forwarding(Mapping, PortForwarding),
}

impl Link {
    /// Its own id, or else those of its ends.
    pub fn id(&self) -> String {
        match self {
            Link::Rule(_, rule) => rule.id.to_string(),
            Link::QosRule(_, rule) => rule.id.to_string(),
            Link::Policy(policy) => policy.id.to_string(),
            Link::HostRoute(subnet, (destination, next_hop)) => format!("{subnet}/{destination}/{next_hop}"),
            Link::PortGroup(port, group) => format!("{port}/{group}"),
            Link::PortAddress(port, fixed) => format!("{port}/{}", fixed.address),
            Link::Subport(port, subport) => format!("{}/{port}", subport.trunk),
            Link::Interface(_, port) => port.id.to_string(),
            Link::Gateway(router, gateway, _) => format!("{router}/{}", gateway.network),
            Link::Route(router, (destination, next_hop), _) => format!("{router}/{destination}/{next_hop}"),
            Link::Association(mapping) => format!("{}/{}", mapping.floating_ip, mapping.target.port),
            Link::Forwarding(_, forwarding) => forwarding.id.to_string(),
        }
    }
}

/// The saved form of one kind of connection.
struct Layout {
    records: usize,
    decode: fn(&[SavedRecord]) -> Result<Connection, DecodeError>,
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds belong to other modules")]
fn find_layout(kind: EntryKind) -> Option<Layout> {
    Some(match kind {
        EntryKind::SecurityGroupRule => Layout { records: 1, decode: decode_rule },
        EntryKind::QosRule => Layout { records: 1, decode: decode_qos_rule },
        EntryKind::RbacPolicy => Layout { records: 1, decode: decode_policy },
        EntryKind::HostRoute => Layout { records: 1, decode: decode_host_route },
        EntryKind::PortSecurityGroup => Layout { records: 1, decode: decode_port_group },
        EntryKind::PortAddress => Layout { records: 1, decode: decode_port_address },
        EntryKind::Subport => Layout { records: 1, decode: decode_subport },
        EntryKind::RouterInterface => Layout { records: 2, decode: decode_interface },
        EntryKind::RouterGateway => Layout { records: 2, decode: decode_gateway },
        EntryKind::RouterRoute => Layout { records: 2, decode: decode_route },
        EntryKind::FloatingIpAssociation | EntryKind::PortForwarding => Layout { records: 2, decode: decode_mapping },
        _ => return None,
    })
}

impl Connection {
    fn new(name: String, link: Link) -> Connection {
        Connection { link, name, setup_end: None }
    }

    /// The connections in the `records` of an entry. There are none in a resource's entry, or in another service's.
    pub fn decode_all(kind: EntryKind, records: &[SavedRecord]) -> Result<Vec<Connection>, DecodeError> {
        let Some(layout) = find_layout(kind) else { return Ok(Vec::new()) };
        records.chunks(layout.records).map(layout.decode).collect()
    }

    /// Removes its records from `entry`. Returns false if the entry lacks them.
    pub(crate) fn remove_from(&self, entry: &mut BinEntry) -> bool {
        let Some(layout) = find_layout(entry.id.kind) else { return false };
        let is_own = |records: &[SavedRecord]| (layout.decode)(records).is_ok_and(|saved| saved == *self);
        let Some(position) = entry.records.chunks(layout.records).position(is_own) else { return false };
        entry.records.drain(position * layout.records..(position + 1) * layout.records);
        true
    }
}

fn require<T>(part: Option<T>) -> Result<T, DecodeError> {
    part.ok_or_else(|| DecodeError::Damaged { table: BinEntry::TABLE, reason: "a connection is incomplete".to_owned() })
}

fn decode_at<R: Record>(records: &[SavedRecord], position: usize) -> Result<R, DecodeError> {
    R::decode(&require(records.get(position))?.value)
}

/// A resource's type with its name, or else its id.
fn label<R: OwnedResource>(record: &R) -> String {
    match record.standard().name.as_str() {
        "" => format!("{} {}", R::KIND, Record::id(record)),
        name => format!("{} {name}", R::KIND),
    }
}

/// Describes the traffic that a rule of `group` allows.
pub fn describe_rule(group: &SecurityGroup, rule: &SecurityRule) -> String {
    let protocol = rule.protocol.as_deref().unwrap_or("any protocol");
    let is_icmp = matches!(crate::group::protocol_number(protocol), Some(1 | 58));
    let ports = match (rule.port_min, rule.port_max) {
        (None, _) => String::new(),
        (Some(kind), Some(code)) if is_icmp => format!(" type {kind} code {code}"),
        (Some(kind), None) => format!(" type {kind}"),
        (Some(first), Some(last)) if first == last => format!(" port {first}"),
        (Some(first), Some(last)) => format!(" ports {first}-{last}"),
    };
    let version = if rule.ipv6 { "IPv6" } else { "IPv4" };
    let remote = match rule.remote {
        Remote::Any if rule.ipv6 => "::/0".to_owned(),
        Remote::Any => "0.0.0.0/0".to_owned(),
        Remote::Prefix(prefix) => prefix.to_string(),
        Remote::Group(id) if id == group.id => format!("its members ({version})"),
        Remote::Group(id) => format!("security group {id} ({version})"),
        Remote::AddressGroup(id) => format!("address group {id} ({version})"),
    };
    match rule.direction {
        RuleDirection::Ingress => format!("{}: ingress {protocol}{ports} from {remote}", label(group)),
        RuleDirection::Egress => format!("{}: egress {protocol}{ports} to {remote}", label(group)),
    }
}

fn decode_rule(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let mut group: SecurityGroup = decode_at(records, 0)?;
    let rule = require(group.rules.pop())?;
    let is_initial = rule.created == group.standard.created && rule.protocol.is_none();
    // A new group has revision 1, and the deletion of its first initial rule makes that 2.
    let setup = if group.standard.revision <= 2 { SETUP_OF_UNCHANGED_GROUP } else { SETUP_OF_CHANGED_GROUP };
    let setup_end = is_initial.then(|| rule.created + setup);
    Ok(Connection { name: describe_rule(&group, &rule), link: Link::Rule(group.id, rule), setup_end })
}

fn decode_qos_rule(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let policy: QosPolicy = decode_at(records, 0)?;
    Ok(Connection::new(label(&policy), Link::QosRule(policy.id, *require(policy.rules.first())?)))
}

fn decode_policy(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let policy: Policy = decode_at(records, 0)?;
    let kind = policy.object.kind();
    let qualifier = if kind == ObjectKind::ExternalNetwork { "external " } else { "" };
    let object = format!("{qualifier}{} {}", kind.resource(), policy.object);
    let name = match &policy.target {
        policy::Target::All => format!("{object} with every project"),
        policy::Target::Project(project) => format!("{object} with project {project}"),
    };
    Ok(Connection::new(name, Link::Policy(policy)))
}

fn decode_host_route(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let subnet: Subnet = decode_at(records, 0)?;
    let route = *require(subnet.routes.first())?;
    Ok(Connection::new(format!("{}: {} via {}", label(&subnet), route.0, route.1), Link::HostRoute(subnet.id, route)))
}

fn decode_port_group(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let port: Port = decode_at(records, 0)?;
    let group = *require(port.groups.first())?;
    Ok(Connection::new(format!("{} in security group {group}", label(&port)), Link::PortGroup(port.id, group)))
}

fn decode_port_address(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let port: Port = decode_at(records, 0)?;
    let fixed = *require(port.fixed_ips.first())?;
    Ok(Connection::new(format!("{} of {}", fixed.address, label(&port)), Link::PortAddress(port.id, fixed)))
}

fn decode_subport(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let port: Port = decode_at(records, 0)?;
    let subport = require(port.subport())?;
    Ok(Connection::new(format!("{} as VLAN {}", label(&port), subport.vlan), Link::Subport(port.id, subport)))
}

fn describe_router_port(router: &Router, port: &Port) -> String {
    let addresses: Vec<String> = port.fixed_ips.iter().map(|fixed| fixed.address.to_string()).collect();
    if addresses.is_empty() { label(router) } else { format!("{} of {}", addresses.join(", "), label(router)) }
}

fn decode_interface(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let router: Router = decode_at(records, 0)?;
    let port: Port = decode_at(records, 1)?;
    Ok(Connection::new(describe_router_port(&router, &port), Link::Interface(router.id, Box::new(port))))
}

fn decode_gateway(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let router: Router = decode_at(records, 0)?;
    let port: Port = decode_at(records, 1)?;
    let gateway = require(router.gateway)?;
    Ok(Connection::new(describe_router_port(&router, &port), Link::Gateway(router.id, gateway, Box::new(port))))
}

fn decode_route(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let router: Router = decode_at(records, 0)?;
    let route = *require(router.routes.first())?;
    let name = format!("{}: {} via {}", label(&router), route.0, route.1);
    Ok(Connection::new(name, Link::Route(router.id, route, Box::new(decode_at(records, 1)?))))
}

fn decode_mapping(records: &[SavedRecord]) -> Result<Connection, DecodeError> {
    let mut ip: FloatingIp = decode_at(records, 0)?;
    let port: Port = decode_at(records, 1)?;
    let forwarding = ip.forwardings.pop();
    let target = require(ip.target.or_else(|| Some(forwarding.as_ref()?.target.clone())))?;
    let fixed = target.fixed;
    let subnet = require(port.fixed_ips.iter().find(|own| own.address == fixed))?.subnet;
    let mapping = Mapping { floating_ip: ip.id, address: ip.address, network: ip.network, target, subnet };
    let Some(forwarding) = forwarding else {
        return Ok(Connection::new(format!("{} to {fixed}", ip.address), Link::Association(mapping)));
    };
    let ports = forwarding.ports;
    let name = format!("{}:{} to {fixed}:{} ({})", ip.address, ports.external, ports.internal, ports.protocol.name());
    Ok(Connection::new(name, Link::Forwarding(mapping, forwarding)))
}

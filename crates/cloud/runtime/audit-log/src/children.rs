//! Resources that are stored in the record of another: rules, port forwardings, and the parts of a load balancer.
//!
//! A change of one rewrites its parent's record, so it is found by comparing the two versions. Many have no name, and are
//! described instead. A description uses only fields that bundles show too.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use prost::Message;
use proto::audit::state::v1::Resource;
use proto::balancer::state::v1 as balancer;
use proto::identity::state::v1 as identity;
use proto::image::state::v1 as image;
use proto::network::state::v1 as network;
use proto::network::state::v1::qos_rule::Action;
use proto::network::state::v1::security_rule::Remote;
use store::audit::{decode, uuid};

use crate::catalog;
use crate::entry::{resource, truncated};
use crate::resources::{CREATED, DELETED, Describer};

/// The most changed children that are listed for one record.
const LISTED_MAX: usize = 50;

/// One version of a child.
struct Child {
    kind: &'static str,
    id: String,
    name: String,
    /// Its encoded settings, without its own children.
    settings: Vec<u8>,
}

/// The children in one version of a record, each before its own children.
#[derive(Default)]
struct Family {
    project: String,
    children: Vec<Child>,
}

/// The children that differ between two versions of a record in `table`.
pub(crate) fn find_changed(
    describer: &Describer<'_>,
    table: &str,
    before: Option<&[u8]>,
    after: Option<&[u8]>,
) -> Vec<Resource> {
    let before = before.and_then(|value| read_family(describer, table, value)).unwrap_or_default();
    let after = after.and_then(|value| read_family(describer, table, value)).unwrap_or_default();
    let mut unmatched: BTreeMap<&str, &Child> =
        before.children.iter().map(|child| (child.id.as_str(), child)).collect();
    let mut changed = Vec::new();
    for child in &after.children {
        match unmatched.remove(child.id.as_str()) {
            None => changed.push(after.describe(child, CREATED)),
            Some(old) if old.settings != child.settings => changed.push(after.describe(child, "")),
            Some(_) => {}
        }
    }
    let deleted = before.children.iter().filter(|child| unmatched.contains_key(child.id.as_str()));
    // Deletions come first, so that the limit cuts the updates that they cause.
    deleted.map(|child| before.describe(child, DELETED)).chain(changed).take(LISTED_MAX).collect()
}

impl Family {
    fn describe(&self, child: &Child, detail: &str) -> Resource {
        Resource {
            project_id: truncated(&self.project),
            detail: detail.to_owned(),
            ..resource(child.kind, &child.id, &child.name)
        }
    }
}

impl Child {
    fn new(kind: &'static str, id: &[u8], name: String, settings: &impl Message) -> Child {
        Child { kind, id: uuid(id), name, settings: settings.encode_to_vec() }
    }
}

fn read_family(describer: &Describer<'_>, table: &str, value: &[u8]) -> Option<Family> {
    Some(match table {
        catalog::SECURITY_GROUPS => {
            let group: network::SecurityGroup = decode(value)?;
            let children = group.rules.iter().map(|rule| describe_security_rule(describer, rule)).collect();
            Family { project: group.standard?.project, children }
        }
        catalog::QOS_POLICIES => {
            let policy: network::QosPolicy = decode(value)?;
            Family { children: policy.rules.iter().map(describe_qos_rule).collect(), project: policy.standard?.project }
        }
        catalog::FLOATING_IPS => {
            let floating: network::FloatingIp = decode(value)?;
            Family {
                children: floating.forwardings.iter().map(describe_forwarding).collect(),
                project: floating.standard?.project,
            }
        }
        catalog::BALANCERS => {
            let stored: balancer::Balancer = decode(value)?;
            let listeners = stored.listeners.into_iter().flat_map(describe_listener);
            let pools = stored.pools.into_iter().flat_map(describe_pool);
            Family { project: stored.project, children: listeners.chain(pools).collect() }
        }
        catalog::POOL_MEMBERS => {
            let pool: balancer::PoolMembers = decode(value)?;
            Family { project: pool.project, children: pool.members.into_iter().map(describe_member).collect() }
        }
        catalog::IDENTITY_PROVIDERS => {
            let provider: identity::IdentityProvider = decode(value)?;
            let describe = |protocol: &identity::FederationProtocol| Child {
                kind: "federation protocol",
                id: protocol.id.clone(),
                name: format!("{} with mapping {}", protocol.id, protocol.mapping),
                settings: protocol.encode_to_vec(),
            };
            Family { children: provider.protocols.iter().map(describe).collect(), project: String::new() }
        }
        catalog::IMAGES => {
            let stored: image::Image = decode(value)?;
            let describe = |member: &image::Member| Child {
                kind: "image member",
                id: member.project.clone(),
                name: String::new(),
                settings: member.encode_to_vec(),
            };
            Family { children: stored.members.iter().map(describe).collect(), project: stored.owner }
        }
        _ => return None,
    })
}

fn format_ports(first: u32, last: u32) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

/// `ingress IPv4 tcp 22 from 0.0.0.0/0`
fn describe_security_rule(describer: &Describer<'_>, rule: &network::SecurityRule) -> Child {
    let name_group = |table: &str, id: &[u8]| {
        let group = describer.find_or_id(table, &uuid(id));
        format!("{} {}", group.r#type, if group.name.is_empty() { &group.id } else { &group.name })
    };
    let remote = match &rule.remote {
        None => "anywhere".to_owned(),
        Some(Remote::RemotePrefix(prefix)) => prefix.clone(),
        Some(Remote::RemoteGroup(id)) => name_group(catalog::SECURITY_GROUPS, id),
        Some(Remote::RemoteAddressGroup(id)) => name_group(catalog::ADDRESS_GROUPS, id),
    };
    let protocol = if rule.protocol.is_empty() { "any protocol" } else { rule.protocol.as_str() };
    // An ICMP rule has its type and code in the fields of the ports.
    let is_icmp = protocol.contains("icmp") || ["1", "58"].contains(&protocol);
    let traffic = match (rule.port_min, rule.port_max) {
        (None, _) => protocol.to_owned(),
        (Some(kind), Some(code)) if is_icmp => format!("{protocol} type {kind} code {code}"),
        (Some(kind), None) if is_icmp => format!("{protocol} type {kind}"),
        (Some(first), last) => format!("{protocol} {}", format_ports(first, last.unwrap_or(first))),
    };
    let family = if rule.ipv6 { "IPv6" } else { "IPv4" };
    let name = if rule.direction() == network::Direction::Egress {
        format!("egress {family} {traffic} to {remote}")
    } else {
        format!("ingress {family} {traffic} from {remote}")
    };
    Child::new("security group rule", &rule.id, name, rule)
}

fn describe_qos_rule(rule: &network::QosRule) -> Child {
    let direction = |is_ingress: bool| if is_ingress { "ingress" } else { "egress" };
    let name = match &rule.action {
        Some(Action::BandwidthLimit(limit)) => {
            format!("{} at most {} kbit/s", direction(limit.ingress), limit.max_kbps)
        }
        Some(Action::MinimumBandwidth(least)) => {
            format!("{} at least {} kbit/s", direction(least.ingress), least.min_kbps)
        }
        Some(Action::DscpMark(mark)) => format!("DSCP mark {mark}"),
        None => String::new(),
    };
    Child::new("QoS rule", &rule.id, name, rule)
}

/// `tcp 2222 to 10.0.0.5:22`
fn describe_forwarding(forwarding: &network::PortForwarding) -> Child {
    let protocol = if forwarding.udp { "udp" } else { "tcp" };
    let external = format_ports(forwarding.external_first, forwarding.external_last);
    let internal = format_ports(forwarding.internal_first, forwarding.internal_last);
    let address = forwarding.target.as_ref().map_or("", |target| target.fixed_address.as_str());
    Child::new("port forwarding", &forwarding.id, format!("{protocol} {external} to {address}:{internal}"), forwarding)
}

/// The name of a part of a load balancer, or else `description`.
fn choose_name(common: Option<&balancer::Common>, description: String) -> String {
    common.map(|common| common.name.clone()).filter(|name| !name.is_empty()).unwrap_or(description)
}

/// Clears the fields that a change of a part's children updates too.
fn clear_versions(common: Option<&mut balancer::Common>) {
    if let Some(common) = common {
        common.generation = 0;
        common.updated_us = 0;
    }
}

fn describe_listener(mut listener: balancer::Listener) -> Vec<Child> {
    let policies = std::mem::take(&mut listener.policies);
    clear_versions(listener.common.as_mut());
    let name = choose_name(listener.common.as_ref(), format!("{} {}", listener.protocol, listener.port));
    let mut children = vec![Child::new("listener", &listener.id, name, &listener)];
    for mut policy in policies {
        let rules = std::mem::take(&mut policy.rules);
        clear_versions(policy.common.as_mut());
        let name = choose_name(policy.common.as_ref(), policy.action.clone());
        children.push(Child::new("L7 policy", &policy.id, name, &policy));
        // A rule's value may be a secret, such as a token in a header.
        children.extend(
            rules
                .iter()
                .map(|rule| Child::new("L7 rule", &rule.id, format!("{} {}", rule.kind, rule.comparison), rule)),
        );
    }
    children
}

fn describe_pool(mut pool: balancer::Pool) -> Vec<Child> {
    let name = choose_name(pool.common.as_ref(), format!("{} {}", pool.protocol, pool.algorithm));
    let monitor = pool.monitor.take().map(|monitor| {
        let description = format!("{} check of pool {name}", monitor.kind);
        Child::new("health monitor", &monitor.id, choose_name(monitor.common.as_ref(), description), &monitor)
    });
    clear_versions(pool.common.as_mut());
    std::iter::once(Child::new("pool", &pool.id, name, &pool)).chain(monitor).collect()
}

fn describe_member(mut member: balancer::Member) -> Child {
    // This is a position in a list, which the deletion of another member can shift.
    member.subnet = 0;
    let ipv4 = <[u8; 4]>::try_from(&member.address[..]).map(IpAddr::from);
    let address = ipv4.or_else(|_| <[u8; 16]>::try_from(&member.address[..]).map(IpAddr::from));
    let port = u16::try_from(member.port).unwrap_or_default();
    let endpoint = address.map(|address| SocketAddr::new(address, port).to_string()).unwrap_or_default();
    Child::new("pool member", &member.id, choose_name(member.common.as_ref(), endpoint), &member)
}

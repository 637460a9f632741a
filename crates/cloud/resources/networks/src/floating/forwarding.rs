//! Port forwardings: TCP or UDP ports of a floating IP that map to fixed IPs behind one router.
//!
//! They are stored in the floating IP's record. Like an association, each one that is created or changed also writes
//! its port's record and updates the router's counter. They are deleted with their port or its address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use store::{Reader, Record, Revision};

use super::{FloatingIp, FloatingTerm, Target, TargetRequest, by_term, find_address, router_between};
use crate::error::{InputError, NetError, RoutingError};
use crate::keys;
use crate::kind::NetResourceKind;
use crate::name::{FloatingIpId, ForwardingId, PortId, RouterId};
use crate::plan::{self, Plan};
use crate::qos;

pub use crate::record::floating::PortForwarding;
pub use node_spec::forwarding::{PortMapping, PortRange, Transport};

/// Maximum port forwardings of a router, and thus of a floating IP. Each is a rule on its gateway node.
pub const PER_ROUTER_MAX: usize = 1024;
/// Maximum ports of a router in ranges that map to different ranges.
pub const SHIFTED_PORTS_MAX: usize = 4096;
/// Maximum floating IPs that forward to one port. The commit that deletes the port writes each of them.
pub const FLOATING_IPS_PER_PORT_MAX: usize = 4;
/// Maximum bytes of the floating IPs that forward to one port, so that such a commit fits the store together with a
/// server's record. A forwarding has about 125 bytes and its description.
pub const BYTES_PER_PORT_MAX: usize = 224 * 1024;

/// A port forwarding to create.
#[derive(Clone, Debug)]
pub struct NewForwarding {
    /// The internal port and its address.
    pub target: TargetRequest,
    /// The protocol, and the external and internal ports.
    pub ports: PortMapping,
    /// Description.
    pub description: String,
}

/// Changes to a port forwarding.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// The internal port. Without `fixed`, another port's only IPv4 address is used.
    pub port: Option<PortId>,
    /// The internal address.
    pub fixed: Option<IpAddr>,
    /// The protocol.
    pub protocol: Option<Transport>,
    /// The ports of the floating IP.
    pub external: Option<PortRange>,
    /// The ports of the internal address.
    pub internal: Option<PortRange>,
    /// Description.
    pub description: Option<String>,
}

/// The port forwardings that a router translates, as its nodes need them.
pub(crate) fn of_router(
    reader: &Reader<'_>,
    router: RouterId,
) -> Result<Vec<node_spec::forwarding::PortForwarding>, NetError> {
    let mut all = Vec::new();
    for found in reader.shared_by::<FloatingIp>(keys::FLOATING, &FloatingTerm::Router(router).text()) {
        let (ip, _) = found?;
        if ip.forwardings.is_empty() || ip.standard.is_staged() {
            continue;
        }
        let qos = qos::describe_external(reader, ip.qos_policy, ip.network)?;
        all.extend(ip.forwardings.iter().map(|it| node_spec::forwarding::PortForwarding {
            address: ip.address,
            fixed: it.target.fixed,
            ports: it.ports,
            qos,
        }));
    }
    Ok(all)
}

/// The floating IPs that forward ports to a port.
pub fn to_port(reader: &Reader<'_>, port: PortId) -> Result<Vec<FloatingIp>, NetError> {
    let all = by_term(reader, FloatingTerm::Port(port))?.into_iter().map(|(ip, _)| ip);
    Ok(all.filter(|ip| !ip.forwardings.is_empty()).collect())
}

/// Creates a port forwarding.
pub fn create(plan: &mut Plan<'_>, floating_ip: FloatingIpId, new: NewForwarding) -> Result<PortForwarding, NetError> {
    let (stored, revision) = plan::owned::<FloatingIp>(plan.reader, plan.requester, &floating_ip)?;
    let mut ip = plan.take_planned(stored)?;
    if ip.target.is_some() {
        return Err(RoutingError::Associated(ip.address).into());
    }
    let id = ForwardingId::from_uuid(plan.draw_id());
    let before = ip.router();
    let created = admit(plan, &ip, id, new)?;
    ip.forwardings.push(created.clone());
    check_size(plan.reader, &ip)?;
    write(plan, ip, revision, before);
    Ok(created)
}

/// Changes a port forwarding.
pub fn update(
    plan: &mut Plan<'_>,
    floating_ip: FloatingIpId,
    id: ForwardingId,
    change: Change,
) -> Result<PortForwarding, NetError> {
    let (mut ip, revision) = plan::owned::<FloatingIp>(plan.reader, plan.requester, &floating_ip)?;
    let (index, before) = (position(&ip, id)?, ip.router());
    let old = ip.forwardings.remove(index);
    let port = change.port.unwrap_or(old.target.port);
    let fixed = change.fixed.or((port == old.target.port).then_some(old.target.fixed.into()));
    let ports = PortMapping {
        protocol: change.protocol.unwrap_or(old.ports.protocol),
        external: change.external.unwrap_or(old.ports.external),
        internal: change.internal.unwrap_or(old.ports.internal),
    };
    let description = change.description.unwrap_or(old.description);
    let changed = admit(plan, &ip, id, NewForwarding { target: TargetRequest { port, fixed }, ports, description })?;
    ip.forwardings.insert(index, changed.clone());
    check_size(plan.reader, &ip)?;
    write(plan, ip, revision, before);
    Ok(changed)
}

/// Deletes a port forwarding.
pub fn delete(plan: &mut Plan<'_>, floating_ip: FloatingIpId, id: ForwardingId) -> Result<(), NetError> {
    let (mut ip, revision) = plan::owned::<FloatingIp>(plan.reader, plan.requester, &floating_ip)?;
    let (index, before) = (position(&ip, id)?, ip.router());
    ip.forwardings.remove(index);
    write(plan, ip, revision, before);
    Ok(())
}

fn position(ip: &FloatingIp, id: ForwardingId) -> Result<usize, NetError> {
    let found = ip.forwardings.iter().position(|forwarding| forwarding.id == id);
    found.ok_or_else(|| NetError::missing(NetResourceKind::PortForwarding, &id))
}

/// Writes a floating IP whose router was `before`.
fn write(plan: &mut Plan<'_>, mut ip: FloatingIp, revision: Revision, before: Option<RouterId>) {
    for (router, delta) in [(before, -1), (ip.router(), 1)] {
        if let Some(router) = router {
            plan.txn.add(keys::floating_use(router), delta, None);
        }
    }
    plan.save(&mut ip, revision);
}

fn bad(text: String) -> NetError {
    InputError::Request { resource: "port_forwarding", reason: text }.into()
}

/// Checks a forwarding that `ip` does not have, and requires that the result holds until the commit.
fn admit(
    plan: &mut Plan<'_>,
    ip: &FloatingIp,
    id: ForwardingId,
    new: NewForwarding,
) -> Result<PortForwarding, NetError> {
    let NewForwarding { target, ports, description } = new;
    if !ports.is_valid() {
        let (external, internal) = (ports.external, ports.internal);
        return Err(bad(format!(
            "The external ports {external} cannot map to {internal}. Specify one internal port, or a range of the \
             same length."
        )));
    }
    let (port, subnet, fixed) = find_address(plan, &target)?;
    let others = except(plan.reader, FloatingTerm::Port(port.id), ip)?;
    if let Some(other) = others.iter().find(|other| other.target.is_some()) {
        return Err(RoutingError::PortHasFloatingIp { port: port.id.to_string(), floating: other.address }.into());
    }
    if others.len() >= FLOATING_IPS_PER_PORT_MAX {
        return Err(NetError::RecordLimit(format!(
            "At most {FLOATING_IPS_PER_PORT_MAX} floating IPs may forward to the port {}. Use one of them.",
            port.id
        )));
    }
    check_collisions(ip, &others, (port.id, fixed), ports)?;
    let router = router_between(plan, &port, subnet, ip.network).map_err(|error| {
        // Neutron reports this as a bad request here, unlike for an association.
        if matches!(error, NetError::Routing(RoutingError::NoRouter { .. })) { bad(error.to_string()) } else { error }
    })?;
    if let Some(used) = ip.router().filter(|used| *used != router) {
        return Err(bad(format!(
            "The floating IP {} forwards through the router {used}, and {fixed} is behind the router {router}. Use \
             another floating IP.",
            ip.address
        )));
    }
    check_limits(plan, ip, router, ports)?;
    plan.require_unchanged(port.key());
    let port = plan.take_planned(port)?;
    plan.txn.put(port.key(), port.encode());
    let target = Target { port: port.id, project: port.standard.project, fixed, router };
    Ok(PortForwarding { id, target, ports, description })
}

/// The floating IPs under `term`, without `ip`.
fn except(reader: &Reader<'_>, term: FloatingTerm<'_>, ip: &FloatingIp) -> Result<Vec<FloatingIp>, NetError> {
    Ok(by_term(reader, term)?.into_iter().map(|(other, _)| other).filter(|other| other.id != ip.id).collect())
}

/// Each external port has one destination, and each internal port one forwarding, so replies are translated uniquely.
fn check_collisions(
    ip: &FloatingIp,
    others: &[FloatingIp],
    (port, fixed): (PortId, Ipv4Addr),
    ports: PortMapping,
) -> Result<(), NetError> {
    let collision = |side: &str, range: PortRange, other: &PortForwarding| {
        let (protocol, other) = (ports.protocol.name(), other.id);
        bad(format!("The {side} {protocol} ports {range} collide with the port forwarding {other}. Use other ports."))
    };
    let mut own = ip.forwardings.iter().filter(|other| other.ports.protocol == ports.protocol);
    if let Some(other) = own.find(|other| other.ports.external.overlaps(ports.external)) {
        return Err(collision("external", ports.external, other));
    }
    let all = others.iter().chain([ip]).flat_map(|ip| &ip.forwardings);
    let mut to_same =
        all.filter(|it| (it.target.port, it.target.fixed, it.ports.protocol) == (port, fixed, ports.protocol));
    match to_same.find(|other| other.ports.internal.overlaps(ports.internal)) {
        Some(other) => Err(collision("internal", ports.internal, other)),
        None => Ok(()),
    }
}

fn check_limits(plan: &mut Plan<'_>, ip: &FloatingIp, router: RouterId, new: PortMapping) -> Result<(), NetError> {
    plan.require_unchanged(keys::floating_use(router));
    let others = except(plan.reader, FloatingTerm::Router(router), ip)?;
    let all = others.iter().chain([ip]).flat_map(|ip| &ip.forwardings).map(|it| it.ports).chain([new]);
    let shifted: usize = all.clone().filter(PortMapping::is_shifted).map(|it| usize::from(it.external.count())).sum();
    let text = if all.count() > PER_ROUTER_MAX {
        format!("A router has at most {PER_ROUTER_MAX} port forwardings. Use port ranges, or another router.")
    } else if shifted > SHIFTED_PORTS_MAX {
        format!(
            "A router maps at most {SHIFTED_PORTS_MAX} ports between different ranges. Use the same range on both sides."
        )
    } else {
        return Ok(());
    };
    Err(NetError::RecordLimit(text))
}

/// Checks that each port that `ip` forwards to can still be deleted. Concurrent requests on different routers can exceed
/// the limit by one forwarding each, for which the store has space.
fn check_size(reader: &Reader<'_>, ip: &FloatingIp) -> Result<(), NetError> {
    let own_key = ip.key();
    let own_bytes = ip.encode().len();
    let ports: BTreeSet<PortId> = ip.forwardings.iter().map(|forwarding| forwarding.target.port).collect();
    for port in ports {
        let term = FloatingTerm::Port(port).text();
        let others = reader.keys_by(keys::FLOATING, &term).filter(|key| **key != own_key);
        let other_bytes: usize = others.filter_map(|key| Some(reader.entry(key)?.record()?.len())).sum();
        if own_bytes + other_bytes > BYTES_PER_PORT_MAX {
            return Err(NetError::RecordLimit(format!(
                "The port forwardings of the floating IPs that forward to the port {port} exceed {} KiB. Shorten their \
                 descriptions, or use port ranges.",
                BYTES_PER_PORT_MAX / 1024
            )));
        }
    }
    Ok(())
}

//! A server's ports: fragments for the transactions that create, migrate and delete a server.
//!
//! The server workflow merges these fragments into its own commits, so that a server never has half of its ports. A
//! conflict means that a concurrent change won or that a requested resource has changed: reread and replan.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use node_spec::GuestId;
use store::{Reader, Record, Revision, Txn};
use world::Wall;

use crate::error::NetError;
use crate::floating;
use crate::group::SecurityGroup;
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{GroupId, NetworkId, PortId, ProjectId};
use crate::network::Network;
use crate::plan::{self, Plan, Requester};
use crate::port::{self, COMPUTE, DhcpChange, IpRequest, NewPort};
use crate::port::{Holder, Port};
use crate::provider_ports;
use crate::quota::{self, Resource};

/// One requested NIC of a server: on a network, or using an existing port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortRequest {
    /// A port created for the server.
    Network {
        /// On this network.
        network: NetworkId,
        /// With this address.
        fixed_ip: Option<IpAddr>,
    },
    /// An existing port of the server's owner.
    Port(PortId),
}

/// The traffic that a port admits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortSecurity {
    /// Whether traffic is filtered at all.
    pub is_enabled: bool,
    /// Its security groups. None does not mean the default group.
    pub groups: Vec<GroupId>,
}

/// The settings shared by all ports of one server.
#[derive(Clone, Copy, Debug)]
pub struct ServerNeeds<'a> {
    /// The server.
    pub server: GuestId,
    /// The NICs, in the order in which the guest sees them.
    pub requests: &'a [PortRequest],
    /// The groups of the ports created for it. If empty, the default group.
    pub groups: &'a [GroupId],
    /// Replaces `groups` and the network's port security, for each request in order.
    pub security: &'a [PortSecurity],
    /// The host name sent by DHCP.
    pub host_name: &'a str,
    /// Its node, if already scheduled.
    pub node: Option<&'a str>,
    /// The availability zone of that node.
    pub zone: &'a str,
}

impl<'a> ServerNeeds<'a> {
    /// The needs of an unplaced server without a host name or named security groups.
    pub fn minimal(server: GuestId, requests: &'a [PortRequest]) -> ServerNeeds<'a> {
        ServerNeeds { server, requests, groups: &[], security: &[], host_name: "", node: None, zone: "" }
    }
}

/// Adds a server's missing ports to a plan in request order, until the transaction has `max_operations`, and returns
/// them. The rest is left for further plans. Quota for new ports must already be claimed with [`claim_ports`].
pub fn server_ports(
    plan: &mut Plan<'_>,
    needs: &ServerNeeds<'_>,
    max_operations: usize,
) -> Result<Vec<Port>, NetError> {
    let existing: BTreeSet<u32> = ports_of(plan.reader, needs.server)?.iter().map(|(port, _)| port.nic()).collect();
    let mut created = Vec::new();
    for (nic, request) in (0..).zip(needs.requests).filter(|(nic, _)| !existing.contains(nic)) {
        // Without a limit no port is taken back, so the transaction needs no copy.
        let before = if max_operations == usize::MAX { Txn::new() } else { plan.txn.clone() };
        let port = one_port(plan, needs, request, nic)?;
        // A port that does not fit even alone is left for the store to reject.
        if plan.txn.operations() > max_operations && !before.ops.is_empty() {
            plan.txn = before;
            break;
        }
        created.push(port);
    }
    Ok(created)
}

/// Adds one port to an existing server, as its next NIC. Quota for a new port must already be claimed with
/// [`claim_ports`].
pub fn additional_port(plan: &mut Plan<'_>, needs: &ServerNeeds<'_>, request: &PortRequest) -> Result<Port, NetError> {
    let last = ports_of(plan.reader, needs.server)?.last().map(|(port, _)| port.nic());
    one_port(plan, needs, request, last.map_or(0, |last| last + 1))
}

fn one_port(plan: &mut Plan<'_>, needs: &ServerNeeds<'_>, request: &PortRequest, nic: u32) -> Result<Port, NetError> {
    let holder = |created_for_server| Holder::Server {
        server: needs.server,
        created_for_server,
        node: needs.node.map(str::to_owned),
        zone: needs.zone.to_owned(),
        nic,
    };
    match request {
        PortRequest::Network { network, fixed_ip } => {
            let network = plan.usable_network(*network)?;
            permit_address(plan.requester, &network, *fixed_ip)?;
            let requested = fixed_ip.map(|address| vec![IpRequest { subnet: None, address: Some(address) }]);
            let secured = network.port_security;
            let requested_groups = (secured && !needs.groups.is_empty()).then(|| needs.groups.to_vec());
            let exact = needs.security.get(nic as usize);
            let new = NewPort {
                fixed_ips: requested,
                groups: exact.map(|exact| exact.groups.clone()).or(requested_groups),
                port_security: exact.map(|exact| exact.is_enabled),
                dhcp: DhcpChange { server_name: Some(needs.host_name.to_owned()), ..DhcpChange::default() },
                ..NewPort::on(network.id)
            };
            let project = plan.requester.project.clone();
            port::build(plan, &network, project, new, holder(true))
        }
        PortRequest::Port(id) => {
            let (mut port, revision) = free_port(plan.reader, plan.requester, *id)?;
            if plan.txn.ops.iter().any(|op| *op.key() == port.key()) {
                return Err(NetError::in_use(NetResourceKind::Port, id, "it is requested twice"));
            }
            port.holder = holder(false);
            port.dhcp.follow_server(needs.host_name);
            plan.save(&mut port, revision);
            Ok(port)
        }
    }
}

pub(crate) fn permit_address(
    requester: &Requester,
    network: &Network,
    fixed_ip: Option<IpAddr>,
) -> Result<(), NetError> {
    if fixed_ip.is_none() || requester.owns(&network.standard.project) {
        return Ok(());
    }
    Err(NetError::Forbidden(format!("only the owner of the network {} may choose addresses on it", network.id)))
}

pub(crate) fn free_port(reader: &Reader<'_>, requester: &Requester, id: PortId) -> Result<(Port, Revision), NetError> {
    let (port, revision) = plan::visible::<Port>(reader, requester, &id)?;
    // The network's owner sees the port, but may not take it.
    if !requester.owns(&port.standard.project) {
        return Err(NetError::Invalid(format!("Port {id} not usable: it belongs to another project.")));
    }
    plan::refuse_staged(&port)?;
    let device = port.device_id();
    if device.is_empty() {
        Ok((port, revision))
    } else {
        Err(NetError::in_use(NetResourceKind::Port, &id, format!("it is attached to the device {device}")))
    }
}

/// Validates requests before anything is claimed: the networks, ports and groups exist and may be used, and the
/// requested addresses are free.
pub fn check_requests(
    reader: &Reader<'_>,
    requester: &Requester,
    requests: &[PortRequest],
    groups: &[GroupId],
) -> Result<(), NetError> {
    for request in requests {
        match request {
            PortRequest::Network { network, fixed_ip } => {
                let (network, _) = plan::usable(reader, requester, *network)?;
                permit_address(requester, &network, *fixed_ip)?;
                if fixed_ip.is_none() && provider_ports::has_site_addresses(reader, &network)? {
                    continue;
                }
                let subnets = plan::cached_subnets(reader, network.id)?;
                if subnets.is_empty() {
                    return Err(provider_ports::explain_missing_subnet(&network));
                }
                if !subnets.iter().any(|(subnet, _)| subnet.is_for_servers()) {
                    return Err(NetError::NoSubnetFor { network: network.id, device_owner: COMPUTE.to_owned() });
                }
                let Some(address) = fixed_ip else { continue };
                let Some((subnet, _)) = subnets.iter().find(|(subnet, _)| subnet.cidr.contains(address)) else {
                    let text = format!("the address {address} is in no subnet of the network {}", network.id);
                    return Err(NetError::Invalid(text));
                };
                let taken = reader.entry(&keys::address(subnet.id, *address)).is_some();
                if taken || network.is_of_node(subnet, *address) {
                    return Err(NetError::AddressInUse(*address));
                }
            }
            PortRequest::Port(id) => {
                free_port(reader, requester, *id)?;
            }
        }
    }
    let visible = |id: &GroupId| plan::visible_cached::<SecurityGroup>(reader, requester, id).map(|(group, _)| group);
    port::check_statefulness(&groups.iter().map(visible).collect::<Result<Vec<_>, _>>()?)
}

/// The network for a server that specifies none: the only one with a subnet that its project may use, or `None` if
/// there is none. External networks count only if they are shared.
pub fn default_network(reader: &Reader<'_>, requester: &Requester) -> Result<Option<NetworkId>, NetError> {
    let mut only = None;
    let usable = plan::usable_networks(reader, &requester.project)?;
    for network in usable.iter().filter(|network| network.shared || !network.external) {
        if !plan::cached_subnets(reader, network.id)?.is_empty() && only.replace(network.id).is_some() {
            return Err(NetError::AmbiguousNetwork);
        }
    }
    Ok(only)
}

/// Claims quota for `count` ports, in the commit that accepts a server, so that a quota error becomes the API response.
pub fn claim_ports(reader: &Reader<'_>, project: &ProjectId, count: u64) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    if count > 0 {
        quota::claim(reader, &mut txn, project, Resource::Port, count)?;
    }
    Ok(txn)
}

/// Releases quota claimed by [`claim_ports`], for ports that were never created or were deleted.
pub fn return_ports(project: &ProjectId, count: u64) -> Txn {
    let mut txn = Txn::new();
    quota::release(&mut txn, project, Resource::Port, count);
    txn
}

/// A server's ports in NIC order, which is the request order.
pub fn ports_of(reader: &Reader<'_>, server: GuestId) -> Result<Vec<(Port, Revision)>, NetError> {
    let mut ports = plan::ports(reader, PortTerm::Server(server))?;
    ports.sort_by_key(|(port, _)| nic_order(port));
    Ok(ports)
}

/// [`ports_of`], from the view's cache of decoded records.
pub fn cached_ports_of(reader: &Reader<'_>, server: GuestId) -> Result<Vec<(Arc<Port>, Revision)>, NetError> {
    let term = PortTerm::Server(server).text();
    let mut ports = reader.shared_by::<Port>(keys::PORTS, &term).collect::<Result<Vec<_>, _>>()?;
    ports.sort_by_key(|(port, _)| nic_order(port));
    Ok(ports)
}

/// The ids of [`ports_of`].
pub fn port_ids_of(reader: &Reader<'_>, server: GuestId) -> Result<Vec<PortId>, NetError> {
    Ok(cached_ports_of(reader, server)?.iter().map(|(port, _)| port.id).collect())
}

fn nic_order(port: &Port) -> (u32, u64, PortId) {
    (port.nic(), port.standard.created.sort_key(), port.id)
}

/// Gives a server's ports its new host name, except ports that their owner has named.
pub fn rename_ports(reader: &Reader<'_>, server: GuestId, [old, new]: [&str; 2], now: Wall) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    for (mut port, revision) in ports_of(reader, server)? {
        let before = port.dhcp.clone();
        // Earlier releases did not record whether the name came from the server.
        port.dhcp.is_of_server |= port.dhcp.host_name == old;
        port.dhcp.follow_server(new);
        if port.dhcp != before {
            port.standard.touch(now);
            txn.replace(port.key(), revision, port.encode());
        }
    }
    Ok(txn)
}

/// Binds a server's remaining ports to `node` in `zone`, as many as fit in a transaction of `max_operations`.
pub fn bind_ports(
    reader: &Reader<'_>,
    server: GuestId,
    (node, zone): (Option<&str>, &str),
    (max_operations, now): (usize, Wall),
) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    let elsewhere = ports_of(reader, server)?.into_iter().filter(|(port, _)| port.node() != node);
    for (mut port, revision) in elsewhere.take(max_operations / 2) {
        if let Holder::Server { node: bound, zone: of_it, .. } = &mut port.holder {
            (*bound, *of_it) = (node.map(str::to_owned), zone.to_owned());
        }
        port.standard.touch(now);
        txn.replace(port.key(), revision, port.encode());
    }
    Ok(txn)
}

/// The result of releasing a server's ports.
#[derive(Clone, Debug, Default)]
pub struct ReleasedPorts {
    /// The transaction.
    pub txn: Txn,
    /// How many were created for the server and are deleted, for [`return_ports`].
    pub removed: u64,
    /// How many ports remain, on its first NICs.
    pub left: usize,
}

/// Releases a server's ports from the last NIC backwards, as many as fit in a transaction of `max_operations` but at
/// least one. Ports created for it are deleted with their addresses, unless a trunk needs them; the others are
/// detached. Call only after the node has confirmed that the guest is gone, since until then it could still use the
/// addresses.
pub fn release_ports(reader: &Reader<'_>, server: GuestId, max_operations: usize) -> Result<ReleasedPorts, NetError> {
    let mut ports = ports_of(reader, server)?;
    let mut released = ReleasedPorts::default();
    while let Some((port, revision)) = ports.pop() {
        let mut txn = released.txn.clone();
        let created = release(reader, &mut txn, port, revision)?;
        if (txn.operations() > max_operations || is_heavy(&txn)) && !released.txn.ops.is_empty() {
            released.left = ports.len() + 1;
            break;
        }
        released.txn = txn;
        released.removed += u64::from(created);
    }
    Ok(released)
}

/// Whether a transaction writes too many bytes to share a commit. Floating IPs with port forwardings can be large.
fn is_heavy(txn: &Txn) -> bool {
    const BYTES_MAX: usize = 128 * 1024;
    let bytes = |op: &store::Op| if let store::Op::Put(_, value) = op { value.len() } else { 0 };
    txn.ops.iter().map(bytes).sum::<usize>() > BYTES_MAX
}

/// Releases one port of a server, like [`release_ports`]. `None` if the server does not have it.
pub fn release_port(reader: &Reader<'_>, server: GuestId, id: PortId) -> Result<Option<ReleasedPorts>, NetError> {
    let found = reader.get::<Port>(&id)?.filter(|(port, _)| port.server() == Some(server));
    let Some((port, revision)) = found else { return Ok(None) };
    let mut released =
        ReleasedPorts { left: ports_of(reader, server)?.len().saturating_sub(1), ..ReleasedPorts::default() };
    released.removed = u64::from(release(reader, &mut released.txn, port, revision)?);
    Ok(Some(released))
}

/// Deletes a port after its NIC was detached from `server`, and releases its quota. The server's deletion may have freed
/// the port meanwhile; if it has another holder by now, it stays. If it has become the parent of a trunk, it is only freed.
pub fn delete_detached_port(reader: &Reader<'_>, server: GuestId, id: PortId) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    let Some((port, revision)) = reader.get::<Port>(&id)? else { return Ok(txn) };
    let is_attached = port.server() == Some(server);
    if port.trunk.is_some() {
        if is_attached {
            release(reader, &mut txn, port, revision)?;
        }
    } else if is_attached || matches!(port.holder, Holder::Free { .. }) {
        floating::disassociate(reader, &mut txn, id, |_| true)?;
        quota::release(&mut txn, &port.standard.project, Resource::Port, 1);
        port::remove(&mut txn, &port, revision);
    }
    Ok(txn)
}

/// Rewrites a server's other ports, because their metadata also lists the port `but`.
pub fn touch_other_ports(reader: &Reader<'_>, server: GuestId, but: PortId, now: Wall) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    for (mut port, revision) in ports_of(reader, server)?.into_iter().filter(|(port, _)| port.id != but) {
        port.standard.touch(now);
        txn.replace(port.key(), revision, port.encode());
    }
    Ok(txn)
}

fn release(reader: &Reader<'_>, txn: &mut Txn, mut port: Port, revision: Revision) -> Result<bool, NetError> {
    let created = matches!(port.holder, Holder::Server { created_for_server: true, .. }) && port.trunk.is_none();
    if created {
        floating::disassociate(reader, txn, port.id, |_| true)?;
        port::remove(txn, &port, revision);
    } else {
        port.holder = Holder::Free { device_id: String::new(), device_owner: String::new() };
        port.dhcp.leave_server();
        port.standard.revision += 1;
        txn.replace(port.key(), revision, port.encode());
    }
    Ok(created)
}

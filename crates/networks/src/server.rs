//! The ports of a server: fragments for the transactions in which a server comes, moves and goes.
//!
//! The workflow of a server merges what these functions return into its own commits, so that a server never has half
//! of its ports. A conflict means that somebody was quicker or that what the request named has changed: read again and
//! plan again.

use std::collections::BTreeSet;
use std::net::IpAddr;

use node_spec::GuestId;
use store::{Reader, Record, Revision, Txn};
use world::Wall;

use crate::error::{Kind, NetError};
use crate::floating;
use crate::group::SecurityGroup;
use crate::keys::{self, PortTerm};
use crate::name::{GroupId, NetworkId, PortId, ProjectId};
use crate::network::Network;
use crate::plan::{self, Plan, Who};
use crate::port::{self, COMPUTE, DhcpChange, NewPort, WantedIp};
use crate::port::{Holder, Port};
use crate::quota::{self, Resource};

/// One card that a server is to have: on a network, or behind a port that is there already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortRequest {
    /// A port made for it.
    Network {
        /// On this network.
        network: NetworkId,
        /// With this address.
        fixed_ip: Option<IpAddr>,
    },
    /// A port of its owner.
    Port(PortId),
}

/// What the ports of one server have in common.
#[derive(Clone, Copy, Debug)]
pub struct ServerNeeds<'a> {
    /// The server.
    pub server: GuestId,
    /// The cards, in the order in which the guest sees them.
    pub requests: &'a [PortRequest],
    /// The groups of ports that are made for it; empty: the default group.
    pub groups: &'a [GroupId],
    /// The name that DHCP tells the guest.
    pub host_name: &'a str,
    /// Where it will run, if that is decided.
    pub node: Option<&'a str>,
    /// The availability zone of that node.
    pub zone: &'a str,
}

/// Adds the ports that a server lacks to a plan, in the order of the requests, until its transaction has `room` operations, and
/// returns them; the rest is for further plans. The quota of ports that are made has been claimed before, with [`claim_ports`].
pub fn server_ports(plan: &mut Plan<'_>, needs: &ServerNeeds<'_>, room: usize) -> Result<Vec<Port>, NetError> {
    let there: BTreeSet<u32> = ports_of(plan.reader, needs.server)?.iter().map(|(port, _)| port.card()).collect();
    let mut made = Vec::new();
    for (card, request) in (0..).zip(needs.requests).filter(|(card, _)| !there.contains(card)) {
        let before = plan.txn.clone();
        let port = one_port(plan, needs, request, card)?;
        // What does not fit even alone is for the store to refuse.
        if plan.txn.operations() > room && !before.ops.is_empty() {
            plan.txn = before;
            break;
        }
        made.push(port);
    }
    Ok(made)
}

/// Gives a server that is there one more port, behind the card after those that it has. The quota of one that is made has been claimed
/// before, with [`claim_ports`].
pub fn further_port(plan: &mut Plan<'_>, needs: &ServerNeeds<'_>, request: &PortRequest) -> Result<Port, NetError> {
    let last = ports_of(plan.reader, needs.server)?.last().map(|(port, _)| port.card());
    one_port(plan, needs, request, last.map_or(0, |last| last + 1))
}

fn one_port(plan: &mut Plan<'_>, needs: &ServerNeeds<'_>, request: &PortRequest, card: u32) -> Result<Port, NetError> {
    let holder = |made_for_it| Holder::Server {
        server: needs.server,
        made_for_it,
        node: needs.node.map(str::to_owned),
        zone: needs.zone.to_owned(),
        card,
    };
    match request {
        PortRequest::Network { network, fixed_ip } => {
            let network = plan.usable_network(*network)?;
            permit_address(plan.who, &network, *fixed_ip)?;
            let asked = fixed_ip.map(|address| vec![WantedIp { subnet: None, address: Some(address) }]);
            let secured = network.port_security;
            let new = NewPort {
                fixed_ips: asked,
                groups: (secured && !needs.groups.is_empty()).then(|| needs.groups.to_vec()),
                dhcp: DhcpChange { server_name: Some(needs.host_name.to_owned()), ..DhcpChange::default() },
                ..NewPort::on(network.id)
            };
            let project = plan.who.project.clone();
            port::make(plan, &network, project, new, holder(true))
        }
        PortRequest::Port(id) => {
            let (mut port, revision) = free_port(plan.reader, plan.who, *id)?;
            if plan.txn.ops.iter().any(|op| *op.key() == port.key()) {
                return Err(NetError::in_use(Kind::Port, id, "it is requested twice"));
            }
            port.holder = holder(false);
            port.dhcp.follow_server(needs.host_name);
            port.standard.touch(plan.now());
            plan.txn.replace(port.key(), revision, port.encode());
            Ok(port)
        }
    }
}

fn permit_address(who: &Who, network: &Network, fixed_ip: Option<IpAddr>) -> Result<(), NetError> {
    if fixed_ip.is_none() || who.owns(&network.standard.project) {
        return Ok(());
    }
    Err(NetError::Forbidden(format!("only the owner of the network {} chooses addresses on it", network.id)))
}

fn free_port(reader: &Reader<'_>, who: &Who, id: PortId) -> Result<(Port, Revision), NetError> {
    let (port, revision) = plan::owned::<Port>(reader, who, &id)?;
    let device = port.device_id();
    if device.is_empty() {
        Ok((port, revision))
    } else {
        Err(NetError::in_use(Kind::Port, &id, format!("the device {device} has it")))
    }
}

/// Whether requests make sense, before anything is claimed: networks, ports and groups are there and may be used, and nobody has
/// the addresses that are named.
pub fn check_requests(
    reader: &Reader<'_>,
    who: &Who,
    requests: &[PortRequest],
    groups: &[GroupId],
) -> Result<(), NetError> {
    for request in requests {
        match request {
            PortRequest::Network { network, fixed_ip } => {
                let (network, _) = plan::usable(reader, who, *network)?;
                permit_address(who, &network, *fixed_ip)?;
                let subnets = plan::subnets(reader, network.id)?;
                if subnets.is_empty() {
                    return Err(NetError::Invalid(format!("the network {} has no subnet", network.id)));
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
                free_port(reader, who, *id)?;
            }
        }
    }
    for group in groups {
        plan::seen::<SecurityGroup>(reader, who, group)?;
    }
    Ok(())
}

/// The network of a server that names none: the only one with a subnet that its project may use; `None` if there is
/// no such network. Servers are behind external networks, not on them, unless these are shared.
pub fn default_network(reader: &Reader<'_>, who: &Who) -> Result<Option<NetworkId>, NetError> {
    let mut only = None;
    let usable = plan::usable_networks(reader, &who.project)?;
    for network in usable.iter().filter(|network| network.shared || !network.external) {
        if !plan::subnets(reader, network.id)?.is_empty() && only.replace(network.id).is_some() {
            return Err(NetError::AmbiguousNetwork);
        }
    }
    Ok(only)
}

/// Claims quota for `count` ports: for the commit that accepts a server, because its refusal is the answer.
pub fn claim_ports(reader: &Reader<'_>, project: &ProjectId, count: u64) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    if count > 0 {
        quota::claim(reader, &mut txn, project, Resource::Port, count)?;
    }
    Ok(txn)
}

/// Gives back what [`claim_ports`] has claimed, for ports that were not made or are gone.
pub fn return_ports(project: &ProjectId, count: u64) -> Txn {
    let mut txn = Txn::new();
    quota::give_back(&mut txn, project, Resource::Port, count);
    txn
}

/// The ports of a server, in the order of its cards, which is that of the requests.
pub fn ports_of(reader: &Reader<'_>, server: GuestId) -> Result<Vec<(Port, Revision)>, NetError> {
    let mut ports = plan::ports(reader, PortTerm::Server(server))?;
    ports.sort_by_key(|(port, _)| (port.card(), port.standard.created, port.id));
    Ok(ports)
}

/// Gives the ports of a server its new host name, but those whose owner has named them.
pub fn rename_ports(reader: &Reader<'_>, server: GuestId, [old, new]: [&str; 2], now: Wall) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    for (mut port, revision) in ports_of(reader, server)? {
        let before = port.dhcp.clone();
        // Earlier releases did not note whose name it is.
        port.dhcp.is_of_server |= port.dhcp.host_name == old;
        port.dhcp.follow_server(new);
        if port.dhcp != before {
            port.standard.touch(now);
            txn.replace(port.key(), revision, port.encode());
        }
    }
    Ok(txn)
}

/// Binds those ports of a server to `node`, in `zone`, that are not yet: as many as a transaction of `room` operations holds.
pub fn bind_ports(
    reader: &Reader<'_>,
    server: GuestId,
    (node, zone): (Option<&str>, &str),
    (room, now): (usize, Wall),
) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    let elsewhere = ports_of(reader, server)?.into_iter().filter(|(port, _)| port.node() != node);
    for (mut port, revision) in elsewhere.take(room / 2) {
        if let Holder::Server { node: bound, zone: of_it, .. } = &mut port.holder {
            (*bound, *of_it) = (node.map(str::to_owned), zone.to_owned());
        }
        port.standard.touch(now);
        txn.replace(port.key(), revision, port.encode());
    }
    Ok(txn)
}

/// Ports that a server has let go of.
#[derive(Clone, Debug, Default)]
pub struct Released {
    /// What changes.
    pub txn: Txn,
    /// How many of them were made for it and are removed, for [`return_ports`].
    pub removed: u64,
    /// How many it still has: those behind its first cards.
    pub left: usize,
}

/// Lets go of the ports of a server, from the last card on, as many as a transaction of `room` operations holds, and at least one:
/// those made for it are removed with their addresses, the others are free again. Only when the node has confirmed that the guest
/// is absent: until then it could still use the addresses.
pub fn release_ports(reader: &Reader<'_>, server: GuestId, room: usize) -> Result<Released, NetError> {
    let mut ports = ports_of(reader, server)?;
    let mut released = Released::default();
    while let Some((port, revision)) = ports.pop() {
        let mut txn = released.txn.clone();
        let made = release(reader, &mut txn, port, revision)?;
        if txn.operations() > room && !released.txn.ops.is_empty() {
            released.left = ports.len() + 1;
            break;
        }
        released.txn = txn;
        released.removed += u64::from(made);
    }
    Ok(released)
}

/// Lets go of one port of a server, as [`release_ports`] does of all; `None`: the server does not have it.
pub fn release_port(reader: &Reader<'_>, server: GuestId, id: PortId) -> Result<Option<Released>, NetError> {
    let found = reader.get::<Port>(&id)?.filter(|(port, _)| port.server() == Some(server));
    let Some((port, revision)) = found else { return Ok(None) };
    let mut released = Released { left: ports_of(reader, server)?.len().saturating_sub(1), ..Released::default() };
    released.removed = u64::from(release(reader, &mut released.txn, port, revision)?);
    Ok(Some(released))
}

/// Writes the ports of a server anew, but for one: what the metadata service tells behind them names that one as well.
pub fn renew_others(reader: &Reader<'_>, server: GuestId, but: PortId, now: Wall) -> Result<Txn, NetError> {
    let mut txn = Txn::new();
    for (mut port, revision) in ports_of(reader, server)?.into_iter().filter(|(port, _)| port.id != but) {
        port.standard.touch(now);
        txn.replace(port.key(), revision, port.encode());
    }
    Ok(txn)
}

fn release(reader: &Reader<'_>, txn: &mut Txn, mut port: Port, revision: Revision) -> Result<bool, NetError> {
    let made = matches!(port.holder, Holder::Server { made_for_it: true, .. });
    if made {
        floating::part(reader, txn, port.id, |_| true)?;
        port::remove(txn, &port, revision);
    } else {
        port.holder = Holder::Free { device_id: String::new(), device_owner: String::new() };
        port.dhcp.leave_server();
        port.standard.revision += 1;
        txn.replace(port.key(), revision, port.encode());
    }
    Ok(made)
}

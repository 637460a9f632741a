//! `addFloatingIp`, `removeFloatingIp`, `addFixedIp`, `removeFixedIp`: addresses of a server, for microversions before
//! 2.44.

use std::net::IpAddr;

use api::Fault;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use networks::floating::{self, Change, TargetRequest};
use networks::plan::Plan;
use networks::port::{self, IpRequest};
use networks::{NetError, NetworkId, Port, Requester, RoutingError};

use super::ActionContext;
use crate::body_types::{Id, Ip};
use crate::floating_proxy::to_fault;
use crate::servers::records::with_server;

api::body! {
    /// A floating IP, and the server's address to associate it with.
    pub(super) struct AddFloatingIp {
        "address" => address: Ip,
        /// Without it the first IPv4 address of the server.
        "fixed_address" => fixed: Option<Ip>,
    }
}

api::body! {
    /// An address to remove from the server.
    pub(super) struct RemoveAddress {
        "address" => address: Ip,
    }
}

api::body! {
    /// The network on which the server gets one more address.
    pub(super) struct AddFixedIp {
        "networkId" => network: Id<NetworkId>,
    }
}

/// The current addresses of `port`, in request form.
fn current_ips(port: &Port) -> impl Iterator<Item = IpRequest> {
    port.fixed_ips.iter().map(|fixed| IpRequest { subnet: Some(fixed.subnet), address: Some(fixed.address) })
}

/// The server's port with the requested address, or else with the first IPv4 address.
fn chosen(ports: &[Port], fixed: Option<IpAddr>) -> Result<TargetRequest, NetError> {
    let own = ports.iter().flat_map(|port| port.shown_ips().into_iter().map(|it| (port.id, it.address)));
    let mut own = own.filter(|(_, address)| fixed.map_or(address.is_ipv4(), |fixed| fixed == *address));
    let (port, address) = own.next().ok_or_else(|| {
        NetError::Invalid(match fixed {
            Some(fixed) => format!("The server does not have the address {fixed}."),
            None => "The server has no IPv4 address that a floating IP could be associated with.".into(),
        })
    })?;
    Ok(TargetRequest { port, fixed: Some(address) })
}

impl ActionContext<'_> {
    /// Associates a floating IP with the server, replacing any previous association.
    pub(super) async fn add_address(&self, AddFloatingIp { address, fixed }: AddFloatingIp) -> Result<Response, Fault> {
        self.change_addresses("addFloatingIp", |plan, ports| {
            let ip = floating::at(plan.reader(), plan.requester(), address)?;
            let target = Some(Some(chosen(ports, fixed)?));
            floating::update(plan, ip.id, Change { target, ..Change::default() }).map(drop)
        })
        .await
    }

    /// Disassociates a floating IP from the server.
    pub(super) async fn remove_address(&self, RemoveAddress { address }: RemoveAddress) -> Result<Response, Fault> {
        self.change_addresses("removeFloatingIp", |plan, ports| {
            let ip = floating::at(plan.reader(), plan.requester(), address)?;
            if !ip.target.is_some_and(|target| ports.iter().any(|port| port.id == target.port)) {
                return Err(RoutingError::NotAssociated(address).into());
            }
            floating::update(plan, ip.id, Change { target: Some(None), ..Change::default() }).map(drop)
        })
        .await
    }

    /// Adds an IPv4 address to the server's port on a network.
    pub(super) async fn add_fixed_ip(&self, AddFixedIp { network }: AddFixedIp) -> Result<Response, Fault> {
        self.change_addresses("addFixedIp", |plan, ports| {
            let port = ports.iter().find(|port| port.network == network);
            let port = port.ok_or_else(|| NetError::Invalid(format!("The server is not on the network {network}.")))?;
            let subnets = networks::plan::subnets(plan.reader(), network)?;
            let subnet = subnets.iter().map(|(subnet, _)| subnet).find(|subnet| subnet.cidr.addr().is_ipv4());
            let subnet = subnet.ok_or_else(|| NetError::Invalid("The network has no IPv4 subnet.".into()))?;
            // The current addresses are listed explicitly, so this allocates a new one.
            let more = IpRequest { subnet: Some(subnet.id), address: None };
            let change =
                port::Change { fixed_ips: Some(current_ips(port).chain([more]).collect()), ..port::Change::default() };
            port::update(plan, port.id, change).map(drop)
        })
        .await
    }

    /// Removes a fixed IP from the server.
    pub(super) async fn remove_fixed_ip(&self, RemoveAddress { address }: RemoveAddress) -> Result<Response, Fault> {
        self.change_addresses("removeFixedIp", |plan, ports| {
            let port = ports.iter().find(|port| port.fixed_ips.iter().any(|fixed| fixed.address == address));
            let port =
                port.ok_or_else(|| NetError::Invalid(format!("The server does not have the address {address}.")))?;
            let left = current_ips(port).filter(|ip| ip.address != Some(address)).collect();
            let change = port::Change { fixed_ips: Some(left), ..port::Change::default() };
            port::update(plan, port.id, change).map(drop)
        })
        .await
    }

    async fn change_addresses(
        &self,
        verb: &'static str,
        decide: impl Fn(&mut Plan<'_>, &[Port]) -> Result<(), NetError>,
    ) -> Result<Response, Fault> {
        let server = with_server(self.cloud, self.caller, self.id, |_, server| Ok(server)).await?;
        let requester = Requester { project: server.project.clone(), admin: self.caller.is_admin() };
        let (_, mut span) = self.cloud.open(self.cx, verb, Some(self.id));
        let decided = self.cloud.networks.decide(&requester, |plan| {
            let ports = networks::ports_of(plan.reader(), server.id.guest())?;
            let ports: Vec<Port> = ports.into_iter().map(|(port, _)| port).collect();
            decide(plan, &ports)
        });
        span.note(decided.await).map_err(to_fault)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }
}

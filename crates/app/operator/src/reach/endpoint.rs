//! One end of a reachability query: a server, a load balancer, or a host of the site.

use std::net::{IpAddr, Ipv4Addr};

use balancers::BalancerTree;
use networks::{NetError, Port, Subnet};
use proto::operator::v1 as wire;
use store::Reader;
use tonic::{Code, Status};

use crate::lookup::{self, damaged};

pub(super) struct Endpoint {
    pub(super) summary: wire::ReachEnd,
    /// A load balancer's VIP port is the first. A server's subports follow its NICs.
    pub(super) ports: Vec<Port>,
    pub(super) balancer: Option<BalancerTree>,
    /// The address of a host of the site, which has no ports.
    pub(super) site_address: Option<IpAddr>,
}

pub(super) fn failed(error: NetError) -> Status {
    Status::failed_precondition(error.to_string())
}

impl Endpoint {
    /// The server with this id or name, or else the load balancer, or else the site's host with this address.
    pub(super) fn find(reader: &Reader<'_>, name_or_id: &str) -> Result<Endpoint, Status> {
        let (summary, ports, balancer) = match lookup::server(reader, name_or_id) {
            Ok(server) => {
                let ports = networks::ports_of(reader, server.id.guest());
                let (id, node) = (server.id.to_string(), server.node.unwrap_or_default());
                (wire::ReachEnd { id, name: server.name, node }, ports, None)
            }
            Err(error) if error.code() == Code::NotFound => {
                let Some(balancer) = lookup::balancer(reader, name_or_id)? else {
                    let site_address = Some(name_or_id.parse().map_err(|_| error)?);
                    let summary = wire::ReachEnd { name: name_or_id.to_owned(), ..wire::ReachEnd::default() };
                    return Ok(Endpoint { summary, ports: Vec::new(), balancer: None, site_address });
                };
                let (id, node) = (balancer.id.to_string(), balancer.node.clone().unwrap_or_default());
                let name = if balancer.common.name.is_empty() { id.clone() } else { balancer.common.name.clone() };
                let ports = networks::balancer::ports_of(reader, balancer.id);
                (wire::ReachEnd { id, name, node }, ports, Some(BalancerTree::read(reader, balancer).map_err(damaged)?))
            }
            Err(error) => return Err(error),
        };
        let mut ports: Vec<Port> = ports.map_err(failed)?.into_iter().map(|(port, _)| port).collect();
        let subports = networks::trunk::subports_of_all(reader, &ports).map_err(damaged)?;
        ports.extend(subports.iter().map(|port| Port::clone(port)));
        Ok(Endpoint { summary, ports, balancer, site_address: None })
    }

    /// The addresses at which it accepts traffic, each with its port. One from the site is the unspecified address.
    pub(super) fn targets(&self, reader: &Reader<'_>) -> Result<Vec<(&Port, IpAddr)>, NetError> {
        let is_served = |address: IpAddr| {
            self.balancer.as_ref().is_none_or(|tree| tree.balancer.vips().any(|vip| vip.address == address))
        };
        let all = self.ports.iter().flat_map(|port| port.shown_ips().into_iter().map(move |ip| (port, ip.address)));
        let mut targets: Vec<_> = all.filter(|(_, address)| is_served(*address)).collect();
        for port in &self.ports {
            if !port.is_direct && networks::reach::assigns_addresses(reader, port)? {
                targets.push((port, Ipv4Addr::UNSPECIFIED.into()));
            }
        }
        Ok(targets)
    }

    /// The ports from which it may send to `target`. A load balancer uses the one on that subnet, or else its VIP port.
    pub(super) fn senders(&self, reader: &Reader<'_>, target: IpAddr) -> Result<&[Port], NetError> {
        if self.balancer.is_none() {
            return Ok(&self.ports);
        }
        for port in &self.ports {
            for fixed in &port.fixed_ips {
                if reader.get::<Subnet>(&fixed.subnet)?.is_some_and(|(subnet, _)| subnet.cidr.contains(&target)) {
                    return Ok(std::slice::from_ref(port));
                }
            }
        }
        Ok(self.ports.get(..1).unwrap_or_default())
    }
}

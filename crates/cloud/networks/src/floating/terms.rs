//! Index terms of floating IPs.

use std::net::Ipv4Addr;

use bytes::Bytes;
use store::{Key, Record};

use super::FloatingIp;
use crate::name::{PortId, ProjectId, RouterId};

/// A term of the index [`FLOATING`](crate::keys::FLOATING).
#[derive(Clone, Copy, Debug)]
pub enum FloatingTerm<'a> {
    /// Its project.
    Project(&'a ProjectId),
    /// Its address.
    Address(Ipv4Addr),
    /// Its associated port.
    Port(PortId),
    /// The project of that port.
    Served(&'a ProjectId),
    /// The router that translates it.
    Router(RouterId),
}

impl FloatingTerm<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        match self {
            FloatingTerm::Project(project) => format!("p:{project}"),
            FloatingTerm::Address(address) => format!("a:{address}"),
            FloatingTerm::Port(port) => format!("t:{port}"),
            FloatingTerm::Served(project) => format!("s:{project}"),
            FloatingTerm::Router(router) => format!("r:{router}"),
        }
    }
}

/// The terms of a stored floating IP.
pub(crate) fn terms(_key: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(ip) = FloatingIp::decode(bytes) else { return Vec::new() };
    let own = [FloatingTerm::Project(&ip.standard.project), FloatingTerm::Address(ip.address)];
    let association = ip.target.iter().flat_map(|target| {
        let by = FloatingTerm::Router(target.router);
        [FloatingTerm::Port(target.port), FloatingTerm::Served(&target.project), by]
    });
    own.into_iter().chain(association).map(|term| term.text()).collect()
}

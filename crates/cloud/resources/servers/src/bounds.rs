//! Placement constraints from a server's scheduler hints.
//!
//! [`Hints`] name servers; [`Bounds`] are the hosts they currently resolve to. A named server that is still being
//! scheduled may land on any host, so a server that depends on it waits until it is placed ([`Hints::pending_server`]).
//! Hints constrain their own server each time it is placed. They do not constrain the named servers, which may migrate
//! later.

use auth::Caller;
use ipnet::IpNet;
use nodes::uplinks::Uplinks;
use placement::Node;
use proto::scheduler::v1::{HostList, SelectRequest};
use store::{DecodeError, Reader};

use crate::location;
use crate::server::hints::{Hints, INVISIBLE};
use crate::server::{Server, ServerId};

impl Hints {
    /// The hints restricted to servers that `caller` may see. Other servers are treated as being on no host.
    pub(crate) fn visible_to(&self, reader: &Reader<'_>, caller: &Caller) -> Result<Hints, DecodeError> {
        let visible = |ids: &[ServerId]| {
            let mut visible = Vec::new();
            for id in ids {
                let found = reader.get::<Server>(id)?;
                if found.is_some_and(|(server, _)| caller.may_see(&server.project)) && !visible.contains(id) {
                    visible.push(*id);
                }
            }
            Ok::<_, DecodeError>(visible)
        };
        let mut beside = visible(&self.beside)?;
        if beside.is_empty() && !self.beside.is_empty() {
            beside.push(INVISIBLE);
        }
        Ok(Hints { apart_from: visible(&self.apart_from)?, beside, near: self.near })
    }

    /// A named server that is not placed yet, if the result depends on it.
    pub(crate) fn pending_server(&self, reader: &Reader<'_>) -> Result<Option<ServerId>, DecodeError> {
        let pending = |ids: &[ServerId]| {
            let mut pending = (None, false);
            for id in ids {
                match reader.get::<Server>(id)? {
                    Some((server, _)) if server.node.is_some() => pending.1 = true,
                    Some((server, _)) if server.awaits_placement() => pending.0 = pending.0.or(Some(*id)),
                    Some(_) | None => {}
                }
            }
            Ok::<_, DecodeError>(pending)
        };
        let (apart, (beside, has_one)) = (pending(&self.apart_from)?.0, pending(&self.beside)?);
        Ok(apart.or(beside.filter(|_| !has_one)))
    }

    /// The hosts that the hints currently resolve to. A server that is still being scheduled may leave the host that it
    /// has claimed, so it does not satisfy `same_host` yet.
    pub(crate) fn bounds(&self, reader: &Reader<'_>) -> Result<Bounds, DecodeError> {
        let hosts = |ids: &[ServerId], of: fn(&Reader<'_>, Server) -> Vec<String>| {
            let mut hosts = Vec::new();
            for id in ids {
                hosts.extend(reader.get::<Server>(id)?.into_iter().flat_map(|(server, _)| of(reader, server)));
            }
            hosts.sort();
            hosts.dedup();
            Ok::<_, DecodeError>(hosts)
        };
        let apart = hosts(&self.apart_from, |reader, server| location::nodes_of(reader, &server))?;
        let beside = hosts(&self.beside, |_, server| server.node.into_iter().collect())?;
        let beside = (!self.beside.is_empty()).then_some(beside);
        Ok(Bounds { apart, beside, near: self.near, ..Bounds::default() })
    }
}

/// The hosts that a server's hints and networks allow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// On none of these hosts.
    pub apart: Vec<String>,
    /// If given, on one of these.
    pub beside: Option<Vec<String>>,
    /// On a host whose address is in this range.
    pub near: Option<IpNet>,
    /// On a host with these physical networks.
    pub uplinks: Uplinks,
}

impl Bounds {
    /// Adds the constraints to a scheduler request.
    pub(crate) fn bind(self, request: SelectRequest) -> SelectRequest {
        SelectRequest {
            apart_hosts: self.apart,
            physical_networks: self.uplinks.list_names(),
            needs_vlans: self.uplinks.needs_vlans(),
            beside_hosts: self.beside.map(|names| HostList { names }),
            near: self.near.map(|range| range.to_string()).unwrap_or_default(),
            ..request
        }
    }

    /// The constraint that a node violates, if any.
    pub(crate) fn violation(&self, node: &Node) -> Option<String> {
        let Node { name, .. } = node;
        if self.apart.contains(name) {
            return Some(format!("{name} has a server that the hint different_host names"));
        }
        if self.beside.as_ref().is_some_and(|hosts| !hosts.contains(name)) {
            return Some(format!("{name} has no server that the hint same_host names"));
        }
        let far = self.near.filter(|range| !node.address().is_some_and(|address| range.contains(&address)));
        far.map(|range| format!("the address of {name} is not in {range}, as the hint build_near_host_ip requires"))
    }
}

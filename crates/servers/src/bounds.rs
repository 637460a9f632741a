//! Where a server may be, as its scheduler hints say.
//!
//! [`Hints`] name servers, [`Bounds`] the hosts that they mean at a moment. A server that is named and still looks for a host may
//! come to any, so one that rests on it waits until it has one ([`Hints::awaited`]). Hints bind the server that has them, whenever it
//! gets a host. They do not bind those that they name, which may move later.

use identity::Caller;
use ipnet::IpNet;
use placement::Node;
use proto::scheduler::v1::{HostList, SelectRequest};
use store::{DecodeError, Reader};

use crate::location;
use crate::server::hints::{Hints, UNSEEN};
use crate::server::{Server, ServerId};

impl Hints {
    /// The same as far as `caller` may say it. To others a server does not exist, so it is nowhere.
    pub(crate) fn seen_by(&self, reader: &Reader<'_>, caller: &Caller) -> Result<Hints, DecodeError> {
        let seen = |ids: &[ServerId]| {
            let mut seen = Vec::new();
            for id in ids {
                let found = reader.get::<Server>(id)?;
                if found.is_some_and(|(server, _)| caller.may_see(&server.project)) && !seen.contains(id) {
                    seen.push(*id);
                }
            }
            Ok::<_, DecodeError>(seen)
        };
        let mut beside = seen(&self.beside)?;
        if beside.is_empty() && !self.beside.is_empty() {
            beside.push(UNSEEN);
        }
        Ok(Hints { apart_from: seen(&self.apart_from)?, beside, near: self.near })
    }

    /// A named server whose host is not settled, if that matters.
    pub(crate) fn awaited(&self, reader: &Reader<'_>) -> Result<Option<ServerId>, DecodeError> {
        let coming = |ids: &[ServerId]| {
            let mut coming = (None, false);
            for id in ids {
                match reader.get::<Server>(id)? {
                    Some((server, _)) if server.node.is_some() => coming.1 = true,
                    Some((server, _)) if server.is_coming() => coming.0 = coming.0.or(Some(*id)),
                    Some(_) | None => {}
                }
            }
            Ok::<_, DecodeError>(coming)
        };
        let (apart, (beside, has_one)) = (coming(&self.apart_from)?.0, coming(&self.beside)?);
        Ok(apart.or(beside.filter(|_| !has_one)))
    }

    /// The hosts that they mean now. A server that still looks for a host may leave the one that it has claimed, so nothing can be
    /// beside it yet.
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
        Ok(Bounds { apart, beside, near: self.near })
    }
}

/// Where a server may be, as its hints say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// On none of these hosts.
    pub apart: Vec<String>,
    /// If given, on one of these.
    pub beside: Option<Vec<String>>,
    /// On a host whose address is in this range.
    pub near: Option<IpNet>,
}

impl Bounds {
    /// Makes a scheduler heed them.
    pub(crate) fn bind(self, request: SelectRequest) -> SelectRequest {
        SelectRequest {
            apart_hosts: self.apart,
            beside_hosts: self.beside.map(|names| HostList { names }),
            near: self.near.map(|range| range.to_string()).unwrap_or_default(),
            ..request
        }
    }

    /// What stands against a node.
    pub(crate) fn against(&self, node: &Node) -> Option<String> {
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

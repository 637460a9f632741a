//! Tracks when the records behind a node's descriptions were last written, to tell whether a node that reconnects has
//! missed the end of some access: a rule, a route, or an external address that another project may get.
//!
//! A deleted record leaves no trace, so each such deletion also writes a record that remains.

use std::collections::HashMap;

use super::Tracker;
use super::tracked::TrackedPort;
use crate::name::{GroupId, NetworkId, RouterId};

/// A resource with the records that are described as its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Described {
    Group(GroupId),
    /// With its subnets.
    Network(NetworkId),
    /// With its ports, floating IPs and port forwardings.
    Router(RouterId),
}

/// The revision of the last write of each resource.
#[derive(Debug, Default)]
pub(super) struct ResourceWrites(HashMap<Described, u64>);

impl ResourceWrites {
    /// Records a write of the resource's own record; `None`: its deletion.
    pub(super) fn note(&mut self, resource: Described, revision: Option<u64>) {
        match revision {
            Some(revision) => self.0.insert(resource, revision),
            None => self.0.remove(&resource),
        };
    }

    /// Records a write of a part. The resource may have been deleted earlier in the same commit.
    pub(super) fn note_part(&mut self, resource: Described, revision: u64) {
        self.0.entry(resource).and_modify(|last| *last = revision.max(*last));
    }

    /// Records a write of `port`, if it is a router's interface or gateway.
    pub(super) fn note_port(&mut self, port: &TrackedPort, revision: u64) {
        if let Some(router) = port.profile.router.or(port.profile.gateway_of) {
            self.note_part(Described::Router(router), revision);
        }
    }
}

impl Tracker {
    /// Whether a port of `node`, or a security group, network or router of such a port, was written after `revision`.
    pub fn has_own_changes(&self, node: &str, revision: u64) -> bool {
        let is_changed = |resource: Described| self.writes.0.get(&resource).is_some_and(|last| *last > revision);
        self.ports_on(node).any(|(_, port)| {
            port.modified > revision
                || is_changed(Described::Network(port.profile.network))
                || port.profile.groups.iter().copied().map(Described::Group).any(is_changed)
                || self.routers_of(port.profile.network).map(Described::Router).any(is_changed)
        })
    }
}

//! Summaries, by which a coordinator without a history confirms the state that a node already has.
//!
//! Records show when they were last written, but a deleted one leaves no trace. A copy that is as new as the last write
//! has everything that exists now, and perhaps more. If it also has the right size, it is current.

use proto::agent::v1 as message;

use crate::ids::{GENERATION_SHIFT, GroupId, NetworkId, PortId};
use crate::message::{DecodeError, Result, id};
use crate::{GroupState, PortState, PortTable, RouterNodeTables, VersionedState};

/// The revisions between which a resource can have changed only by removals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionSpan {
    /// The revision of the last write, or a later one.
    pub since: u64,
    /// The revision of the summarized state.
    pub revision: u64,
}

impl RevisionSpan {
    /// Whether a copy of revision `copy` includes the last write.
    fn is_reached_by(self, copy: u64) -> bool {
        // A copy from before a restore may have changes that the backup lacks.
        copy >= self.since && copy >> GENERATION_SHIFT == self.revision >> GENERATION_SHIFT
    }
}

/// The summary of a network's port locations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocationSummary {
    /// Its revisions.
    pub span: RevisionSpan,
    /// The number of ports on other nodes.
    pub remote_ports: u64,
    /// The packed size of the routers' node indexes.
    pub router_bytes: u64,
}

impl LocationSummary {
    /// The summary in `update`, if it has one.
    pub(crate) fn find_in(update: &message::LocationUpdate) -> Option<LocationSummary> {
        let sent = update.summary.as_ref()?;
        let span = RevisionSpan { since: update.since, revision: update.revision };
        Some(LocationSummary { span, remote_ports: sent.remote_ports, router_bytes: sent.router_bytes })
    }

    /// Whether a copy of `revision` with this content is current.
    pub fn matches(&self, revision: u64, ports: &PortTable, routers: &RouterNodeTables) -> bool {
        self.span.is_reached_by(revision)
            && ports.len() as u64 == self.remote_ports
            && routers.packed_bytes() as u64 == self.router_bytes
    }
}

/// The summary of a group's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// The group.
    pub group: GroupId,
    /// Its revisions.
    pub span: RevisionSpan,
    /// The number of members.
    pub members: u64,
}

impl GroupSummary {
    /// Whether `copy` is current.
    pub fn matches(&self, copy: &VersionedState<GroupState>) -> bool {
        self.span.is_reached_by(copy.revision) && copy.value.members.count() as u64 == self.members
    }
}

impl TryFrom<message::GroupSummary> for GroupSummary {
    type Error = DecodeError;
    fn try_from(sent: message::GroupSummary) -> Result<GroupSummary> {
        let span = RevisionSpan { since: sent.since, revision: sent.revision };
        Ok(GroupSummary { group: GroupId::from_uuid(id(&sent.group)?), span, members: sent.members })
    }
}

/// The summary of a local port without floating IPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortSummary {
    /// The port.
    pub port: PortId,
    /// Its network.
    pub network: NetworkId,
    /// Its revisions.
    pub span: RevisionSpan,
}

impl PortSummary {
    /// Whether `copy` is current.
    pub fn matches(&self, copy: &VersionedState<PortState>) -> bool {
        // Only a port without floating IPs has a summary.
        self.span.is_reached_by(copy.revision) && copy.value.floating.is_empty()
    }
}

impl TryFrom<message::PortSummary> for PortSummary {
    type Error = DecodeError;
    fn try_from(sent: message::PortSummary) -> Result<PortSummary> {
        Ok(PortSummary {
            port: PortId::from_uuid(id(&sent.port)?),
            network: NetworkId::from_uuid(id(&sent.network)?),
            span: RevisionSpan { since: sent.since, revision: sent.revision },
        })
    }
}

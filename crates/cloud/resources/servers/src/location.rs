//! Where servers are: the node of one, and the nodes of those in a group.

use std::collections::BTreeMap;

use store::{Reader, Terms};

use crate::group::ServerGroup;
use crate::migration::Migration;
use crate::server::{Server, ServerId, VmState};

/// Finds servers by node.
pub const BY_NODE: &str = "server by node";
/// Finds servers by server group.
pub const BY_GROUP: &str = "server by group";

/// Finds the servers that are not active by node. The usual, active ones need no entry.
pub(crate) const INACTIVE_BY_NODE: &str = "inactive server by node";
/// Finds the servers that have a task by node.
pub(crate) const BUSY_BY_NODE: &str = "busy server by node";

pub(crate) fn inactive_terms(server: &Server, terms: &mut Terms) {
    terms.extend(server.node.iter().filter(|_| server.state.kind() != VmState::Active));
}

pub(crate) fn busy_terms(server: &Server, terms: &mut Terms) {
    terms.extend(server.node.iter().filter(|_| server.task.is_some()));
}

/// The numbers of servers on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerCounts {
    /// Those in the state active.
    pub active: usize,
    /// Those with a task.
    pub busy: usize,
}

impl ServerCounts {
    /// Counts the servers on `node` without reading them.
    pub fn of(reader: &Reader<'_>, node: &str) -> ServerCounts {
        let [all, inactive, busy] = [BY_NODE, INACTIVE_BY_NODE, BUSY_BY_NODE].map(|index| reader.count_by(index, node));
        ServerCounts { active: all.saturating_sub(inactive), busy }
    }
}

/// Whether servers are on `node`.
pub fn has_servers(reader: &Reader<'_>, node: &str) -> bool {
    reader.keys_by(BY_NODE, node).next().is_some()
}

/// The node that a server is on or has claimed.
pub fn node_of(reader: &Reader<'_>, server: &Server) -> Option<String> {
    if let Some(node) = &server.node {
        return Some(node.clone());
    }
    let (claim, _) = reader.get::<placement::Claim>(&server.id.consumer()).ok().flatten()?;
    claim.node(reader).ok().flatten().map(|node| node.name)
}

/// The same, plus the other end of its migration: a migrating server counts on both nodes.
pub(crate) fn nodes_of(reader: &Reader<'_>, server: &Server) -> Vec<String> {
    let migration = server.is_changing().then(|| Migration::open(reader, server.id).ok().flatten()).flatten();
    let node = node_of(reader, server);
    let other = migration.and_then(|(it, _)| it.other_node().map(str::to_owned)).filter(|it| Some(it) != node.as_ref());
    node.into_iter().chain(other).collect()
}

/// The placement of a server group's members, for scheduling another member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPlacement {
    /// The group's policy; empty if there is no group.
    pub policy: String,
    /// The number of members on each node. For affinity, only the group's home node if a member is there.
    pub members: BTreeMap<String, u32>,
    /// For anti-affinity: the maximum number of members per node.
    pub max_per_host: u32,
}

impl GroupPlacement {
    /// The members of the group `id`, except `own`.
    pub(crate) fn of(reader: &Reader<'_>, id: &str, own: Option<ServerId>) -> GroupPlacement {
        let Some((group, _)) = reader.get_by_text::<ServerGroup>(&id).ok().flatten() else {
            return GroupPlacement::default();
        };
        let all = reader.by::<Server>(BY_GROUP, id).filter_map(Result::ok);
        let mut members = BTreeMap::new();
        for (member, _) in all.filter(|(member, _)| Some(member.id) != own) {
            nodes_of(reader, &member).into_iter().for_each(|node| *members.entry(node).or_default() += 1);
        }
        if group.policy == "affinity" && members.contains_key(&group.home) {
            members.retain(|node, _| *node == group.home);
        }
        GroupPlacement { members, max_per_host: group.max_per_host.unwrap_or(1), policy: group.policy }
    }

    /// The other members of the group of `server`.
    pub fn of_server(reader: &Reader<'_>, server: &Server) -> GroupPlacement {
        server.group.as_ref().map(|group| GroupPlacement::of(reader, group, Some(server.id))).unwrap_or_default()
    }

    /// How many more members a node may have.
    pub(crate) fn free_slots(&self, node: &str) -> u32 {
        let present = self.members.get(node).copied().unwrap_or_default();
        match self.policy.as_str() {
            "anti-affinity" => self.max_per_host.saturating_sub(present),
            "affinity" if !self.members.is_empty() && present == 0 => 0,
            _ => u32::MAX,
        }
    }

    /// The hosts to pass to the scheduler. For anti-affinity, those that are full; for soft policies, one entry per
    /// member.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let is_soft = self.policy.starts_with("soft-");
        let all = self.members.iter().filter(|(node, _)| self.policy != "anti-affinity" || self.free_slots(node) == 0);
        let all = all.map(|(node, count)| (node, if is_soft { *count as usize } else { 1 }));
        all.flat_map(|(node, times)| std::iter::repeat_n(node.clone(), times)).collect()
    }
}

//! Where servers are: the node of one, and the nodes of those in a group.

use std::collections::BTreeMap;

use store::Reader;

use crate::group::ServerGroup;
use crate::migration::Migration;
use crate::server::{Server, ServerId};

/// Finds servers by node.
pub const BY_NODE: &str = "server by node";
/// Finds servers by server group.
pub const BY_GROUP: &str = "server by group";

/// Whether servers are on `node`.
pub fn has_servers(reader: &Reader<'_>, node: &str) -> bool {
    reader.keys_by(BY_NODE, node).next().is_some()
}

/// The node that a server is on or has claimed.
pub(crate) fn node_of(reader: &Reader<'_>, server: &Server) -> Option<String> {
    if let Some(node) = &server.node {
        return Some(node.clone());
    }
    let (claim, _) = reader.get::<placement::Claim>(&server.id.consumer()).ok().flatten()?;
    claim.node(reader).ok().flatten().map(|node| node.name)
}

/// The same, and the other end of its move: one that is moving counts at both.
pub(crate) fn nodes_of(reader: &Reader<'_>, server: &Server) -> Vec<String> {
    let moving = server.is_changing().then(|| Migration::open(reader, server.id).ok().flatten()).flatten();
    let node = node_of(reader, server);
    let other = moving.and_then(|(it, _)| it.other_node().map(str::to_owned)).filter(|it| Some(it) != node.as_ref());
    node.into_iter().chain(other).collect()
}

/// A server group as a further member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Neighbours {
    /// The group's policy; empty: there is no group.
    pub policy: String,
    /// How many of the members each node has: where affinity has gathered some, that node alone.
    pub members: BTreeMap<String, u32>,
    /// For anti-affinity: how many a node may have.
    pub max_per_host: u32,
}

impl Neighbours {
    /// Those that the group `id` has, but for `own`.
    pub(crate) fn of(reader: &Reader<'_>, id: &str, own: Option<ServerId>) -> Neighbours {
        let Some((group, _)) = reader.get::<ServerGroup>(&id).ok().flatten() else { return Neighbours::default() };
        let all = reader.by::<Server>(BY_GROUP, id).filter_map(Result::ok);
        let mut members = BTreeMap::new();
        for (member, _) in all.filter(|(member, _)| Some(member.id) != own) {
            nodes_of(reader, &member).into_iter().for_each(|node| *members.entry(node).or_default() += 1);
        }
        if group.policy == "affinity" && members.contains_key(&group.home) {
            members.retain(|node, _| *node == group.home);
        }
        Neighbours { members, max_per_host: group.max_per_host.unwrap_or(1), policy: group.policy }
    }

    /// Those that `server` has.
    pub(crate) fn of_server(reader: &Reader<'_>, server: &Server) -> Neighbours {
        server.group.as_ref().map(|group| Neighbours::of(reader, group, Some(server.id))).unwrap_or_default()
    }

    /// How many further members a node may have.
    pub(crate) fn room(&self, node: &str) -> u32 {
        let there = self.members.get(node).copied().unwrap_or_default();
        match self.policy.as_str() {
            "anti-affinity" => self.max_per_host.saturating_sub(there),
            "affinity" if !self.members.is_empty() && there == 0 => 0,
            _ => u32::MAX,
        }
    }

    /// The hosts that a scheduler has to know. Where members must be apart, those that may have no further one; where they would
    /// rather be, or together, one for each member.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let is_soft = self.policy.starts_with("soft-");
        let all = self.members.iter().filter(|(node, _)| self.policy != "anti-affinity" || self.room(node) == 0);
        let all = all.map(|(node, count)| (node, if is_soft { *count as usize } else { 1 }));
        all.flat_map(|(node, times)| std::iter::repeat_n(node.clone(), times)).collect()
    }
}

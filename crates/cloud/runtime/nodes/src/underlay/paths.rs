//! The places where nodes have found that traffic stops, each with its likely cause. Pure.

use placement::Node;

use super::facts::{FILTERED_BRIDGES, PATHS};

/// The path from a node to another one.
pub struct BrokenPath<'a> {
    /// The other node. `None`: the report only counts further paths.
    pub peer: Option<&'a str>,
    /// The finding, and what to check.
    pub text: String,
    /// Whether small packets are lost too.
    pub is_blocked: bool,
}

/// The paths that `node` reports. Its fact is a text for people, in the forms that all releases write.
pub fn list_broken_paths(node: &Node) -> Vec<BrokenPath<'_>> {
    let findings = node.facts.get(PATHS).into_iter().flat_map(|all| all.split("; "));
    findings.map(|finding| explain(&node.name, finding)).collect()
}

fn explain<'a>(node: &str, finding: &'a str) -> BrokenPath<'a> {
    let filtering = finding.strip_prefix("the firewall of ").and_then(|rest| rest.split(' ').next());
    let peer = filtering.or_else(|| finding.rsplit_once(" to ").map(|(_, peer)| peer));
    let is_blocked = !finding.starts_with("packets of ");
    let advice = match peer {
        None => "",
        Some(_) if filtering.is_some() => ". Open that port for the cell's hosts",
        Some(_) if is_blocked => ". A firewall on one of them, or between them, probably drops WireGuard's UDP port",
        Some(_) => ". A switch between them probably has an MTU below network.mtu, or a firewall drops fragments",
    };
    BrokenPath { peer, text: format!("from {node}: {finding}{advice}"), is_blocked }
}

/// Describes the bridges of `node` whose frames its firewall drops.
pub fn describe_filtered_bridges(node: &Node) -> Vec<String> {
    let describe = |bridge: &str| {
        format!(
            "the firewall of {} drops the packets that cross its bridge {bridge}, because br_netfilter sends them through its \
             forward chain. Accept them there; with ufw, run `ufw route allow in on {bridge} out on {bridge}`",
            node.name
        )
    };
    node.facts.get(FILTERED_BRIDGES).into_iter().flat_map(|all| all.split(',')).map(describe).collect()
}

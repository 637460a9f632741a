//! Members of the security groups that rules reference: one set per group and IP version, shared by all ports.
//!
//! Membership changes whenever a port appears on any node, so sets change far more often than rules. They are updated
//! per element, and rewritten only together with all rules.

use std::collections::BTreeSet;

use driver::{GroupId, Remote};
use ipnet::IpNet;

use super::braces;
use crate::error::NetError;
use crate::netlink::elements::{Change, Element};
use crate::netns;
use crate::plan::Plan;
use crate::sys::in_namespace;

/// The ranges of all sets.
pub(crate) type Members = BTreeSet<(GroupId, IpNet)>;

/// The desired contents of the sets.
pub(crate) fn all(plan: &Plan<'_>) -> Members {
    let of = |(group, ipv6)| ranges(plan, group, ipv6).into_iter().map(move |range| (group, range));
    named(plan).into_iter().flat_map(of).collect()
}

/// Atomically updates the sets of a network's namespace from `had` to `wanted`.
pub(crate) fn change(namespace: &str, had: &Members, wanted: &Members) -> Result<(), NetError> {
    let mut change = Change::of("mainstay");
    for (group, range) in had.difference(wanted) {
        change.delete(&set_name(*group, is_v6(range)), Element::range(*range));
    }
    for (group, range) in wanted.difference(had) {
        change.add(&set_name(*group, is_v6(range)), Element::range(*range));
    }
    in_namespace(&netns::path(namespace), || change.apply())
        .map_err(NetError::io(format!("update the security group members in {namespace}")))
}

/// The sets as text.
pub(super) fn sets(text: &mut String, plan: &Plan<'_>) {
    for (group, ipv6) in named(plan) {
        push_line!(text, "  set {} {{", set_name(group, ipv6));
        push_line!(text, "    type {}", if ipv6 { "ipv6_addr" } else { "ipv4_addr" });
        push_line!(text, "    flags interval");
        let ranges = ranges(plan, group, ipv6);
        if !ranges.is_empty() {
            push_line!(text, "    elements = {}", braces(ranges));
        }
        push_line!(text, "  }}");
    }
}

pub(super) fn set_name(group: GroupId, ipv6: bool) -> String {
    format!("group_v{}_{}", if ipv6 { 6 } else { 4 }, group.simple())
}

/// The groups that rules reference, each with whether it is for IPv6.
fn named(plan: &Plan<'_>) -> BTreeSet<(GroupId, bool)> {
    let rules = plan.ports.iter().filter(|port| port.state.secured).flat_map(|port| &port.state.rules);
    let group = |rule: &driver::Rule| match rule.remote {
        Remote::Group(group) => Some((group, rule.ipv6)),
        Remote::Any | Remote::Prefix(_) => None,
    };
    rules.filter_map(group).collect()
}

/// A group's members of one IP version, without nested ranges, because nft rejects overlaps. An unknown group is empty.
fn ranges(plan: &Plan<'_>, group: GroupId, ipv6: bool) -> Vec<IpNet> {
    let members = plan.groups.get(&group).into_iter().flat_map(|group| &group.members);
    IpNet::aggregate(&members.filter(|member| is_v6(member) == ipv6).map(IpNet::trunc).collect())
}

fn is_v6(range: &IpNet) -> bool {
    matches!(range, IpNet::V6(_))
}

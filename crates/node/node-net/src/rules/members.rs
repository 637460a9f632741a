//! Members of the security groups and address groups that rules reference: one set per group and IP version, shared by all ports.
//!
//! Membership changes whenever a port appears on any node, so sets change far more often than rules. They are updated
//! per element, and rewritten only together with all rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use driver::{GroupId, GroupState, MemberSet, Remote};
use ipnet::IpNet;

use super::braces;
use crate::error::NetError;
use crate::netlink::elements::{Change, Element};
use crate::netns;
use crate::plan::Plan;
use crate::sys::in_namespace;

type Groups = BTreeMap<GroupId, Arc<GroupState>>;
type Ranges = BTreeSet<(GroupId, IpNet)>;

/// The contents of all sets: for each, the fewest ranges that cover its members.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    sets: BTreeSet<(GroupId, bool)>,
    ranges: Ranges,
}

/// The elements to delete from and add to the sets.
#[derive(Debug, Default)]
pub(crate) struct SetChange {
    removed: Ranges,
    added: Ranges,
}

impl Members {
    pub(crate) fn of(plan: &Plan<'_>) -> Members {
        let sets = named(plan);
        let of =
            |&(group, ipv6): &(GroupId, bool)| ranges(plan.groups, group, ipv6).into_iter().map(move |it| (group, it));
        Members { ranges: sets.iter().flat_map(of).collect(), sets }
    }

    /// Advances from the groups `before` to the groups `now`, for the same rules.
    pub(crate) fn update(&mut self, before: &Groups, now: &Groups) -> SetChange {
        let (mut change, none) = (SetChange::default(), MemberSet::default());
        for &(group, ipv6) in &self.sets {
            let had = before.get(&group).map_or(&none, |group| &group.members);
            let has = now.get(&group).map_or(&none, |group| &group.members);
            let removed: Vec<IpNet> = had.difference(has).filter(|member| is_v6(member) == ipv6).collect();
            let added: Vec<IpNet> = has.difference(had).filter(|member| is_v6(member) == ipv6).collect();
            let mut set = SetEditor { group, ranges: &mut self.ranges, change: &mut change };
            if removed.iter().chain(&added).any(|member| member.prefix_len() < member.max_prefix_len()) {
                // Ranges are allowed address pairs or belong to address groups. They are few, and rarely change.
                ranges(before, group, ipv6).into_iter().for_each(|range| set.delete(range));
                ranges(now, group, ipv6).into_iter().for_each(|range| set.insert(range));
                continue;
            }
            let is_uncovered = |host: &IpNet| !has.ranges().any(|range| range.contains(host));
            removed.into_iter().filter(is_uncovered).for_each(|host| set.remove_host(host));
            added.into_iter().filter(is_uncovered).for_each(|host| set.add_host(host));
        }
        change
    }
}

/// Changes one set, and records the net effect.
struct SetEditor<'a> {
    group: GroupId,
    ranges: &'a mut Ranges,
    change: &'a mut SetChange,
}

/// The range that `range` is half of, and the other half.
fn parent_and_sibling(range: IpNet) -> Option<(IpNet, IpNet)> {
    let parent = range.supernet()?;
    Some((parent, parent.subnets(range.prefix_len()).ok()?.find(|half| *half != range)?))
}

impl SetEditor<'_> {
    fn insert(&mut self, range: IpNet) {
        let element = (self.group, range);
        if self.ranges.insert(element) && !self.change.removed.remove(&element) {
            self.change.added.insert(element);
        }
    }

    fn delete(&mut self, range: IpNet) {
        let element = (self.group, range);
        if self.ranges.remove(&element) && !self.change.added.remove(&element) {
            self.change.removed.insert(element);
        }
    }

    /// Adds an address, and merges the ranges that it completes.
    fn add_host(&mut self, mut range: IpNet) {
        while let Some((parent, sibling)) = parent_and_sibling(range)
            && self.ranges.contains(&(self.group, sibling))
        {
            self.delete(sibling);
            range = parent;
        }
        self.insert(range);
    }

    /// Removes an address, and splits the range that contains it.
    fn remove_host(&mut self, mut range: IpNet) {
        let mut remainder = Vec::new();
        while !self.ranges.contains(&(self.group, range)) {
            let Some((parent, sibling)) = parent_and_sibling(range) else { return };
            remainder.push(sibling);
            range = parent;
        }
        self.delete(range);
        remainder.into_iter().for_each(|range| self.insert(range));
    }
}

impl SetChange {
    pub(crate) fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.added.is_empty()
    }

    /// Atomically applies it to the sets of a network's namespace.
    pub(crate) fn apply(&self, namespace: &str) -> Result<(), NetError> {
        let mut change = Change::of("mainstay");
        for (group, range) in &self.removed {
            change.delete(&set_name(*group, is_v6(range)), Element::range(*range));
        }
        for (group, range) in &self.added {
            change.add(&set_name(*group, is_v6(range)), Element::range(*range));
        }
        in_namespace(&netns::path(namespace), || change.apply())
            .map_err(NetError::io(format!("update the security group members in {namespace}")))
    }
}

/// The sets as text.
pub(super) fn sets(text: &mut String, plan: &Plan<'_>) {
    for (group, ipv6) in named(plan) {
        push_line!(text, "  set {} {{", set_name(group, ipv6));
        push_line!(text, "    type {}", if ipv6 { "ipv6_addr" } else { "ipv4_addr" });
        push_line!(text, "    flags interval");
        let ranges = ranges(plan.groups, group, ipv6);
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
fn ranges(groups: &Groups, group: GroupId, ipv6: bool) -> Vec<IpNet> {
    let members = groups.get(&group).into_iter().flat_map(|group| group.members.iter());
    IpNet::aggregate(&members.filter(|member| is_v6(member) == ipv6).map(|member| member.trunc()).collect())
}

fn is_v6(range: &IpNet) -> bool {
    matches!(range, IpNet::V6(_))
}

#[cfg(test)]
mod tests {
    use driver::{Direction, NetworkState, Protocol, Rule};

    use super::*;
    use crate::tests::samples;

    fn network(members: &BTreeSet<String>) -> NetworkState {
        let mut network = samples::network(1);
        let remote = samples::group(&mut network, 1, &members.iter().map(String::as_str).collect::<Vec<_>>());
        let rule = |ipv6| Rule { remote, ..samples::rule(Direction::Ingress, ipv6, Protocol::Any) };
        samples::edit(&mut network, 0).rules = vec![rule(false), rule(true)];
        network
    }

    fn members_of(network: &NetworkState) -> Members {
        let numbers = crate::plan::number_ports(&BTreeMap::new(), &mut 3, &network.ports);
        Members::of(&Plan::of(network, &numbers).unwrap())
    }

    #[test]
    fn changed_sets_equal_sets_built_from_all_members() {
        let mut all = BTreeSet::new();
        let mut before = network(&all);
        let mut members = members_of(&before);
        for step in 0..200_u32 {
            let host = step * 7 % 32;
            let range = (step % 45 == 20).then(|| "10.0.0.9/29".to_owned());
            for member in [format!("10.0.0.{host}/32"), format!("fd00::{host:x}/128")].into_iter().chain(range) {
                if !all.remove(&member) {
                    all.insert(member);
                }
            }
            let (now, had) = (network(&all), members.ranges.clone());
            let change = members.update(&before.groups, &now.groups);
            assert_eq!(members, members_of(&now), "step {step}");
            assert_eq!((change.removed, change.added), (&had - &members.ranges, &members.ranges - &had));
            before = now;
        }
    }
}

//! Members of the security groups and address groups that rules reference, in sets that all ports share.
//!
//! Membership changes whenever a port appears on any node. The kernel's cost of changing an interval set grows with its
//! size, and `nft` loads all its elements. So single addresses are in a hash set, and only ranges in an interval set.

use std::collections::BTreeSet;
use std::net::IpAddr;

use driver::{GroupId, MemberSet};
use ipnet::IpNet;

use super::sets;
use crate::netlink::elements::{Change, Element};
use crate::netlink::octets;
use crate::plan::Plan;

/// The two sets of a group's members of one IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupSets {
    pub(super) group: GroupId,
    pub(super) ipv6: bool,
}

impl GroupSets {
    /// The names of the set of addresses, and of the set of ranges.
    pub(super) fn names(self) -> [String; 2] {
        let version = if self.ipv6 { 6 } else { 4 };
        ["hosts", "ranges"].map(|kind| format!("{kind}_v{version}_{}", self.group.simple()))
    }

    pub(super) fn declare(self, text: &mut String, plan: &Plan<'_>) {
        let [hosts, ranges] = self.names();
        let members = self.find_members(plan);
        let kind = if self.ipv6 { "type ipv6_addr" } else { "type ipv4_addr" };
        sets::declare(text, &hosts, kind, &self.select_hosts(members.iter()));
        sets::declare(text, &ranges, &format!("{kind}; flags interval"), &Vec::from_iter(self.merge_ranges(&members)));
    }

    /// Adds the changes of the members between two plans.
    pub(super) fn update(self, change: &mut Change<'_>, before: &Plan<'_>, now: &Plan<'_>) {
        let had = self.find_members(before);
        let has = self.find_members(now);
        let removed: Vec<IpNet> = had.difference(&has).collect();
        let added: Vec<IpNet> = has.difference(&had).collect();
        let [hosts, ranges] = self.names();
        if !removed.iter().chain(&added).all(is_host) {
            let had = self.merge_ranges(&had);
            let has = self.merge_ranges(&has);
            had.difference(&has).for_each(|range| change.delete(&ranges, Element::range(*range)));
            has.difference(&had).for_each(|range| change.add(&ranges, Element::range(*range)));
        }
        let encode = |address: IpAddr| Element::of(&[&octets(address)]);
        change.delete(&hosts, self.select_hosts(removed.into_iter()).into_iter().map(encode));
        change.add(&hosts, self.select_hosts(added.into_iter()).into_iter().map(encode));
    }

    /// An unknown group is empty.
    fn find_members(self, plan: &Plan<'_>) -> MemberSet {
        plan.groups.get(&self.group).map(|group| group.members.clone()).unwrap_or_default()
    }

    fn select_hosts(self, members: impl Iterator<Item = IpNet>) -> Vec<IpAddr> {
        members.filter(is_host).map(|member| member.addr()).filter(|address| address.is_ipv6() == self.ipv6).collect()
    }

    /// The ranges without nested ones, because the kernel rejects overlaps.
    fn merge_ranges(self, members: &MemberSet) -> BTreeSet<IpNet> {
        let ranges = members.ranges().filter(|range| range.addr().is_ipv6() == self.ipv6);
        IpNet::aggregate(&ranges.map(|range| range.trunc()).collect()).into_iter().collect()
    }
}

fn is_host(member: &IpNet) -> bool {
    member.prefix_len() == member.max_prefix_len()
}

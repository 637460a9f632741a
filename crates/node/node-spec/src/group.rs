//! The members of a security group that rules on the node refer to, and changes to them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use proto::agent::v1 as message;

use crate::VersionedState;
use crate::ids::GroupId;
use crate::message::{DecodeError, Result, bytes, decode_error, id, parse};
use crate::sorted_set::SortedSet;

/// The source addresses of a group's members across the cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupState {
    /// The group.
    pub id: GroupId,
    /// The members' IPv4 and IPv6 addresses.
    pub members: MemberSet,
}

/// Addresses and ranges. Copies share their unchanged parts, so they are cheap to make and to compare.
#[derive(Clone, Default)]
pub struct MemberSet {
    hosts_v4: SortedSet<u32>,
    hosts_v6: SortedSet<u128>,
    ranges: SortedSet<IpNet>,
}

/// The address of a member that is not a range.
fn host(member: IpNet) -> Option<IpAddr> {
    (member.prefix_len() == member.max_prefix_len()).then(|| member.addr())
}

fn joined(
    hosts_v4: impl Iterator<Item = u32>,
    hosts_v6: impl Iterator<Item = u128>,
    ranges: impl Iterator<Item = IpNet>,
) -> impl Iterator<Item = IpNet> {
    let hosts_v4 = hosts_v4.map(Ipv4Addr::from_bits).map(IpAddr::V4);
    hosts_v4.chain(hosts_v6.map(Ipv6Addr::from_bits).map(IpAddr::V6)).map(IpNet::from).chain(ranges)
}

impl MemberSet {
    /// IPv4 hosts, IPv6 hosts, then ranges, each in order.
    pub fn iter(&self) -> impl Iterator<Item = IpNet> {
        joined(self.hosts_v4.iter(), self.hosts_v6.iter(), self.ranges.iter())
    }

    /// The number of members.
    pub fn count(&self) -> usize {
        self.hosts_v4.count() + self.hosts_v6.count() + self.ranges.count()
    }

    /// The members that are more than one address.
    pub fn ranges(&self) -> impl Iterator<Item = IpNet> {
        self.ranges.iter()
    }

    /// Whether exactly this address or range is a member.
    pub fn contains(&self, member: IpNet) -> bool {
        match host(member) {
            Some(IpAddr::V4(address)) => self.hosts_v4.contains(address.to_bits()),
            Some(IpAddr::V6(address)) => self.hosts_v6.contains(address.to_bits()),
            None => self.ranges.contains(member),
        }
    }

    /// Adds a member, unless it is one.
    pub fn insert(&mut self, member: IpNet) {
        self.extend([member]);
    }

    /// Removes a member, if it is one.
    pub fn remove(&mut self, member: IpNet) {
        match host(member) {
            Some(IpAddr::V4(address)) => self.hosts_v4.remove(address.to_bits()),
            Some(IpAddr::V6(address)) => self.hosts_v6.remove(address.to_bits()),
            None => self.ranges.remove(member),
        }
    }

    /// The members that `other` lacks.
    pub fn difference<'a>(&'a self, other: &'a MemberSet) -> impl Iterator<Item = IpNet> {
        joined(
            self.hosts_v4.difference(&other.hosts_v4),
            self.hosts_v6.difference(&other.hosts_v6),
            self.ranges.difference(&other.ranges),
        )
    }
}

impl FromIterator<IpNet> for MemberSet {
    fn from_iter<I: IntoIterator<Item = IpNet>>(members: I) -> MemberSet {
        let mut set = MemberSet::default();
        set.extend(members);
        set
    }
}

impl Extend<IpNet> for MemberSet {
    fn extend<I: IntoIterator<Item = IpNet>>(&mut self, members: I) {
        let (mut v4, mut v6, mut ranges) = (Vec::new(), Vec::new(), Vec::new());
        for member in members {
            match host(member) {
                Some(IpAddr::V4(address)) => v4.push(address.to_bits()),
                Some(IpAddr::V6(address)) => v6.push(address.to_bits()),
                None => ranges.push(member),
            }
        }
        self.hosts_v4.insert_all(v4);
        self.hosts_v6.insert_all(v6);
        self.ranges.insert_all(ranges);
    }
}

// Every node decodes and logs every member, so hosts are converted as arrays, without an `IpNet` for each.
impl From<&MemberSet> for message::AddressSet {
    fn from(members: &MemberSet) -> message::AddressSet {
        let hosts_v4: Vec<_> = members.hosts_v4.to_vec().into_iter().map(u32::to_be_bytes).collect();
        let hosts_v6: Vec<_> = members.hosts_v6.to_vec().into_iter().map(u128::to_be_bytes).collect();
        message::AddressSet {
            hosts_v4: hosts_v4.into_flattened().into(),
            hosts_v6: hosts_v6.into_flattened().into(),
            ranges: members.ranges().map(|range| range.to_string()).collect(),
        }
    }
}

impl TryFrom<&message::AddressSet> for MemberSet {
    type Error = DecodeError;
    fn try_from(set: &message::AddressSet) -> Result<MemberSet> {
        let (hosts_v4, rest_v4) = set.hosts_v4.as_chunks::<4>();
        let (hosts_v6, rest_v6) = set.hosts_v6.as_chunks::<16>();
        if !rest_v4.is_empty() || !rest_v6.is_empty() {
            return Err(decode_error("group members that are not valid addresses"));
        }
        let mut members = set.ranges.iter().map(|range| parse::<IpNet>(range)).collect::<Result<MemberSet>>()?;
        members.hosts_v4.insert_all(hosts_v4.iter().copied().map(u32::from_be_bytes).collect());
        members.hosts_v6.insert_all(hosts_v6.iter().copied().map(u128::from_be_bytes).collect());
        Ok(members)
    }
}

impl PartialEq for MemberSet {
    fn eq(&self, other: &MemberSet) -> bool {
        self.difference(other).chain(other.difference(self)).next().is_none()
    }
}

impl Eq for MemberSet {}

impl fmt::Debug for MemberSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The state at `revision` of the addresses that have joined or left a group after `since`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupChange {
    /// The group.
    pub group: GroupId,
    /// The oldest revision of the group that it applies to; 0: `added` are all members.
    pub since: u64,
    /// The revision of the group afterwards.
    pub revision: u64,
    /// Members, some of which may be known already.
    pub added: MemberSet,
    /// Addresses that are not members.
    pub removed: MemberSet,
}

impl GroupChange {
    /// Whether `members` already reflect it.
    pub fn is_reflected_in(&self, members: &MemberSet) -> bool {
        self.added.iter().all(|member| members.contains(member))
            && !self.removed.iter().any(|member| members.contains(member))
    }

    /// Applies it to `members`.
    pub fn apply_to(&self, members: &mut MemberSet) {
        self.removed.iter().for_each(|member| members.remove(member));
        members.hosts_v4.insert_all(self.added.hosts_v4.to_vec());
        members.hosts_v6.insert_all(self.added.hosts_v6.to_vec());
        members.ranges.insert_all(self.added.ranges.to_vec());
    }

    /// The whole group, if this lists all members.
    pub fn as_complete(&self) -> Option<VersionedState<GroupState>> {
        let group = || GroupState { id: self.group, members: self.added.clone() };
        (self.since == 0).then(|| VersionedState::new(self.revision, group()))
    }
}

impl From<&GroupChange> for message::MemberUpdate {
    fn from(change: &GroupChange) -> message::MemberUpdate {
        let set = |members: &MemberSet| (members.count() > 0).then(|| members.into());
        message::MemberUpdate {
            group: bytes(change.group.as_uuid()),
            since: change.since,
            revision: change.revision,
            added: set(&change.added),
            removed: set(&change.removed),
        }
    }
}

impl TryFrom<message::MemberUpdate> for GroupChange {
    type Error = DecodeError;
    fn try_from(update: message::MemberUpdate) -> Result<GroupChange> {
        Ok(GroupChange {
            group: GroupId::from_uuid(id(&update.group)?),
            since: update.since,
            revision: update.revision,
            added: MemberSet::try_from(&update.added.unwrap_or_default())?,
            removed: MemberSet::try_from(&update.removed.unwrap_or_default())?,
        })
    }
}

impl From<&VersionedState<GroupState>> for message::GroupState {
    fn from(group: &VersionedState<GroupState>) -> message::GroupState {
        let message::AddressSet { hosts_v4, hosts_v6, ranges } = (&group.value.members).into();
        let id = bytes(group.value.id.as_uuid());
        message::GroupState { id, revision: group.revision, hosts_v4, hosts_v6, ranges }
    }
}

impl TryFrom<message::GroupState> for VersionedState<GroupState> {
    type Error = DecodeError;
    fn try_from(group: message::GroupState) -> Result<VersionedState<GroupState>> {
        let set = message::AddressSet { hosts_v4: group.hosts_v4, hosts_v6: group.hosts_v6, ranges: group.ranges };
        let members = MemberSet::try_from(&set)?;
        Ok(VersionedState::new(group.revision, GroupState { id: GroupId::from_uuid(id(&group.id)?), members }))
    }
}

//! The requirements of a request.

use std::collections::BTreeMap;

use ipnet::IpNet;

use crate::groups::RequestGroup;
use crate::input::Id;

/// The requirements on a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// Amounts by resource class.
    pub resources: BTreeMap<String, u64>,
    /// Requirements that different child providers must meet.
    pub groups: Vec<RequestGroup>,
    /// Only this availability zone.
    pub zone: Option<String>,
    /// Only this host.
    pub host: Option<String>,
    /// Hosts that must not be chosen.
    pub excluded: Vec<String>,
    /// The physical networks that the host must have.
    pub physical_networks: Vec<String>,
    /// Whether the host must tag frames on one of them.
    pub needs_vlans: bool,
    /// Whether spare hosts are eligible.
    pub may_use_spare: bool,
    /// The server group, if it is in one.
    pub group: Option<Group>,
    /// Hosts to avoid because of the `different_host` hint.
    pub different_host: Vec<String>,
    /// If given, only these hosts: those of the servers in the `same_host` hint.
    pub same_host: Option<Vec<String>>,
    /// If given, only hosts whose address is in this range.
    pub near: Option<IpNet>,
    /// Traits that the host must have.
    pub required: Vec<String>,
    /// Traits that it must not have.
    pub forbidden: Vec<String>,
    /// The host must be in at least one aggregate of each list.
    pub member_of: Vec<Vec<Id>>,
    /// Requirements on the metadata of the host's aggregates, in Nova's syntax: see [`crate::hosts::specs`].
    pub aggregate_specs: BTreeMap<String, String>,
    /// The project of the server.
    pub project: String,
    /// The content hash of its image.
    pub image: String,
    /// The maximum number of hosts to return.
    pub limit: usize,
    /// Its subject: determines the point on the ring, and breaks ties.
    pub subject: u64,
}

/// A server group, as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its policy.
    pub policy: GroupPolicy,
    /// The hosts of the other members, possibly once per member. For anti-affinity, only the hosts that allow no
    /// further member.
    pub hosts: Vec<String>,
}

/// The policy of a server group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupPolicy {
    /// All on one host.
    Affinity,
    /// No more on a host than the group allows: usually one.
    AntiAffinity,
    /// On as few hosts as possible.
    SoftAffinity,
    /// On as many hosts as possible.
    SoftAntiAffinity,
}

impl GroupPolicy {
    /// Parses Nova's policy name.
    pub fn named(word: &str) -> Option<GroupPolicy> {
        match word {
            "affinity" => Some(GroupPolicy::Affinity),
            "anti-affinity" => Some(GroupPolicy::AntiAffinity),
            "soft-affinity" => Some(GroupPolicy::SoftAffinity),
            "soft-anti-affinity" => Some(GroupPolicy::SoftAntiAffinity),
            _ => None,
        }
    }
}

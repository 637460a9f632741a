//! Candidate requests, in the terms of the placement API.

use std::collections::{BTreeMap, BTreeSet};

use placement::{ProviderId, ResourceClass};
use world::ids::uuid::Uuid;

/// A request for allocation candidates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CandidateRequest {
    /// The request groups. At least one requests resources.
    pub groups: Vec<Group>,
    /// Whether single-provider groups must use different providers (`group_policy=isolate`).
    pub isolate: bool,
    /// Traits that the root of the tree must have.
    pub root_required: BTreeSet<String>,
    /// Traits that it must not have.
    pub root_forbidden: BTreeSet<String>,
    /// For each of these sets of groups, one of their providers must be an ancestor of all the others.
    pub same_subtree: Vec<BTreeSet<usize>>,
    /// Whether a candidate may use several providers of one tree.
    pub nested: bool,
    /// The maximum number of candidates. `None`: all.
    pub limit: Option<usize>,
}

/// A request group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Whether classes and traits may be spread over several providers (the unsuffixed group). Otherwise one provider
    /// supplies everything. There is at most one such group.
    pub spread: bool,
    /// The amount of each class.
    pub resources: BTreeMap<ResourceClass, u64>,
    /// At least one trait of each set is required.
    pub required: Vec<BTreeSet<String>>,
    /// Traits that no provider of the group may have.
    pub forbidden: BTreeSet<String>,
    /// At least one aggregate of each set is required.
    pub member_of: Vec<BTreeSet<Uuid>>,
    /// Aggregates that no provider of the group may be in.
    pub not_member_of: BTreeSet<Uuid>,
    /// The provider must be in the same tree as this one.
    pub in_tree: Option<ProviderId>,
}

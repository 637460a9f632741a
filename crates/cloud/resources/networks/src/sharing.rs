//! The networks and groups that RBAC policies share with a project. [`crate::policy`] changes the policies.

use std::str::FromStr;

use store::Reader;

use crate::keys::{self, PolicyTerm};
use crate::name::{AddressGroupId, GroupId, NetworkId, ProjectId};
use crate::record::address_group::AddressGroup;
use crate::record::group::SecurityGroup;
use crate::record::network::Network;
use crate::record::policy::{Object, Target};

pub(crate) fn has(reader: &Reader<'_>, object: Object, target: &Target) -> bool {
    reader.keys_by(keys::POLICIES, &PolicyTerm::Share(object, target).text()).next().is_some()
}

pub(crate) fn is_shared(reader: &Reader<'_>, object: Object, project: &ProjectId) -> bool {
    has(reader, object, &Target::Project(project.clone())) || has(reader, object, &Target::All)
}

/// Whether a network is shared with `project`, regardless of ownership.
pub fn is_network_shared(reader: &Reader<'_>, network: &Network, project: &ProjectId) -> bool {
    network.shared || is_shared(reader, Object::Network(network.id), project)
}

/// The same for a group.
pub(crate) fn is_group_shared(reader: &Reader<'_>, group: &SecurityGroup, project: &ProjectId) -> bool {
    is_shared(reader, Object::SecurityGroup(group.id), project)
}

/// The same for an address group.
pub(crate) fn is_address_group_shared(reader: &Reader<'_>, group: &AddressGroup, project: &ProjectId) -> bool {
    is_shared(reader, Object::AddressGroup(group.id), project)
}

fn ids<I: FromStr>(reader: &Reader<'_>, prefix: &str) -> Vec<I> {
    let terms = reader.terms_under(keys::POLICIES, prefix, (None, None));
    terms.filter_map(|(term, _)| term.strip_prefix(prefix)?.parse().ok()).collect()
}

/// The networks that policies share with `project`, excluding those shared with all projects.
pub fn networks_for(reader: &Reader<'_>, project: &ProjectId) -> Vec<NetworkId> {
    ids(reader, &keys::networks_for(&Target::Project(project.clone())))
}

/// The address groups that policies share with `project`, or with every project.
pub fn address_groups_for(reader: &Reader<'_>, project: &ProjectId) -> Vec<AddressGroupId> {
    let targets = [Target::Project(project.clone()), Target::All];
    targets.iter().flat_map(|target| ids(reader, &keys::address_groups_for(target))).collect()
}

/// The groups that policies share with `project`, or with every project.
pub fn groups_for(reader: &Reader<'_>, project: &ProjectId) -> Vec<GroupId> {
    let targets = [Target::Project(project.clone()), Target::All];
    targets.iter().flat_map(|target| ids(reader, &keys::groups_for(target))).collect()
}

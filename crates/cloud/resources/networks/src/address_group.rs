//! Address groups: named sets of address ranges, which security group rules use as their remote end.
//!
//! Nodes receive the ranges separately from the rules ([`crate::affected`]), so a change of the ranges rewrites neither
//! a security group nor a port.

use std::collections::BTreeSet;

use ipnet::IpNet;
use store::Record;
use store::list_index::id_in;

use crate::error::{GroupError, NetError};
use crate::keys::{self, GroupTerm};
use crate::kind::{NetResourceKind, Resource};
use crate::name::{AddressGroupId, ProjectId};
use crate::plan::{self, Plan};
use crate::policy::{self, Object};
use crate::standard::{OwnedResource, Standard};

pub use crate::record::address_group::AddressGroup;

/// Maximum ranges per group. A node loads them with every change of a network's rules.
pub const ADDRESSES_MAX: usize = 1000;
/// Maximum ranges that an error message lists.
const LISTED_MAX: usize = 10;

/// An address group to create.
#[derive(Clone, Debug, Default)]
pub struct NewAddressGroup {
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Its ranges. Host bits and duplicates are dropped.
    pub addresses: Vec<IpNet>,
}

fn normalized(ranges: &[IpNet]) -> BTreeSet<IpNet> {
    ranges.iter().map(IpNet::trunc).collect()
}

pub(crate) fn check_size(group: &AddressGroup) -> Result<(), NetError> {
    if group.addresses.len() <= ADDRESSES_MAX {
        return Ok(());
    }
    Err(NetError::Invalid(format!("An address group has at most {ADDRESSES_MAX} addresses: use further groups.")))
}

/// The first of `ranges` as text. `None` if there are none.
fn listed<'a>(ranges: impl Iterator<Item = &'a IpNet>) -> Option<String> {
    let first: Vec<String> = ranges.take(LISTED_MAX).map(ToString::to_string).collect();
    (!first.is_empty()).then(|| first.join(", "))
}

/// Creates an address group.
pub fn create(plan: &mut Plan<'_>, new: NewAddressGroup) -> Result<AddressGroup, NetError> {
    let project = plan.requester.owner_of_new(new.project)?;
    let group = AddressGroup {
        id: AddressGroupId::from_uuid(plan.draw_id()),
        standard: Standard::new(new.name, new.description, project, plan.now()),
        addresses: normalized(&new.addresses),
    };
    check_size(&group)?;
    plan.txn.create(group.key(), group.encode());
    Ok(group)
}

fn edit(
    plan: &mut Plan<'_>,
    id: AddressGroupId,
    change: impl FnOnce(&mut AddressGroup) -> Result<(), NetError>,
) -> Result<AddressGroup, NetError> {
    let (mut group, revision) = plan::owned::<AddressGroup>(plan.reader, plan.requester, &id)?;
    change(&mut group)?;
    plan.save(&mut group, revision);
    Ok(group)
}

/// Renames or describes an address group.
pub fn update(
    plan: &mut Plan<'_>,
    id: AddressGroupId,
    name: Option<String>,
    description: Option<String>,
) -> Result<AddressGroup, NetError> {
    edit(plan, id, |group| {
        if let Some(name) = name {
            group.standard.name = name;
        }
        if let Some(description) = description {
            group.standard.description = description;
        }
        Ok(())
    })
}

/// Adds ranges, none of which the group may have.
pub fn add_addresses(plan: &mut Plan<'_>, id: AddressGroupId, ranges: &[IpNet]) -> Result<AddressGroup, NetError> {
    let added = normalized(ranges);
    edit(plan, id, |group| {
        if let Some(addresses) = listed(added.intersection(&group.addresses)) {
            return Err(GroupError::AddressesExist { group: id, addresses }.into());
        }
        group.addresses.extend(added);
        check_size(group)
    })
}

/// Removes ranges, all of which the group must have.
pub fn remove_addresses(plan: &mut Plan<'_>, id: AddressGroupId, ranges: &[IpNet]) -> Result<AddressGroup, NetError> {
    let removed = normalized(ranges);
    edit(plan, id, |group| {
        if let Some(addresses) = listed(removed.difference(&group.addresses)) {
            return Err(GroupError::AddressesMissing { group: id, addresses }.into());
        }
        group.addresses.retain(|range| !removed.contains(range));
        Ok(())
    })
}

/// Deletes an address group that no rule refers to, with its RBAC policies.
pub fn delete(plan: &mut Plan<'_>, id: AddressGroupId) -> Result<(), NetError> {
    let (group, revision) = plan::owned::<AddressGroup>(plan.reader, plan.requester, &id)?;
    // A concurrent rule that refers to the group changes this counter.
    plan.require_unchanged(Resource::SecurityRule.use_key(group.owner()));
    let term = GroupTerm::RemoteAddresses(id).text();
    if let Some(user) = plan.reader.keys_by(keys::GROUPS, &term).next().map(id_in) {
        let by = format!("a rule of the security group {user} refers to it; delete the rule first");
        return Err(NetError::in_use(NetResourceKind::AddressGroup, &id, by));
    }
    policy::delete_with_object(plan, Object::AddressGroup(id))?;
    plan.txn.remove(group.key(), revision);
    Ok(())
}

/// Requires that a rule of `project` may refer to the group, until the plan is committed.
pub(crate) fn require_usable(plan: &mut Plan<'_>, id: AddressGroupId, project: &ProjectId) -> Result<(), NetError> {
    let found = plan.reader.shared::<AddressGroup>(&id)?.filter(|(group, _)| {
        group.owner() == project || plan.requester.owns(group.owner()) || group.is_shared_with(plan.reader, project)
    });
    let (group, revision) = found.ok_or_else(|| NetError::missing(NetResourceKind::AddressGroup, &id))?;
    if group.owner() == project {
        plan.txn.exists(AddressGroup::key_of(&id));
    } else {
        // It must still be shared, and a concurrent deletion or unsharing must notice the new rule.
        plan.txn.unchanged(AddressGroup::key_of(&id), revision);
        plan.txn.add(Resource::SecurityRule.use_key(group.owner()), 0, None);
    }
    Ok(())
}

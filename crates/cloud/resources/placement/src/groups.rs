//! Claims of request groups: each is allocated from a different child provider of the node.

use std::collections::BTreeMap;

use proto::placement::state::v1 as stored;
pub use scheduler_core::RequestGroup;
use scheduler_core::groups::assign_providers;
use store::{DecodeError, Reader, Record, Txn};

use crate::claim::{Allocations, Claim, ClaimError, ConsumerId, Manifest, delta};
use crate::provider::{self, Provider, ProviderId, ResourceClass, generation_key, used_key};
use crate::tree;

/// The share of a claim that belongs to one request group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupAllocation {
    /// The group's name.
    pub name: String,
    /// The provider.
    pub provider: ProviderId,
    /// The amounts.
    pub resources: BTreeMap<ResourceClass, u64>,
}

impl GroupAllocation {
    pub(crate) fn to_stored(&self) -> stored::GroupAllocation {
        let provider = provider::bytes(self.provider.as_uuid());
        stored::GroupAllocation { name: self.name.clone(), provider, resources: self.resources.clone() }
    }

    pub(crate) fn from_stored(stored: stored::GroupAllocation) -> Result<GroupAllocation, String> {
        let provider = ProviderId::from_uuid(provider::uuid(&stored.provider)?);
        Ok(GroupAllocation { name: stored.name, provider, resources: stored.resources })
    }
}

impl Claim {
    /// The same claim with these groups in addition.
    #[must_use]
    pub fn with_groups(mut self, groups: Vec<GroupAllocation>) -> Claim {
        add(&mut self.allocations, &groups);
        self.groups.extend(groups);
        self
    }

    /// Removes its groups and their allocations, and returns them.
    pub fn take_groups(&mut self) -> Vec<GroupAllocation> {
        let groups = std::mem::take(&mut self.groups);
        for group in &groups {
            let Some(amounts) = self.allocations.get_mut(&group.provider) else { continue };
            for (class, amount) in &mut *amounts {
                *amount = amount.saturating_sub(group.resources.get(class).copied().unwrap_or(0));
            }
            amounts.retain(|_, amount| *amount > 0);
            if amounts.is_empty() {
                self.allocations.remove(&group.provider);
            }
        }
        groups
    }

    /// The amounts outside its groups, summed over all providers.
    pub fn ungrouped(&self) -> BTreeMap<ResourceClass, u64> {
        let mut rest = self.clone();
        rest.take_groups();
        rest.total()
    }

    /// Whether it has exactly these groups, in this order.
    pub fn has_groups(&self, groups: &[RequestGroup]) -> bool {
        let is_same = |(own, group): (&GroupAllocation, &RequestGroup)| {
            let amounts = group.amounts(|class, amount| own.resources.get(class) == Some(&amount));
            own.name == group.name && amounts.is_ok_and(|amounts| amounts.len() == own.resources.len())
        };
        self.groups.len() == groups.len() && self.groups.iter().zip(groups).all(is_same)
    }
}

fn add(allocations: &mut Allocations, groups: &[GroupAllocation]) {
    for group in groups {
        for (class, amount) in &group.resources {
            *allocations.entry(group.provider).or_default().entry(class.clone()).or_default() += amount;
        }
    }
}

impl Manifest<'_> {
    /// Selects a different descendant of `root` for each of `groups`, beside the earlier claims. The least allocated
    /// providers are preferred.
    ///
    /// # Errors
    /// If the groups do not fit.
    pub fn select(&self, root: ProviderId, groups: &[RequestGroup]) -> Result<Vec<GroupAllocation>, ClaimError> {
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let has = |part: &Provider, class: &str, amount: u64| self.check_capacity(part, class, amount).is_ok();
        choose(&parts(self.reader, root)?, groups, has).map_err(|group| shortage(self.reader, root, group))
    }

    /// [`Manifest::select`], with the `planned` provider of each group if all of them still fit. Another choice could
    /// take the NUMA cell that the plan has set aside for a later server.
    ///
    /// # Errors
    /// If the groups do not fit.
    pub fn select_planned(
        &self,
        root: ProviderId,
        groups: &[RequestGroup],
        planned: &[ProviderId],
    ) -> Result<Vec<GroupAllocation>, ClaimError> {
        if groups.is_empty() || planned.len() != groups.len() {
            return self.select(root, groups);
        }
        let mut unused = parts(self.reader, root)?;
        let has = |part: &Provider, class: &str, amount: u64| self.check_capacity(part, class, amount).is_ok();
        let mut allocate = |group: &RequestGroup, id: &ProviderId| {
            let at = unused.iter().position(|part| part.id == *id)?;
            choose(&[unused.swap_remove(at)], std::slice::from_ref(group), has).ok()?.pop()
        };
        let allocations: Option<Vec<_>> = groups.iter().zip(planned).map(|(group, id)| allocate(group, id)).collect();
        allocations.map_or_else(|| self.select(root, groups), Ok)
    }
}

/// Adds to `txn` the replacement of the groups in the claim of `consumer`. The new ones may use the same providers.
///
/// # Errors
/// If they do not fit.
pub fn replace(
    reader: &Reader<'_>,
    consumer: ConsumerId,
    groups: &[GroupAllocation],
    txn: &mut Txn,
) -> Result<(), ClaimError> {
    let Some((mut claim, revision)) = reader.get::<Claim>(&consumer)? else { return Ok(()) };
    let old = claim.take_groups();
    let mut differences = BTreeMap::<ProviderId, BTreeMap<&str, i64>>::new();
    for (group, sign) in old.iter().map(|group| (group, -1_i64)).chain(groups.iter().map(|group| (group, 1))) {
        for (class, amount) in &group.resources {
            *differences.entry(group.provider).or_default().entry(class.as_str()).or_default() += sign * delta(*amount);
        }
    }
    for (id, mut classes) in differences {
        classes.retain(|_, difference| *difference != 0);
        if classes.is_empty() {
            continue;
        }
        let (provider, provider_revision) = reader.get::<Provider>(&id)?.ok_or(ClaimError::NoProvider(id))?;
        for (class, difference) in classes {
            let capacity = (difference > 0)
                .then(|| Manifest::new(reader).check_capacity(&provider, class, difference.unsigned_abs()));
            txn.add(used_key(id, class), difference, capacity.transpose()?);
        }
        txn.unchanged(provider.key(), provider_revision).add(generation_key(id), 1, None);
    }
    let claim = Claim { changes: claim.changes + 1, ..claim }.with_groups(groups.to_vec());
    txn.replace(claim.key(), revision, claim.encode());
    Ok(())
}

/// How many of `most` claims of `groups` fit under `root`, and why one more does not.
///
/// # Errors
/// If a provider cannot be read.
pub fn count(
    reader: &Reader<'_>,
    root: ProviderId,
    groups: &[RequestGroup],
    most: u32,
) -> Result<(u32, Option<ClaimError>), DecodeError> {
    if groups.is_empty() {
        return Ok((most, None));
    }
    let (parts, mut planned) = (parts(reader, root)?, Allocations::new());
    for count in 0..most {
        let has = |part: &Provider, class: &str, amount: u64| {
            let planned = planned.get(&part.id).and_then(|amounts| amounts.get(class)).copied().unwrap_or(0);
            let used = reader.counter(&used_key(part.id, class)) + planned;
            part.inventories.get(class).is_some_and(|it| it.allows(amount) && used + amount <= it.capacity())
        };
        match choose(&parts, groups, has) {
            Ok(chosen) => add(&mut planned, &chosen),
            Err(group) => return Ok((count, Some(shortage(reader, root, group)))),
        }
    }
    Ok((most, None))
}

/// The descendants of `root`, least allocated first.
fn parts(reader: &Reader<'_>, root: ProviderId) -> Result<Vec<Provider>, DecodeError> {
    let mut parts: Vec<Provider> = tree::descendants(reader, root)?.into_iter().map(|(part, _)| part).collect();
    let used =
        |part: &Provider| part.inventories.keys().map(|class| reader.counter(&used_key(part.id, class))).sum::<u64>();
    parts.sort_by_cached_key(|part| (used(part), part.name.clone()));
    Ok(parts)
}

/// The allocation of each group, or a group that does not fit.
fn choose<'a>(
    parts: &[Provider],
    groups: &'a [RequestGroup],
    has: impl Fn(&Provider, &str, u64) -> bool,
) -> Result<Vec<GroupAllocation>, &'a RequestGroup> {
    let supply = |group: &RequestGroup, part: &Provider| {
        let amounts = group.amounts(|class, amount| has(part, class, amount)).ok()?;
        group.required.iter().all(|name| part.traits.contains(name)).then(|| GroupAllocation {
            name: group.name.clone(),
            provider: part.id,
            resources: amounts.into_iter().map(|(class, amount)| (class.to_owned(), amount)).collect(),
        })
    };
    let fitting = |group: &RequestGroup| (0..parts.len()).filter(|at| supply(group, &parts[*at]).is_some()).collect();
    let candidates: Vec<Vec<usize>> = groups.iter().map(fitting).collect();
    let chosen = assign_providers(groups, &candidates, |at, name| parts[at].traits.iter().any(|own| own == name))
        .map_err(|group| &groups[group])?;
    groups.iter().zip(chosen).map(|(group, at)| supply(group, &parts[at]).ok_or(group)).collect()
}

fn shortage(reader: &Reader<'_>, root: ProviderId, group: &RequestGroup) -> ClaimError {
    match reader.get::<Provider>(&root) {
        Ok(Some((node, _))) => {
            let (provider, (class, wanted)) = (format!("{}, for {},", node.name, group.name), group.main_amount());
            ClaimError::NoCapacity { provider, class: class.to_owned(), free: 0, wanted }
        }
        Ok(None) => ClaimError::NoProvider(root),
        Err(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use world::ids::uuid::Uuid;

    use super::*;
    use crate::HolderId;

    #[test]
    fn groups_are_stored_and_separable() {
        let (uuid, amounts) =
            (Uuid::from_u128, |class: &str, amount: u64| BTreeMap::from([(class.to_owned(), amount)]));
        let takes = Allocations::from([(ProviderId::from_uuid(uuid(1)), amounts("DISK_GB", 5))]);
        let (consumer, holder) = (ConsumerId::from_uuid(uuid(2)), HolderId::from_uuid(uuid(3)));
        let plain = Claim::of_operation(consumer, holder, takes, "p".into(), "u".into());
        let provider = ProviderId::from_uuid(uuid(4));
        let group = GroupAllocation { name: "gpu".into(), provider, resources: amounts("PGPU", 1) };
        let mut claim = plain.clone().with_groups(vec![group.clone()]);
        assert_eq!(Claim::decode(&claim.encode()).as_ref(), Ok(&claim));
        assert_eq!((claim.total().len(), claim.ungrouped()), (2, amounts("DISK_GB", 5)));
        assert!(claim.has_groups(&[RequestGroup::unit("gpu", "PGPU")]));
        assert!(!claim.has_groups(&[RequestGroup::unit("gpu", "FPGA")]) && !claim.has_groups(&[]));
        assert_eq!((claim.take_groups(), claim), (vec![group], plain));
    }
}

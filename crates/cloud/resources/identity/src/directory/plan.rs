//! The changes that make a domain's records match a directory. Pure.
//!
//! Records are never deleted: a user that has left is disabled, and a group loses its members. Role assignments therefore
//! survive a mistake in the directory.

use std::collections::{BTreeMap, BTreeSet};

use auth::{DomainId, GroupId, UserId};

use super::content::{Baseline, DirectoryUser, Snapshot, qualify};
use crate::privilege::{ADMIN, is_bootstrap_name};
use crate::record::{Group, Membership, Source, User};

/// One change. A plan has them in this order: revocations first, and each change after those that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Disables a user, and revokes its tokens.
    Disable(UserId),
    /// Removes a user from a group.
    RemoveMember(Membership),
    /// Enables a user, without its earlier credentials and trusts.
    Enable(UserId),
    /// Renames a user whose name another one needs.
    ReleaseUserName(UserId),
    /// Creates a user, or updates its attributes.
    PutUser(DirectoryUser),
    /// Renames a group whose name another one needs.
    ReleaseGroupName(GroupId),
    /// Creates or updates a group.
    PutGroup(Group),
    /// Adds a user to a group.
    AddMember(Membership),
}

impl Change {
    /// Whether it ends access.
    pub fn is_revocation(&self) -> bool {
        matches!(self, Change::Disable(_) | Change::RemoveMember(_))
    }

    /// Whether it concerns a user or group that has no record yet, and so cannot undo a revocation.
    pub fn is_first_import(&self, baseline: &Baseline) -> bool {
        match self {
            Change::PutUser(DirectoryUser { id: user, .. }) | Change::AddMember(Membership { user, .. }) => {
                !baseline.users.contains_key(user)
            }
            Change::PutGroup(group) => !baseline.groups.contains_key(&group.id),
            Change::Disable(_)
            | Change::RemoveMember(_)
            | Change::Enable(_)
            | Change::ReleaseUserName(_)
            | Change::ReleaseGroupName(_) => false,
        }
    }
}

/// Whether so many of the `known` entries have vanished at once that a lost permission is the likelier cause. A server
/// responds alike for a hidden entry and for a deleted one.
pub fn is_mass_loss(vanished: usize, known: usize) -> bool {
    let in_small_directory = (known * 2 / 5).clamp(1, 10);
    let in_large_directory = (known / 10).min(500);
    vanished > in_small_directory.max(in_large_directory)
}

/// The directory's users that have access.
pub fn list_enabled(baseline: &Baseline) -> impl Iterator<Item = &User> {
    baseline.users.values().filter(|user| user.source == Source::Directory && user.enabled)
}

/// The groups that had members, and are now absent or show none, although some of those users are still enabled.
///
/// A hidden attribute empties all groups. While another group shows members, an empty group is therefore believed.
pub fn find_emptied(baseline: &Baseline, snapshot: &Snapshot) -> BTreeSet<GroupId> {
    let is_present = |id: &GroupId| snapshot.shows_members && snapshot.groups.contains_key(id);
    let is_active = |id: &UserId| snapshot.users.get(id).is_some_and(|user| user.enabled != Some(false));
    let lost = baseline.members.iter().filter(|(id, members)| !is_present(id) && members.iter().any(is_active));
    let is_empty = |id: &&GroupId| snapshot.groups.get(*id).is_none_or(|group| group.members.is_empty());
    lost.map(|(id, _)| id).filter(is_empty).cloned().collect()
}

/// The users and groups whose absence from a snapshot is not believed.
#[derive(Debug, Default)]
pub struct RetainedEntries {
    /// These users stay enabled, and in their groups.
    pub users: BTreeSet<UserId>,
    /// These groups retain their members.
    pub groups: BTreeSet<GroupId>,
}

/// The inputs of a plan.
pub struct Planner<'a> {
    /// The domain.
    pub domain: &'a DomainId,
    /// Its records.
    pub baseline: &'a Baseline,
    /// The directory's entries.
    pub snapshot: &'a Snapshot,
    /// `None`: the snapshot has the entries of one login, so an absence means nothing.
    pub retained: Option<&'a RetainedEntries>,
}

impl Planner<'_> {
    /// The changes; none if the records match.
    pub fn plan(&self) -> Vec<Change> {
        let mut changes = self.retained.map(|retained| self.plan_revocations(retained)).unwrap_or_default();
        let disabled = self.baseline.users.values().filter(|user| !user.enabled);
        let is_enabled = |user: &&User| self.snapshot.users.get(&user.id).is_some_and(|it| it.enabled == Some(true));
        changes.extend(disabled.filter(is_enabled).map(|user| Change::Enable(user.id.clone())));
        changes.extend(self.plan_users());
        changes.extend(self.plan_groups());
        for group in self.snapshot.groups.values() {
            let stored = self.baseline.members.get(&group.id).map(Vec::as_slice).unwrap_or_default();
            changes.extend(subtract(&group.id, &group.members, stored).map(Change::AddMember));
        }
        changes
    }

    fn plan_revocations(&self, retained: &RetainedEntries) -> Vec<Change> {
        let has_left = |user: &&User| match self.snapshot.users.get(&user.id) {
            Some(found) => found.enabled == Some(false),
            None => !retained.users.contains(&user.id),
        };
        let mut changes: Vec<_> =
            list_enabled(self.baseline).filter(has_left).map(|user| Change::Disable(user.id.clone())).collect();
        for (id, stored) in &self.baseline.members {
            let found = self.snapshot.groups.get(id);
            let may_contain_retained = !retained.groups.is_empty() && found.is_some_and(|it| it.has_other_members);
            if !retained.groups.contains(id) && !may_contain_retained {
                let removed = subtract(id, stored, found.map(|it| it.members.as_slice()).unwrap_or_default());
                changes.extend(removed.filter(|it| !retained.users.contains(&it.user)).map(Change::RemoveMember));
            }
        }
        changes
    }

    fn may_rename(&self, source: Source) -> bool {
        source == Source::Directory && self.retained.is_some()
    }

    fn plan_users(&self) -> Vec<Change> {
        let is_stored = |user: &DirectoryUser| {
            let stored = self.baseline.users.get(&user.id);
            stored
                .is_some_and(|it| it.name == user.name && it.email == user.email && it.description == user.description)
        };
        let changed: Vec<_> = self.snapshot.users.values().filter(|user| !is_stored(user)).collect();
        if changed.is_empty() {
            return Vec::new();
        }
        let holders = self.baseline.users.values();
        let holders = holders.map(|it| Holder { name: &it.name, id: &it.id, may_rename: self.may_rename(it.source) });
        let mut names = Names::new(holders, self.snapshot.users.values().map(|it| it.name.as_str()));
        // The next start of the cell would make a user with this name its administrator.
        names.ambiguous.extend(is_bootstrap_name(self.domain, ADMIN).then_some(ADMIN));
        let named = changed.into_iter().map(|it| DirectoryUser { name: names.assign(&it.name, &it.id), ..it.clone() });
        let puts: Vec<_> = named.filter(|user| !is_stored(user)).map(Change::PutUser).collect();
        names.displaced.into_iter().map(Change::ReleaseUserName).chain(puts).collect()
    }

    fn plan_groups(&self) -> Vec<Change> {
        let is_stored = |group: &Group| {
            let stored = self.baseline.groups.get(&group.id);
            stored.is_some_and(|it| it.name == group.name && it.description == group.description)
        };
        let holders = self.baseline.groups.values();
        let holders = holders.map(|it| Holder { name: &it.name, id: &it.id, may_rename: self.may_rename(it.source) });
        let mut names = Names::new(holders, self.snapshot.groups.values().map(|it| it.name.as_str()));
        let named = self.snapshot.groups.values();
        let named = named.map(|it| Group { name: names.assign(&it.name, &it.id), ..it.to_record(self.domain) });
        let puts: Vec<_> = named.filter(|group| !is_stored(group)).map(Change::PutGroup).collect();
        names.displaced.into_iter().map(Change::ReleaseGroupName).chain(puts).collect()
    }
}

/// The memberships of the `users` that are not among `others`. Both are in ascending order.
fn subtract(group: &GroupId, users: &[UserId], others: &[UserId]) -> impl Iterator<Item = Membership> {
    let is_changed = users != others;
    let surplus = users.iter().filter(move |user| is_changed && others.binary_search(user).is_err());
    surplus.map(move |user| Membership { user: user.clone(), group: group.clone() })
}

/// The record that has a name.
struct Holder<'a, Id> {
    name: &'a str,
    id: &'a Id,
    may_rename: bool,
}

/// Assigns unique names. A local record retains its name, and so does the first of several entries that had it.
struct Names<'a, Id> {
    holders: BTreeMap<&'a str, Holder<'a, Id>>,
    /// The names of more than one entry.
    ambiguous: BTreeSet<&'a str>,
    /// The records that must release their names.
    displaced: Vec<Id>,
}

impl<'a, Id: Clone + Eq + ToString> Names<'a, Id> {
    fn new(holders: impl Iterator<Item = Holder<'a, Id>>, requested: impl Iterator<Item = &'a str>) -> Names<'a, Id> {
        let mut seen = BTreeSet::new();
        Names {
            holders: holders.map(|holder| (holder.name, holder)).collect(),
            ambiguous: requested.filter(|name| !seen.insert(*name)).collect(),
            displaced: Vec::new(),
        }
    }

    fn assign(&mut self, name: &str, id: &Id) -> String {
        let is_unique = !self.ambiguous.contains(name);
        match self.holders.get(name) {
            Some(holder) if holder.id == id => {}
            Some(holder) if holder.may_rename && is_unique => self.displaced.push(holder.id.clone()),
            None if is_unique => {}
            Some(_) | None => return qualify(name, &id.to_string()),
        }
        name.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_a_directory_is_a_mass_loss() {
        for known in 4..2000 {
            assert!(is_mass_loss(known / 2 + known % 2, known) && !is_mass_loss(1, known), "{known}");
        }
        for (tolerated, known) in [(1, 2), (2, 5), (10, 25), (10, 100), (100, 1000), (500, 50_000)] {
            assert!(!is_mass_loss(tolerated, known) && is_mass_loss(tolerated + 1, known), "{known}");
        }
    }
}

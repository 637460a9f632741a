//! Verifies the absence of the users and groups that a list lacks.
//!
//! A list can end with success and still be incomplete, so each missing entry is searched by its name. An entry that this
//! search misses too is deleted, or hidden by a permission; only their number distinguishes the two.

use std::collections::BTreeSet;

use auth::UserId;
use identity::directory::plan::{self, RetainedEntries};
use identity::directory::{Baseline, Snapshot, strip_qualifier};
use identity::record::User;

use super::error::ServerError;
use super::groups::{Listing, match_name};
use super::lookup::Lookup;
use super::person::Person;
use super::protocol::match_value;

/// The most entries that a pass searches one by one. More are a mass loss in a directory of any size.
const LOOKUPS_MAX: usize = 1000;

/// The evidence about missing entries.
#[derive(Default)]
pub(super) struct Absences {
    /// Users whose entries are visible, but no longer within the base or the filter.
    excluded: BTreeSet<UserId>,
    /// Users that no search has found.
    vanished: BTreeSet<UserId>,
    has_checked_groups: bool,
    /// The entries that the list had omitted.
    pub(super) omitted: usize,
}

impl Absences {
    /// Adds the omitted entries to `listing`. After an error, the evidence so far remains valid.
    pub(super) async fn investigate(
        &mut self,
        lookup: &mut Lookup<'_>,
        baseline: &Baseline,
        listing: &mut Listing<'_>,
    ) -> Result<(), ServerError> {
        let groups = baseline.members.keys().filter(|id| !listing.groups.contains_key(*id));
        let groups: Vec<_> = groups.filter_map(|id| baseline.groups.get(id)).collect();
        if groups.len() <= LOOKUPS_MAX {
            for group in groups {
                let filter = match_name(listing.settings, strip_qualifier(&group.name, group.id.as_str()));
                for entry in lookup.session.list_if_present(lookup.session.select_members().restrict(&filter)).await? {
                    listing.add_group(entry);
                }
                self.omitted += usize::from(listing.groups.contains_key(&group.id));
            }
            self.has_checked_groups = true;
        }
        let users: Vec<_> =
            plan::list_enabled(baseline).filter(|user| !listing.people.contains_key(&user.id)).collect();
        if users.len() <= LOOKUPS_MAX {
            for user in users {
                self.investigate_user(lookup, user, listing).await?;
            }
        }
        Ok(())
    }

    async fn investigate_user(
        &mut self,
        lookup: &mut Lookup<'_>,
        user: &User,
        listing: &mut Listing<'_>,
    ) -> Result<(), ServerError> {
        let settings = listing.settings;
        let name = strip_qualifier(&user.name, user.id.as_str());
        let search = lookup.session.select_users().restrict(&match_value(&settings.users.name, name));
        for entry in lookup.session.list(search).await? {
            listing.add_user(&entry);
        }
        if listing.people.contains_key(&user.id) {
            self.omitted += 1;
            return Ok(());
        }
        let entries = lookup.find_anywhere(name).await?;
        let mut people = entries.iter().flat_map(|entry| Person::parse(entry, listing.domain, settings, &listing.time));
        // A filter that matches no user at all may depend on an attribute that has become unreadable.
        let is_excluded = people.any(|person| person.user.id == user.id) && !listing.people.is_empty();
        let evidence = if is_excluded { &mut self.excluded } else { &mut self.vanished };
        evidence.insert(user.id.clone());
        Ok(())
    }

    /// The missing users and groups that remain as they are. Pure.
    pub(super) fn select_retained(&self, baseline: &Baseline, snapshot: &Snapshot) -> RetainedEntries {
        let missing = plan::list_enabled(baseline).map(|user| &user.id).filter(|id| !snapshot.users.contains_key(*id));
        let mut users: BTreeSet<_> = missing.filter(|id| !self.excluded.contains(*id)).cloned().collect();
        if !plan::is_mass_loss(users.len(), plan::list_enabled(baseline).count()) {
            users.retain(|id| !self.vanished.contains(id));
        }
        let mut groups = plan::find_emptied(baseline, snapshot);
        if self.has_checked_groups && !plan::is_mass_loss(groups.len(), baseline.members.len()) {
            groups.clear();
        }
        RetainedEntries { users, groups }
    }
}

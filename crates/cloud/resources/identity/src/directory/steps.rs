//! The operations of one planned change, decided on the newest state. Pure.
//!
//! A change that has become obsolete or impossible since its plan yields no operation. The next pass plans again.

use auth::{DomainId, GroupId, UserId};
use store::{DecodeError, Key, Reader, Record, Revision, Txn};
use world::Wall;

use super::content::{DirectoryUser, qualify};
use super::plan::Change;
use crate::index::{CREDENTIALS_BY_USER, SECRETS_BY_USER, TRUSTS, TrustTerm};
use crate::ops::{claim, credentials, rename};
use crate::record::credential::EC2;
use crate::record::{ApplicationCredential, Group, Membership, NameOf, Source, User, UserCredential};

const USER: (NameOf, &str) = (NameOf::User, "user");
const GROUP: (NameOf, &str) = (NameOf::Group, "group");

/// The keys that one step deletes. It is even, so that a credential and its name are deleted together.
const DELETIONS_MAX: usize = 64;

/// The operations of a change.
#[derive(Default)]
pub(super) struct Step {
    pub(super) txn: Txn,
    /// Whether it creates a user or group.
    pub(super) creates: bool,
    /// Whether the change needs a further step, in the next commit.
    pub(super) is_partial: bool,
}

pub(super) struct StepBuilder<'a> {
    pub(super) reader: &'a Reader<'a>,
    pub(super) domain: &'a DomainId,
    pub(super) now: Wall,
    /// The store's revision before the directory was read.
    pub(super) started: Revision,
    /// Whether the transaction replaces the domain's `DirectoryState`, so that no other pass commits concurrently.
    pub(super) is_fenced: bool,
}

impl StepBuilder<'_> {
    pub(super) fn build(&self, change: &Change) -> Result<Step, DecodeError> {
        let mut step = Step::default();
        match change {
            Change::Disable(id) => self.update_user(&mut step.txn, id, |user| {
                user.enabled = false;
                user.revoke_tokens(self.now);
            })?,
            Change::RemoveMember(membership) => {
                if let Some(entry) = self.reader.entry(&membership.key()) {
                    step.txn.remove(membership.key(), entry.modified);
                }
            }
            Change::Enable(id) => self.enable(&mut step, id)?,
            Change::ReleaseUserName(id) => {
                self.update_user(&mut step.txn, id, |user| user.name = qualify(&user.name, id.as_str()))?;
            }
            Change::PutUser(user) => self.put_user(&mut step, user)?,
            Change::ReleaseGroupName(id) => {
                self.update_group(&mut step.txn, id, |group| group.name = qualify(&group.name, id.as_str()))?;
            }
            Change::PutGroup(group) => self.put_group(&mut step, group)?,
            Change::AddMember(membership) => self.add_member(&mut step.txn, membership)?,
        }
        Ok(step)
    }

    /// A federated user, or a record of another domain, can have the same derived id.
    fn is_own(&self, source: Source, domain: &DomainId) -> bool {
        source == Source::Directory && domain == self.domain
    }

    fn find_user(&self, id: &UserId) -> Result<Option<(User, Revision)>, DecodeError> {
        Ok(self.reader.get::<User>(id)?.filter(|(user, _)| self.is_own(user.source, &user.domain) && !user.deleting))
    }

    fn find_group(&self, id: &GroupId) -> Result<Option<(Group, Revision)>, DecodeError> {
        Ok(self
            .reader
            .get::<Group>(id)?
            .filter(|(group, _)| self.is_own(group.source, &group.domain) && !group.deleting))
    }

    fn update_user(&self, txn: &mut Txn, id: &UserId, edit: impl FnOnce(&mut User)) -> Result<(), DecodeError> {
        let Some((old, revision)) = self.find_user(id)? else { return Ok(()) };
        let mut new = old.clone();
        edit(&mut new);
        if new != old
            && rename(self.reader, txn, USER, self.domain.as_str(), (&old.name, &new.name), id.as_str()).is_ok()
        {
            txn.replace(new.key(), revision, new.encode());
        }
        Ok(())
    }

    fn update_group(&self, txn: &mut Txn, id: &GroupId, edit: impl FnOnce(&mut Group)) -> Result<(), DecodeError> {
        let Some((old, revision)) = self.find_group(id)? else { return Ok(()) };
        let mut new = old.clone();
        edit(&mut new);
        if new != old
            && rename(self.reader, txn, GROUP, self.domain.as_str(), (&old.name, &new.name), id.as_str()).is_ok()
        {
            txn.replace(new.key(), revision, new.encode());
        }
        Ok(())
    }

    fn put_user(&self, step: &mut Step, user: &DirectoryUser) -> Result<(), DecodeError> {
        let key = User::key_of(&user.id);
        if self.reader.entry(&key).is_some() {
            return self.update_user(&mut step.txn, &user.id, |stored| {
                stored.name.clone_from(&user.name);
                stored.email.clone_from(&user.email);
                stored.description.clone_from(&user.description);
            });
        }
        if claim(self.reader, &mut step.txn, USER, (self.domain.as_str(), &user.name), user.id.as_str()).is_ok() {
            // Ids are derived, so a deleted record may have had this one. Its tokens must not become valid again.
            let record = User { token_generation: self.now.as_micros(), ..user.to_record(self.domain) };
            step.txn.create(key, record.encode());
            step.creates = true;
        }
        Ok(())
    }

    fn put_group(&self, step: &mut Step, group: &Group) -> Result<(), DecodeError> {
        if self.reader.entry(&group.key()).is_some() {
            return self.update_group(&mut step.txn, &group.id, |stored| {
                stored.name.clone_from(&group.name);
                stored.description.clone_from(&group.description);
            });
        }
        if claim(self.reader, &mut step.txn, GROUP, (self.domain.as_str(), &group.name), group.id.as_str()).is_ok() {
            step.txn.create(group.key(), group.encode());
            step.creates = true;
        }
        Ok(())
    }

    fn add_member(&self, txn: &mut Txn, membership: &Membership) -> Result<(), DecodeError> {
        let key = membership.key();
        let Some((user, user_revision)) = self.find_user(&membership.user)? else { return Ok(()) };
        let Some((group, group_revision)) = self.find_group(&membership.group)? else { return Ok(()) };
        if self.reader.entry(&key).is_some() {
            return Ok(());
        }
        // A user is deleted only after a pass has disabled it, which the fence excludes. Without these two
        // preconditions, an import needs a third of the commits.
        if !(self.is_fenced && user.enabled) {
            txn.unchanged(user.key(), user_revision).absent(key.clone());
        }
        txn.unchanged(group.key(), group_revision).put(key, membership.encode());
        Ok(())
    }

    /// Deletes the user's delegations first: the account may have been compromised, or belong to a new person now.
    fn enable(&self, step: &mut Step, id: &UserId) -> Result<(), DecodeError> {
        // A later write may be a pass that has disabled the user on newer data.
        let found = self.find_user(id)?.filter(|(_, revision)| *revision <= self.started);
        let Some((user, revision)) = found.filter(|(user, _)| !user.enabled) else { return Ok(()) };
        let delegations = self.list_delegations(id)?;
        let Some(first) = delegations.first() else {
            return self.update_user(&mut step.txn, id, |user| user.enabled = true);
        };
        step.txn.unchanged(user.key(), revision).exists(first.clone());
        for key in delegations.into_iter().take(DELETIONS_MAX) {
            step.txn.delete(key);
        }
        step.is_partial = true;
        Ok(())
    }

    fn list_delegations(&self, id: &UserId) -> Result<Vec<Key>, DecodeError> {
        let mut keys = Vec::new();
        for found in self.reader.by::<ApplicationCredential>(CREDENTIALS_BY_USER, id.as_str()).take(DELETIONS_MAX) {
            keys.extend(credentials::keys_of(&found?.0));
        }
        keys.extend(self.reader.keys_by(TRUSTS, &TrustTerm::User(id).text()).take(DELETIONS_MAX).cloned());
        for found in self.reader.by::<UserCredential>(SECRETS_BY_USER, id.as_str()) {
            let credential = found?.0;
            keys.extend((credential.is(EC2) || credential.parent.is_some()).then(|| credential.key()));
        }
        Ok(keys)
    }
}

//! Stores a federated user and its rights, one bounded transaction at a time.
//!
//! Each step is planned afresh, and rewrites the user's authorization. That serializes concurrent logins, and invalidates
//! the cached tokens of this user only. Rights are removed before any is added, and the last step renews the
//! authorization. So after a crash the user has a subset of one login's rights, for no longer than before.

use std::collections::BTreeSet;
use std::time::Duration;

use auth::UserId;
use store::{Reader, Record, Txn};
use world::Wall;

use super::error::{FederationError, Refusal};
use super::resolve::{LinkedUser, ResolvedRights, Resolver};
use crate::authorization::find_provider;
use crate::commit::CHANGE_OPERATIONS_MAX;
use crate::error::Error;
use crate::ops::{claim, depend_on, federated_ids, rename};
use crate::record::{
    Authorization, Domain, FederatedId, FederatedLogin, Group, IdentityProvider, MappedRight, NameOf, Project, Role,
    User,
};

/// No change of rights is begun in a transaction of this size. The rest is for that change, the user and the authorization.
const RIGHTS_OPERATIONS_MAX: usize = CHANGE_OPERATIONS_MAX - 16;
/// A login does not renew an authorization by less than this part of its lifetime, or [`RENEWAL_INTERVAL_MAX`].
const RENEWALS_PER_LIFETIME: u32 = 60;
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The outcome of a step.
pub(super) enum Step {
    Done(Box<User>),
    /// This many changes are left.
    Remaining(usize),
    /// An interrupted deletion of the user has to be finished first.
    Deleting(UserId),
}

/// The inputs of a login's steps.
pub(super) struct Provision<'a> {
    pub(super) resolver: Resolver<'a>,
    pub(super) login: FederatedLogin,
    pub(super) subject: &'a str,
    pub(super) token_key: [u8; 4],
}

impl Provision<'_> {
    /// Adds the next step to `txn`.
    pub(super) fn plan(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<Step, FederationError> {
        let provider = find_provider(reader, &self.login)?.ok_or(Refusal::Provider)?;
        depend_on::<IdentityProvider>(reader, txn, &provider.id)?;
        let linked = self.resolver.find_linked_user(reader)?;
        if let Some(user) = self.find_deleting(reader, linked.as_ref())? {
            return Ok(Step::Deleting(user));
        }
        let mut user = self.resolver.resolve_user(reader, linked.as_ref())?;
        let resolved = self.resolver.resolve_rights(reader)?;
        let unique_id =
            linked.as_ref().map_or_else(|| self.resolver.mapped.user.unique_id(), |it| it.unique_id.clone());
        let stored = reader.get::<Authorization>(&user.id)?;
        let old = stored.as_ref().map(|(old, _)| old);
        let check = self.resolver.identity.expiry_check();
        // A user can have several ids, and the tokens of one must not gain the groups of another.
        let is_same_id = old.is_some_and(|old| old.login.provider == provider.id && old.unique_id == unique_id);
        let live_until = check.find_lease(reader, &user)?.filter(|_| is_same_id).map(|lease| lease.expires);
        let mut authorization = Authorization {
            user: user.id.clone(),
            login: self.login.clone(),
            unique_id: unique_id.clone(),
            subject: self.subject.to_owned(),
            verified: old.map_or(check.now, |old| old.verified),
            expires: live_until,
            token_key: old.map_or(self.token_key, |old| old.token_key),
            rights: old.map(|old| old.rights.clone()).unwrap_or_default(),
        };
        let remaining = plan_rights(reader, txn, &mut authorization, &resolved)?;
        let lifetime = check.lifetime(&provider);
        if remaining == 0 && is_renewal_due(live_until, check.now, lifetime) {
            authorization.verified = check.now;
            authorization.expires = Some(check.now + lifetime);
            authorization.token_key = self.token_key;
            // Credentials and trusts work again, but no earlier token does, nor one of a deleted user with this id.
            if live_until.is_none() {
                user.revoke_tokens(check.now);
            }
        }
        if user.federated.len() < federated_ids::IDS_MAX {
            user.federated.push(FederatedId {
                provider: provider.id.clone(),
                protocol: self.login.protocol.clone(),
                unique_id,
            });
        }
        plan_user(reader, txn, &mut user, linked.as_ref())?;
        match stored {
            Some((old, _)) if old == authorization && txn.ops.is_empty() => {}
            Some((_, revision)) => drop(txn.replace(authorization.key(), revision, authorization.encode())),
            None => drop(txn.create(authorization.key(), authorization.encode())),
        }
        Ok(if remaining == 0 { Step::Done(Box::new(user)) } else { Step::Remaining(remaining) })
    }

    fn find_deleting(
        &self,
        reader: &Reader<'_>,
        linked: Option<&LinkedUser>,
    ) -> Result<Option<UserId>, FederationError> {
        let id = match linked {
            Some(linked) => linked.user.id.clone(),
            None => self.resolver.derive_user(reader)?.id,
        };
        Ok(reader.get::<User>(&id)?.is_some_and(|(user, _)| user.deleting).then_some(id))
    }
}

fn is_renewal_due(live_until: Option<Wall>, now: Wall, lifetime: Duration) -> bool {
    let interval = (lifetime / RENEWALS_PER_LIFETIME).min(RENEWAL_INTERVAL_MAX);
    live_until.is_none_or(|end| (end + interval).is_before(now + lifetime))
}

fn plan_user(reader: &Reader<'_>, txn: &mut Txn, user: &mut User, linked: Option<&LinkedUser>) -> Result<(), Error> {
    const KIND: (NameOf, &str) = (NameOf::User, "user");
    let Some(LinkedUser { user: old, revision, .. }) = linked else {
        depend_on::<Domain>(reader, txn, &user.domain)?;
        federated_ids::update(reader, txn, user, &[])?;
        claim(reader, txn, KIND, (user.domain.as_str(), &user.name), user.id.as_str())?;
        txn.create(user.key(), user.encode());
        return Ok(());
    };
    federated_ids::update(reader, txn, user, &old.federated)?;
    rename(reader, txn, KIND, user.domain.as_str(), (&old.name, &user.name), user.id.as_str())?;
    txn.unchanged(user.key(), *revision);
    if *user != *old {
        txn.put(user.key(), user.encode());
    }
    Ok(())
}

/// One difference between the stored and the mapped rights.
enum Change<'a> {
    Remove(MappedRight),
    Create(&'a Project),
    Add(&'a MappedRight),
}

/// Adds as many changes to `txn` as fit, and returns the number of the others.
fn plan_rights(
    reader: &Reader<'_>,
    txn: &mut Txn,
    authorization: &mut Authorization,
    resolved: &ResolvedRights,
) -> Result<usize, Error> {
    let Authorization { user, rights, .. } = authorization;
    let mut changes: Vec<_> = rights.difference(&resolved.rights).cloned().map(Change::Remove).collect();
    changes.extend(resolved.new_projects.iter().map(Change::Create));
    // A record that an administrator has created is not listed, and so remains when the mapping no longer yields it.
    changes.extend(resolved.rights.iter().filter(|right| reader.entry(&right.key(user)).is_none()).map(Change::Add));
    let mut changes = changes.into_iter();
    let mut created = BTreeSet::new();
    while txn.operations() < RIGHTS_OPERATIONS_MAX
        && let Some(change) = changes.next()
    {
        match change {
            Change::Remove(right) => {
                txn.delete(right.key(user));
                rights.remove(&right);
            }
            Change::Create(project) => {
                depend_on::<Domain>(reader, txn, &project.domain)?;
                claim(
                    reader,
                    txn,
                    (NameOf::Project, "project"),
                    (project.domain.as_str(), &project.name),
                    project.id.as_str(),
                )?;
                txn.create(project.key(), project.encode());
                created.insert(&project.id);
            }
            Change::Add(right) => {
                match right {
                    MappedRight::Group(group) => drop(depend_on::<Group>(reader, txn, group)?),
                    MappedRight::Role(project, role) => {
                        depend_on::<Role>(reader, txn, role)?;
                        if !created.contains(project) {
                            depend_on::<Project>(reader, txn, project)?;
                        }
                    }
                }
                txn.create(right.key(user), right.encode(user));
                rights.insert(right.clone());
            }
        }
    }
    Ok(changes.len())
}

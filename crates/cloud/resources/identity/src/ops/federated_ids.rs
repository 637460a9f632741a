//! The attribute `federated` of users: the ids under which identity providers know them.

use std::collections::BTreeMap;

use store::{Key, Reader, Record, Txn};

use super::domains::ignore_not_found;
use super::users::UserPatch;
use super::{claim, depend_on};
use crate::error::Error;
use crate::gather::Source;
use crate::index::{Term, USERS};
use crate::record::{Authorization, FederatedId, IdentityProvider, NameOf, User};
use crate::service::Identity;

/// Maximum ids per user, so that one commit can replace them all.
pub(crate) const IDS_MAX: usize = 12;
/// Maximum length of a unique id.
pub(crate) const UNIQUE_ID_BYTES_MAX: usize = 1024;

/// Sorts and validates the ids of `user`, and makes `txn` move its claims from the `old` ones.
pub(crate) fn update(reader: &Reader<'_>, txn: &mut Txn, user: &mut User, old: &[FederatedId]) -> Result<(), Error> {
    user.federated.sort();
    user.federated.dedup();
    if user.federated == old {
        return Ok(());
    }
    // Its deletion may have released the claims already.
    if user.deleting {
        return Err(Error::not_found("user", &user.id));
    }
    if user.federated.len() > IDS_MAX {
        return Err(invalid(&format!("a user has at most {IDS_MAX} protocols")));
    }
    // As a local user, it would retain its mapped groups and roles for ever.
    if user.federated.is_empty() && reader.entry(&Authorization::key_of(&user.id)).is_some() {
        return Err(invalid("the user has logged in through an identity provider. Disable or delete it instead"));
    }
    for id in user.federated.iter().filter(|id| !old.contains(id)) {
        check_new(reader, txn, id)?;
    }
    let mut released = index_by_claim(old);
    for (key, id) in index_by_claim(&user.federated) {
        if released.remove(&key).is_none() {
            claim(
                reader,
                txn,
                (NameOf::FederatedUser, "federated user"),
                (&id.provider, &id.unique_id),
                user.id.as_str(),
            )?;
        }
    }
    for key in released.into_keys() {
        txn.delete(key);
    }
    Ok(())
}

/// Deletes the users of `provider`. Those that have another provider only lose their id at this one.
pub(crate) async fn remove_users(identity: &Identity, provider: &str) -> Result<(), Error> {
    let source = Source::Term(USERS, Term::Provider(provider).text());
    for user in identity.gather::<User>(&[source]).await? {
        ignore_not_found(unlink_user(identity, provider, user).await)?;
    }
    Ok(())
}

async fn unlink_user(identity: &Identity, provider: &str, mut user: User) -> Result<(), Error> {
    // While this request was stalled, another may have finished the deletion, and a new provider may have the id.
    let require_deleting = |reader: &Reader<'_>| match reader.get::<IdentityProvider>(provider)? {
        Some((found, _)) if found.deleting => Ok(()),
        Some(_) | None => Err(Error::not_found("identity provider", provider)),
    };
    user.federated.retain(|id| id.provider != provider);
    if user.federated.is_empty() {
        identity.begin_deletion::<User>(user.id.as_str(), |reader, _| require_deleting(reader)).await?;
        return identity.finish_user_deletion(user.id.as_str()).await;
    }
    identity.query(require_deleting).await?;
    let patch = UserPatch { federated: Some(user.federated), ..UserPatch::default() };
    identity.update_user(user.id.as_str(), &patch).await.map(drop)
}

fn index_by_claim(ids: &[FederatedId]) -> BTreeMap<Key, &FederatedId> {
    ids.iter().map(|id| (id.claim_key(), id)).collect()
}

fn check_new(reader: &Reader<'_>, txn: &mut Txn, id: &FederatedId) -> Result<(), Error> {
    if !(1..=UNIQUE_ID_BYTES_MAX).contains(&id.unique_id.len()) {
        return Err(invalid(&format!("a unique_id has 1 to {UNIQUE_ID_BYTES_MAX} bytes")));
    }
    let provider = reader.shared::<IdentityProvider>(&id.provider)?;
    if !provider.is_some_and(|(provider, _)| provider.protocols.contains_key(&id.protocol)) {
        let text = format!("there is no identity provider {:.64} with the protocol {:.64}", id.provider, id.protocol);
        return Err(invalid(&text));
    }
    depend_on::<IdentityProvider>(reader, txn, &id.provider).map(drop)
}

fn invalid(reason: &str) -> Error {
    Error::Invalid(format!("Invalid input for field 'federated': {reason}."))
}

//! Deletes the idle users of an identity provider that has many.
//!
//! A CI platform has a subject for each branch or job, so its users would accumulate. An idle user has expired, and has
//! nothing but the results of its logins. Deleting it loses nothing: its next login restores it under the same id.

use std::collections::BTreeSet;
use std::time::Duration;

use auth::UserId;
use store::{Hookable, Key, Reader, Record};
use world::origin::{self, Origin};

use super::error::FederationError;
use super::resolve::Resolver;
use crate::commit::CHANGE_OPERATIONS_MAX;
use crate::error::Error;
use crate::index::{Term, USERS};
use crate::ops::users::list_dependents;
use crate::record::{Authorization, FederatedId, Source, User};
use crate::service::Identity;

/// A provider retains its idle users until it has this many users, or half of its limit.
const RETAINED_USERS: usize = 1000;
/// How long after the end of its authorization a user can be idle.
const IDLE_DELAY: Duration = Duration::from_secs(3600);
/// The users that a first login examines.
const CANDIDATES: usize = 32;
/// The users that it deletes: more than the one that it adds.
const REMOVED_PER_LOGIN: usize = 2;

/// Before a user's first login, deletes some idle users of its provider.
pub(super) async fn remove_idle(resolver: Resolver<'_>) -> Result<(), FederationError> {
    // A view that is still loading may lack any record.
    let Ok(view) = resolver.identity.view.try_complete() else { return Ok(()) };
    for user in view.peek(|reader| find_idle(reader, resolver))? {
        // An idle user has no valid token, so no cached one is affected.
        let mut identity = resolver.identity.with_commit_hook(None);
        identity.changes = identity.changes.without_epoch();
        let origin = Origin::background("delete idle federated users", "their identity provider has many users");
        if let Err(error) = origin::scope(origin, Box::pin(remove_if_idle(&identity, &user))).await {
            tracing::debug!(%user, %error, "an idle federated user was not deleted");
        }
    }
    Ok(())
}

async fn remove_if_idle(identity: &Identity, id: &UserId) -> Result<(), Error> {
    // A login after the expiry rewrites the user, and so conflicts with this step.
    let check = |reader: &Reader<'_>, user: &User| match is_idle(reader, identity, user)? {
        true => Ok(()),
        false => Err(Error::Refused("it is in use again".to_owned())),
    };
    identity.begin_deletion::<User>(id.as_str(), check).await?;
    identity.finish_user_deletion(id.as_str()).await
}

fn find_idle(reader: &Reader<'_>, resolver: Resolver<'_>) -> Result<Vec<UserId>, FederationError> {
    let mut idle = Vec::new();
    let has_few = resolver.count_users(reader) < RETAINED_USERS.min(resolver.records_max() / 2);
    if has_few || resolver.find_linked_user(reader)?.is_some() {
        return Ok(idle);
    }
    // Ids are digests, so the neighbours of a random one are a fair sample, and differ between concurrent logins.
    let start = User::key_of(&UserId::random(&resolver.identity.world));
    let term = Term::Provider(&resolver.provider.id).text();
    let after = reader.keys_between(USERS, &term, (Some(&start), None));
    let keys = after.chain(reader.keys_between(USERS, &term, (None, Some(&start))));
    for entry in keys.take(CANDIDATES).filter_map(|key| reader.entry(key)) {
        let (user, _) = User::decode_entry(entry)?;
        if idle.len() < REMOVED_PER_LOGIN && (user.deleting || is_idle(reader, resolver.identity, &user)?) {
            idle.push(user.id);
        }
    }
    Ok(idle)
}

fn is_idle(reader: &Reader<'_>, identity: &Identity, user: &User) -> Result<bool, Error> {
    let Some((authorization, _)) = reader.get::<Authorization>(&user.id)? else { return Ok(false) };
    let ended = authorization.expires.unwrap_or(authorization.verified);
    // Any other attribute is an administrator's decision, such as that the user is disabled.
    let from_logins = User {
        source: Source::Provider,
        email: user.email.clone(),
        federated: user.federated.clone(),
        tokens_valid_from: user.tokens_valid_from,
        token_generation: user.token_generation,
        ..User::minimal(
            crate::external::user_id(&user.domain, &authorization.unique_id),
            user.domain.clone(),
            user.name.clone(),
        )
    };
    if !identity.world.time().has_surely_passed(ended + IDLE_DELAY) || *user != from_logins {
        return Ok(false);
    }
    let mut restorable: BTreeSet<Key> = authorization.rights.iter().map(|right| right.key(&user.id)).collect();
    restorable.insert(authorization.key());
    // Only an administrator can have added a second claim.
    restorable.extend(user.federated.first().map(FederatedId::claim_key));
    Ok(list_dependents(reader, user)?.iter().all(|key| restorable.contains(key))
        && identity.user_cleanups.iter().all(|remove| remove(reader, &user.id, CHANGE_OPERATIONS_MAX).is_none()))
}

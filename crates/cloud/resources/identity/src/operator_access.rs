//! The tokens that have the operator role, and the identity providers that may log operators in. Pure.

use auth::{OperatorAccess, UserId};
use store::{DecodeError, Key, Reader, Record};

use crate::record::{Actor, IdentityProvider, OperatorRole, Source, User};
use crate::rights;
use crate::token::{Claims, Method};

/// The role that is assigned to `holder` itself.
pub fn find_role(reader: &Reader<'_>, holder: &Actor) -> Result<Option<OperatorRole>, DecodeError> {
    Ok(reader.get::<OperatorRole>(&holder.part())?.map(|(role, _)| role))
}

/// The key of that role, for the deletion of `holder`.
pub(crate) fn find_role_key(reader: &Reader<'_>, holder: &Actor) -> Option<Key> {
    Some(OperatorRole::key_for(holder)).filter(|key| reader.entry(key).is_some())
}

/// Whether the role is assigned to any user or group.
pub(crate) fn has_any_role(reader: &Reader<'_>) -> bool {
    reader.range(OperatorRole::all()).next().is_some()
}

/// The roles of `user` and of its groups.
pub(crate) fn find_roles(reader: &Reader<'_>, user: &UserId) -> Result<Vec<OperatorRole>, DecodeError> {
    // This runs for every new token, and a user can have a thousand groups.
    if !has_any_role(reader) {
        return Ok(Vec::new());
    }
    rights::actors_of(reader, user)?.iter().filter_map(|actor| find_role(reader, actor).transpose()).collect()
}

/// The role of an otherwise valid token of `user`.
pub(crate) fn find_access(
    reader: &Reader<'_>,
    claims: &Claims,
    user: &User,
) -> Result<Option<OperatorAccess>, DecodeError> {
    // These are held by programs and by other users.
    if claims.credential.is_some() || claims.trust.is_some() || claims.ec2_credential.is_some() {
        return Ok(None);
    }
    let applies = |role: &OperatorRole| match &claims.federation {
        Some(login) => role.providers.contains(&login.provider),
        // A provider or a directory can put a user into a group at any time, and until then the user is unprotected.
        // So a passcode alone, or a password beside a provider, may be an administrator's.
        None => {
            let is_direct = matches!(role.holder, Actor::User(_));
            claims.methods.contains(&Method::Password) && (is_direct || user.federated.is_empty())
        }
    };
    Ok(find_roles(reader, &user.id)?.into_iter().filter(applies).map(|role| role.access).max())
}

/// Whether the mapping of `provider` may name this user or group.
pub fn may_map(reader: &Reader<'_>, provider: &IdentityProvider, actor: &Actor) -> Result<bool, DecodeError> {
    let is_listed = |role: &OperatorRole| role.providers.contains(&provider.id);
    let Actor::User(id) = actor else { return Ok(find_role(reader, actor)?.as_ref().is_none_or(is_listed)) };
    let roles = find_roles(reader, id)?;
    if roles.is_empty() || roles.iter().any(is_listed) {
        return Ok(true);
    }
    // A provider's own user can still log in, although without the role.
    let is_own = |user: &User| user.federated.iter().all(|link| link.provider == provider.id);
    Ok(reader.get::<User>(id)?.is_some_and(|(user, _)| user.source == Source::Provider && is_own(&user)))
}

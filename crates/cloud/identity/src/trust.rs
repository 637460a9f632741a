//! The roles that a trust currently delegates, and the counting of its uses.
//!
//! A trust delegates all of its roles or none. As in Keystone, its tokens become invalid as soon as the trustor loses
//! one of the roles or any user in the chain is disabled.

use std::sync::Arc;

use bytes::Bytes;
use store::{DecodeError, Hookable, Reader, Record, Txn};
use world::Wall;

use crate::error::Error;
use crate::login::LoginError;
use crate::record::{Target, Trust, User};
use crate::rights::{self, Roles};
use crate::service::{Decision, Identity};
use crate::token::{Claims, TokenScope};
use crate::verify::{ClaimsError, VerifiedToken, usable_user};
use auth::DomainId;

/// An encoded token and its details.
type IssuedToken = (String, Arc<VerifiedToken>);

const TRUST_MISSING: ClaimsError = ClaimsError::Refused("its trust was deleted or has expired");

/// The trust with this id, unless it has expired.
pub(crate) fn find(reader: &Reader<'_>, id: &str, now: Wall) -> Result<Option<Trust>, DecodeError> {
    let trust = reader.get::<Trust>(&id)?.map(|(trust, _)| trust);
    Ok(trust.filter(|trust| !trust.deleting && !trust.has_expired(now)))
}

/// Scopes `claims` to this trust; `None`: the trust is missing, expired or used up.
pub(crate) fn claims(reader: &Reader<'_>, id: &str, claims: Claims, now: Wall) -> Result<Option<Claims>, DecodeError> {
    let trust = find(reader, id, now)?.filter(|trust| trust.remaining_uses != Some(0));
    let Some(trust) = trust else { return Ok(None) };
    // The process that changed a password may have a clock that is ahead of this one.
    let mut issued = claims.issued;
    for user in trust.users() {
        issued = issued.max(reader.get::<User>(user)?.map(|(user, _)| user.tokens_valid_from).unwrap_or_default());
    }
    let expires = trust.expires.map_or(claims.expires, |end| end.min(claims.expires));
    Ok(Some(Claims { scope: TokenScope::Project(trust.project), trust: Some(trust.id), issued, expires, ..claims }))
}

impl Identity {
    /// Issues a token for the trust `id`, and counts the use in the same commit.
    pub(crate) async fn issue_counted(
        &self,
        id: &str,
        issue: impl Fn(&Reader<'_>) -> Result<Option<IssuedToken>, LoginError>,
    ) -> Result<Option<IssuedToken>, LoginError> {
        let decide = |reader: &Reader<'_>| {
            let issued = issue(reader);
            let verified = issued.as_ref().ok().and_then(Option::as_ref).map(|(_, verified)| verified);
            match verified.map(|verified| count(reader, id, verified)).transpose()?.flatten() {
                Some(txn) => Decision::plain(txn, issued),
                None => Decision::nothing(issued),
            }
        };
        // A repeated request issues another token and is another use, so the request's commit hook is detached.
        self.with_commit_hook(None).change(decide).await.map_err(LoginError::TrustUse)?
    }
}

/// Decrements a trust's remaining uses; `None`: they are unlimited.
fn count(reader: &Reader<'_>, id: &str, verified: &VerifiedToken) -> Result<Option<Txn>, Error> {
    let Some((trust, revision)) = reader.get::<Trust>(&id)? else { return Ok(None) };
    let Some(uses) = trust.remaining_uses else { return Ok(None) };
    let remaining_uses = Some(uses.saturating_sub(1));
    let counted = Trust { remaining_uses, last_use: Bytes::copy_from_slice(&verified.claims.audit), ..trust };
    let mut txn = Txn::new();
    txn.replace(counted.key(), revision, counted.encode());
    Ok(Some(txn))
}

/// The current effect of a trust.
pub(crate) struct Delegation {
    pub(crate) trust: Trust,
    /// The user that the trustee acts as.
    pub(crate) user: User,
    /// The domain of that user: id and name.
    pub(crate) domain: (DomainId, String),
    pub(crate) roles: Roles,
}

/// Resolves the trust that `claims` refer to.
pub(crate) fn delegation(reader: &Reader<'_>, id: &str, claims: &Claims, now: Wall) -> Result<Delegation, ClaimsError> {
    let trust = find(reader, id, now)?.ok_or(TRUST_MISSING)?;
    if trust.trustee != claims.user {
        return Err(ClaimsError::Forbidden("User is not a trustee."));
    }
    for link in &trust.chain {
        find(reader, &link.trust, now)?.ok_or(TRUST_MISSING)?;
    }
    for user in trust.users() {
        usable_user(reader, user, claims.issued)
            .map_err(|unsupported| unsupported.forbidden("A user of the trust is deleted or disabled."))?;
    }
    let mut roles = rights::all_roles_at(reader, trust.root_trustor(), &Target::Project(trust.project.clone()))?;
    if !trust.roles.iter().all(|role| roles.contains_key(role)) {
        return Err(ClaimsError::Forbidden("Trustee has no delegated roles."));
    }
    let delegated = rights::closure(reader, trust.roles.iter().cloned().collect())?;
    roles.retain(|id, role| role.domain.is_none() && delegated.contains(id));
    let acts_as = if trust.impersonation { &trust.trustor } else { &trust.trustee };
    let (user, domain) = usable_user(reader, acts_as, claims.issued)?;
    Ok(Delegation { trust, user, domain, roles })
}

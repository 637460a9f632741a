//! The roles that a trust currently delegates.
//!
//! A trust delegates all of its roles or none. As in Keystone, its tokens become invalid as soon as the trustor loses
//! one of the roles or any user in the chain is disabled.

use auth::DomainId;
use store::{DecodeError, Reader};
use world::Wall;

use crate::authorization::{ExpiryCheck, Lease};
use crate::record::{Target, Trust, User};
use crate::rights::{self, Roles};
use crate::token::{Claims, TokenScope};
use crate::verify::{ClaimsError, require_lease, usable_user};

const TRUST_MISSING: ClaimsError = ClaimsError::Refused("its trust was deleted or has expired");

/// The trust with this id, unless it has expired.
pub(crate) fn find(reader: &Reader<'_>, id: &str, now: Wall) -> Result<Option<Trust>, DecodeError> {
    let trust = reader.get::<Trust>(id)?.map(|(trust, _)| trust);
    Ok(trust.filter(|trust| !trust.deleting && !trust.has_expired(now)))
}

/// Scopes `claims` to this trust; `None`: the trust is missing, expired or used up.
pub(crate) fn claims(reader: &Reader<'_>, id: &str, claims: Claims, now: Wall) -> Result<Option<Claims>, DecodeError> {
    let trust = find(reader, id, now)?.filter(|trust| trust.remaining_uses != Some(0));
    let Some(trust) = trust else { return Ok(None) };
    // The process that changed a password may have a clock that is ahead of this one.
    let mut issued = claims.issued;
    for user in trust.users() {
        issued = issued.later(reader.get::<User>(user)?.map(|(user, _)| user.tokens_valid_from).unwrap_or_default());
    }
    let expires = trust.expires.map_or(claims.expires, |end| end.earlier(claims.expires));
    Ok(Some(Claims { scope: TokenScope::Project(trust.project), trust: Some(trust.id), issued, expires, ..claims }))
}

/// The current effect of a trust.
pub(crate) struct Delegation {
    pub(crate) trust: Trust,
    /// The user that the trustee acts as.
    pub(crate) user: User,
    /// The domain of that user: id and name.
    pub(crate) domain: (DomainId, String),
    pub(crate) roles: Roles,
    /// Those of all federated users in the chain.
    pub(crate) leases: Vec<Lease>,
}

/// Resolves the trust that `claims` refer to.
pub(crate) fn delegation(
    reader: &Reader<'_>,
    id: &str,
    claims: &Claims,
    now: Wall,
    check: ExpiryCheck<'_>,
) -> Result<Delegation, ClaimsError> {
    let trust = find(reader, id, now)?.ok_or(TRUST_MISSING)?;
    if trust.trustee != claims.user {
        return Err(ClaimsError::Forbidden("User is not a trustee."));
    }
    for link in &trust.chain {
        find(reader, &link.trust, now)?.ok_or(TRUST_MISSING)?;
    }
    let mut leases = Vec::new();
    for user in trust.users() {
        let (user, _) = usable_user(reader, user, claims.issued)
            .map_err(|unsupported| unsupported.forbidden("A user of the trust is deleted or disabled."))?;
        let lease = require_lease(reader, &user, check).map_err(|ended| {
            ended.forbidden("A user of the trust has to log in through the identity provider again.")
        })?;
        leases.extend(lease);
    }
    let mut roles = rights::all_roles_at(reader, trust.root_trustor(), &Target::Project(trust.project.clone()))?;
    if !trust.roles.iter().all(|role| roles.contains_key(role)) {
        return Err(ClaimsError::Forbidden("Trustee has no delegated roles."));
    }
    let delegated = rights::closure(reader, trust.roles.iter().cloned().collect())?;
    roles.retain(|id, role| role.domain.is_none() && delegated.contains(id));
    let acts_as = if trust.impersonation { &trust.trustor } else { &trust.trustee };
    let (user, domain) = usable_user(reader, acts_as, claims.issued)?;
    Ok(Delegation { trust, user, domain, roles, leases })
}

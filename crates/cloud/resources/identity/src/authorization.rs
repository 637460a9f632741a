//! Whether external users still have access. Pure reads: no directory or identity provider is contacted.
//!
//! A federated user has access only while its [`Authorization`] is live, whichever credential or role it uses. That ends
//! by time, without a write. Logins rewrite the record and leave the rights epoch alone, so a cached token carries the
//! [`Lease`] of each authorization on which it depends.

use std::sync::Arc;
use std::time::Duration;

use auth::UserId;
use config::{Settings, keys};
use store::{DecodeError, Key, Reader, Record, Revision, Txn};
use world::Wall;

use crate::key_clock::{self, is_after_retirement, is_in_future};
use crate::record::{Authorization, FederatedLogin, IdentityProvider, MappedRight, TokenKey, TokenKeySet, User};

/// The inputs of an expiry that are not in the store.
#[derive(Clone, Copy)]
pub(crate) struct ExpiryCheck<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) now: Wall,
}

/// The conditions under which an authorization remains live, as long as the rights epoch is unchanged.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    pub(crate) expires: Wall,
    key: Key,
    revision: Revision,
    default_lifetime: Duration,
}

impl Lease {
    pub(crate) fn is_current(&self, reader: &Reader<'_>, check: ExpiryCheck<'_>) -> bool {
        check.now.is_before(self.expires)
            && reader.entry(&self.key).is_some_and(|entry| entry.modified == self.revision)
            && self.default_lifetime == default_lifetime(check.settings)
    }
}

pub(crate) fn default_lifetime(settings: &Settings) -> Duration {
    Duration::from_secs(60 * settings.get(&keys::AUTHORIZATION_MINUTES))
}

/// The provider of `login`, unless it was disabled or deleted since, or has lost the protocol.
pub(crate) fn find_provider(
    reader: &Reader<'_>,
    login: &FederatedLogin,
) -> Result<Option<Arc<IdentityProvider>>, DecodeError> {
    let provider = reader.shared::<IdentityProvider>(&login.provider)?.map(|(provider, _)| provider);
    Ok(provider
        .filter(|it| it.is_active() && it.generation == login.generation && it.protocols.contains_key(&login.protocol)))
}

impl ExpiryCheck<'_> {
    /// How long a login through `provider` authorizes its user. As in Keystone, zero selects the default.
    pub(crate) fn lifetime(self, provider: &IdentityProvider) -> Duration {
        match provider.authorization_ttl {
            None | Some(0) => default_lifetime(self.settings),
            Some(minutes) => Duration::from_secs(60 * u64::from(minutes)),
        }
    }

    /// The lease of a federated user; `None`: it has no access.
    pub(crate) fn find_lease(self, reader: &Reader<'_>, user: &User) -> Result<Option<Lease>, DecodeError> {
        // Read first: if the setting changes meanwhile, the lease is outdated and not too long.
        let default_lifetime = default_lifetime(self.settings);
        let Some((authorization, revision)) = reader.shared::<Authorization>(&user.id)? else { return Ok(None) };
        let Some(granted) = authorization.expires else { return Ok(None) };
        let Some(provider) = find_provider(reader, &authorization.login)? else { return Ok(None) };
        // A shorter lifetime applies at once, and a longer one from the next login.
        let expires = granted.earlier(authorization.verified + self.lifetime(&provider));
        let is_live =
            user.federated.iter().any(|id| id.provider == provider.id && id.unique_id == authorization.unique_id)
                && self.now.is_before(expires)
                && !is_in_future(authorization.verified, self.now)
                && !has_ended_on_any_clock(reader, &authorization, expires)?;
        Ok(is_live.then(|| Lease { expires, key: authorization.key(), revision, default_lifetime }))
    }

    /// Whether `user` has logged in through an identity provider, and its authorization has ended since.
    pub(crate) fn has_lapsed(self, reader: &Reader<'_>, user: &UserId) -> Result<bool, DecodeError> {
        if reader.entry(&Authorization::key_of(user)).is_none() {
            return Ok(false);
        }
        let Some((user, _)) = reader.get::<User>(user)? else { return Ok(false) };
        Ok(self.find_lease(reader, &user)?.is_none())
    }
}

/// Applies the recorded times of token keys, which no clock sets back.
fn has_ended_on_any_clock(
    reader: &Reader<'_>,
    authorization: &Authorization,
    expires: Wall,
) -> Result<bool, DecodeError> {
    if let Some((key, _)) = reader.get::<TokenKey>(&hex::encode(authorization.token_key))? {
        let reached = key_clock::read(reader, key.id)?.reached;
        return Ok(!reached.is_before(expires) || is_after_retirement(&key, authorization.verified));
    }
    // An authorization can outlast its key, and then follows the remaining ones.
    let set = reader.shared::<TokenKeySet>(TokenKeySet::ID)?;
    Ok(set.is_some_and(|(set, _)| set.clocks.values().any(|clock| !clock.reached.is_before(expires))))
}

/// Whether a login has given `right` to `user`.
pub(crate) fn is_mapped(reader: &Reader<'_>, user: &UserId, right: &MappedRight) -> Result<bool, DecodeError> {
    Ok(reader.shared::<Authorization>(user)?.is_some_and(|(authorization, _)| authorization.rights.contains(right)))
}

/// Records in `txn` that an administrator has assigned `right`, so that no login removes it. Returns whether it was mapped.
pub(crate) fn make_permanent(
    reader: &Reader<'_>,
    txn: &mut Txn,
    user: &UserId,
    right: &MappedRight,
) -> Result<bool, DecodeError> {
    let Some((mut authorization, revision)) = reader.get::<Authorization>(user)? else { return Ok(false) };
    let was_mapped = authorization.rights.remove(right);
    if was_mapped {
        txn.replace(authorization.key(), revision, authorization.encode());
    }
    Ok(was_mapped)
}

//! Token references: a token without its signature. A record stores one to stay tied to the rights of its creator.
//!
//! A reference cannot authenticate a request, so the store and its backups hold no secret. It loses every right that
//! its token loses, but does not expire with it: the record has its own lifetime. It ends two days later at the
//! earliest, when the token's revocation may be deleted.

use std::sync::Arc;

use auth::{AuthError, Caller};
use bytes::Bytes;
use store::{DecodeError, Reader};
use world::Wall;

use crate::key_clock;
use crate::record::{RevokedToken, TokenKey};
use crate::service::Identity;
use crate::token;
use crate::verify::ClaimsError;

/// The reference to `token`, which the caller has verified; `None` if it is not a token of this cloud.
pub fn to(token: &str) -> Option<Bytes> {
    token::without_signature(token).map(Bytes::from)
}

/// The owner of a reference, with the rights that it has in this state.
pub fn resolve(identity: &Identity, reader: &Reader<'_>, reference: &[u8]) -> Result<Arc<Caller>, AuthError> {
    let (key, claims) = token::unsigned_claims(reference).ok_or(AuthError::Invalid("it is damaged"))?;
    let unavailable = |error: DecodeError| AuthError::Unavailable(error.to_string());
    let key = reader.get::<TokenKey>(&hex::encode(key)).map_err(unavailable)?;
    let is_revoked = reader.entry(&RevokedToken::key_for(&claims.audit_id(), claims.expires)).is_some();
    let (key, _) = key.filter(|_| !is_revoked).ok_or(AuthError::Invalid("it was revoked"))?;
    let clock = key_clock::read(reader, key.id).map_err(unavailable)?;
    clock.check(&key, &claims, token::ALLOW_EXPIRED_SPAN).map_err(AuthError::Invalid)?;
    match identity.resolve_claims(reader, claims, identity.world.time().latest()) {
        Ok(verified) => Ok(verified.caller),
        Err(ClaimsError::Refused(reason) | ClaimsError::Forbidden(reason)) => Err(AuthError::Invalid(reason)),
        Err(ClaimsError::Damaged(error)) => Err(unavailable(error)),
    }
}

/// Whether the cell has recorded that `time` has passed for this reference. That remains so if a clock is set back.
pub fn has_reached(reader: &Reader<'_>, reference: &[u8], time: Wall) -> bool {
    let clock = token::unsigned_claims(reference).and_then(|(key, _)| key_clock::read(reader, key).ok());
    clock.is_some_and(|clock| !clock.reached.is_before(time))
}

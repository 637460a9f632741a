//! Token references: a token without its signature. A record stores one to stay tied to the rights of its creator.
//!
//! A reference cannot authenticate a request, so the store and its backups hold no secret. It loses every right that
//! its token loses, but does not expire with it: the record has its own lifetime.

use std::sync::Arc;

use auth::{AuthError, Caller};
use bytes::Bytes;
use store::{Reader, Record};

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
    let is_revoked = reader.entry(&TokenKey::key_of(&hex::encode(key))).is_none()
        || reader.entry(&RevokedToken::key_for(&claims.audit_id(), claims.expires)).is_some();
    if is_revoked {
        return Err(AuthError::Invalid("it was revoked"));
    }
    match identity.resolve_claims(reader, claims, identity.world.wall()) {
        Ok(verified) => Ok(verified.caller),
        Err(ClaimsError::Refused(reason) | ClaimsError::Forbidden(reason)) => Err(AuthError::Invalid(reason)),
        Err(ClaimsError::Damaged(error)) => Err(AuthError::Unavailable(error.to_string())),
    }
}

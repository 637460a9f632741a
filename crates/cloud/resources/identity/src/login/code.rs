//! The single-use codes with which a browser passes its login to `mainstay login`.
//!
//! A code is the browser's token and a deadline, encrypted for one PKCE challenge. So any API process can redeem it, and
//! nothing is stored until it is used. The new token has the origin and the expiry of the browser's, like any derived token.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use secrets::Subject;
use store::{Record, Txn};
use world::Wall;

use super::{LoginError, Proof, ScopeRequest};
use crate::commit::Decision;
use crate::error::Error;
use crate::key_clock::exceeds_lifetime;
use crate::record::RevokedToken;
use crate::service::Identity;
use crate::verify::VerifiedToken;

/// Enough to copy a code by hand.
const LIFETIME: Duration = Duration::from_secs(120);
const USED_RETENTION: Duration = Duration::from_secs(3600);

/// The PKCE challenge of `verifier`, by the method S256.
pub fn derive_challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()))
}

/// Whether `text` has the form of a challenge.
pub fn is_challenge(text: &str) -> bool {
    URL_SAFE_NO_PAD.decode(text).is_ok_and(|bytes| bytes.len() == SHA256.output_len())
}

/// Creates and redeems login codes.
pub struct LoginCodes<'a>(pub &'a Identity);

impl LoginCodes<'_> {
    /// A code that passes the login of `token` to the holder of the challenge's verifier.
    pub async fn create(&self, token: &str, challenge: &str) -> Result<String, Error> {
        let Identity { world, view, vault, .. } = self.0;
        let content = format!("{} {token}", (world.time().latest() + LIFETIME).as_micros());
        // The transaction is discarded: a rotation has no record to re-encrypt, and a dropped key only voids the code.
        let encrypted = view
            .read(|reader| vault.encrypt(world, (reader, &mut Txn::new()), Subject::LoginCode(challenge), &content));
        Ok(URL_SAFE_NO_PAD.encode(encrypted.await??))
    }

    /// Exchanges a code for an unscoped token. A crash before the commit leaves the code valid and the token undelivered.
    pub async fn redeem(&self, code: &str, verifier: &str) -> Result<(String, Arc<VerifiedToken>), LoginError> {
        let challenge = derive_challenge(verifier);
        let Content { expires, token } = self
            .decrypt(code, &challenge)
            .ok_or(LoginError::Refused("the code is incomplete, or for another request"))?;
        let now = self.0.world.time().latest();
        if !now.is_before(expires) || exceeds_lifetime(expires, LIFETIME, now) {
            return Err(LoginError::Refused("the code has expired"));
        }
        let (issued, verified) = self.0.login(&[Proof::Token(token)], &ScopeRequest::Unscoped).await?;
        // The record outlives the code, so a host with a slow clock cannot accept the code again.
        let user = verified.claims.user.to_string();
        let used = RevokedToken { audit_id: challenge, expires: expires + USED_RETENTION, user };
        let is_first_use = self.0.change(|reader| {
            if reader.entry(&used.key()).is_some() {
                return Decision::nothing(false);
            }
            let mut txn = Txn::new();
            txn.create(used.key(), used.encode());
            Decision::plain(txn, true)
        });
        is_first_use.await?.then_some((issued, verified)).ok_or(LoginError::Refused("the code was used already"))
    }

    fn decrypt(&self, code: &str, challenge: &str) -> Option<Content> {
        let encrypted = String::from_utf8(URL_SAFE_NO_PAD.decode(code).ok()?).ok()?;
        let text = self.0.vault.decrypt_for(Subject::LoginCode(challenge), &encrypted).ok()?;
        let (micros, token) = text.split_once(' ')?;
        Some(Content { expires: Wall::from_micros(micros.parse().ok()?), token: token.to_owned() })
    }
}

struct Content {
    expires: Wall,
    token: String,
}

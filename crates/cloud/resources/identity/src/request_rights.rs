//! The rights of a request's token, which the store checks again in each state that the request uses.
//!
//! While the identity epoch is unchanged, that costs one lookup.

use std::sync::Arc;
use std::time::Duration;

use auth::AuthError;
use store::port::LIMITS;
use store::request::{self, Rights};
use store::{Reader, Txn};
use world::Wall;

use crate::service::Identity;
use crate::verify::{VerifiedToken, Verifier};

/// The operations of a transaction that remain for commit hooks and the trimming of histories.
const RESERVED_OPERATIONS: usize = 10;

struct TokenRights {
    verifier: Verifier,
    token: String,
    admitted: Arc<VerifiedToken>,
    /// A token that expires during a request does not end it.
    admitted_at: Wall,
}

impl Identity {
    /// [`Identity::inspect`] for the token with which the current request acts. If the token has fewer rights in a state
    /// that the request reads later, that read fails.
    pub async fn authorize(&self, token: &str) -> Result<Arc<VerifiedToken>, AuthError> {
        let admitted_at = self.world.time().latest();
        let verified = self.inspect(token).await?;
        let admitted = Arc::clone(&verified);
        let verifier = self.verifier.clone();
        request::require(Arc::new(TokenRights { verifier, token: token.to_owned(), admitted, admitted_at }));
        Ok(verified)
    }
}

impl TokenRights {
    fn verify_again(&self, reader: &Reader<'_>) -> bool {
        let Ok(current) = self.verifier.verify(reader, &self.token, self.admitted_at, Duration::ZERO) else {
            return false;
        };
        let admitted = &self.admitted.caller;
        admitted.operator <= current.caller.operator
            && admitted.roles.iter().all(|role| current.caller.roles.contains(role))
    }
}

impl Rights for TokenRights {
    fn hold_in(&self, reader: &Reader<'_>) -> bool {
        self.verifier.is_current(reader, &self.admitted, self.admitted_at) || self.verify_again(reader)
    }

    fn add_preconditions(&self, reader: &Reader<'_>, txn: &mut Txn) {
        let epoch = &self.verifier.epoch;
        let (_, used) = reader.observed(|reader| self.verify_again(reader));
        let mut keys = Vec::from_iter(used.entries.iter().map(|(key, _)| *key).chain(&used.absent));
        // The epoch covers all of these, but would make all concurrent changes of rights conflict with each other.
        keys.retain(|key| *key != epoch);
        keys.sort();
        keys.dedup();
        if txn.operations() + keys.len() + RESERVED_OPERATIONS > LIMITS.operations {
            keys = vec![epoch];
        }
        for key in keys {
            txn.as_read(key.clone(), reader.revision_of(key));
        }
    }
}

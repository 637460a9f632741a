//! Replaces an imported hash at its first use, so that later logins have the usual cost.

use store::{Hookable, Record, Txn};

use crate::commit::Decision;
use crate::password::Verdict;
use crate::record::{ApplicationCredential, User};
use crate::service::Identity;

/// A record with the hash of a secret.
pub(super) trait HashedRecord: Record + Clone + Sync {
    fn hash_mut(&mut self) -> Option<&mut String>;
}

impl HashedRecord for User {
    fn hash_mut(&mut self) -> Option<&mut String> {
        self.password_hash.as_mut()
    }
}

impl HashedRecord for ApplicationCredential {
    fn hash_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.secret_hash)
    }
}

/// Stores a new hash of `secret`, if that has matched an imported hash of `verified`. After a failure the old hash
/// remains, and the login proceeds.
pub(super) async fn replace_imported<R: HashedRecord>(
    identity: &Identity,
    verified: &R,
    secret: &str,
    verdict: Verdict,
) {
    let Verdict::Imported { bytes_max } = verdict else { return };
    let Ok(new) = identity.passwords.rehash(&identity.world, secret, bytes_max).await else { return };
    let old = verified.clone().hash_mut().cloned();
    // This write is not the request's own change, so the request's commit hook is detached.
    let changes = identity.changes.with_commit_hook(None);
    let replaced = changes.change(|reader| {
        let mut txn = Txn::new();
        if let Some(entry) = reader.entry(&verified.key()) {
            let (mut record, revision) = R::decode_entry(entry)?;
            // The password may have been changed since its verification.
            if let Some(hash) = record.hash_mut().filter(|hash| old.as_deref() == Some(hash.as_str())) {
                hash.clone_from(&new);
                txn.replace(record.key(), revision, record.encode());
            }
        }
        Decision::plain(txn, ())
    });
    if let Err(error) = replaced.await {
        tracing::warn!(%error, "cannot replace an imported hash yet");
    }
}

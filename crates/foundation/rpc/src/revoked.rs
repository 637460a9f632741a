//! Revoked keys: those of removed members, which are refused with any certificate.
//!
//! One list in each process, shared by all its connections in both directions. It may change at any time: each handshake checks
//! it, and open connections end when their peer's key is added.
//!
//! Out of scope: the source of the list.

use std::collections::BTreeSet;
use std::pin::pin;

use parking_lot::RwLock;
use pki::KeyHash;
use tokio::sync::Notify;

/// The revocation list.
#[derive(Default)]
pub struct RevokedKeys {
    keys: RwLock<BTreeSet<KeyHash>>,
    changed: Notify,
}

impl RevokedKeys {
    /// Replaces the list. Connections with these keys end at once.
    pub fn set(&self, keys: BTreeSet<KeyHash>) {
        let mut current = self.keys.write();
        if *current != keys {
            *current = keys;
            drop(current);
            self.changed.notify_waiters();
        }
    }

    /// Whether `key` is revoked.
    pub fn contains(&self, key: &KeyHash) -> bool {
        self.keys.read().contains(key)
    }

    /// Completes when `key` is revoked.
    pub(crate) async fn wait_until_revoked(&self, key: KeyHash) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.contains(&key) {
                return;
            }
            changed.await;
        }
    }
}

impl std::fmt::Debug for RevokedKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.keys.read().iter()).finish()
    }
}

//! The configuration that a process uses: the newest document that it has received, resolved for its own location.
//!
//! Read a value when it is needed, and do not cache it. Code that must react to a change uses [`Settings::changed`] or
//! [`Settings::follow`].

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use pki::KeyHash;
use tokio::sync::Notify;
use world::World;

use crate::document::{Document, Layers};
use crate::key::{FromValue, Key};
use crate::scope::ConfigLocation;

/// The configuration of a process. Share it in an [`Arc`].
pub struct Settings {
    location: ConfigLocation,
    running: RwLock<ActiveConfig>,
    /// The newest revision that is known to exist, here or elsewhere.
    known: Mutex<u64>,
    changed: Notify,
    behind: Notify,
}

#[derive(Default)]
struct ActiveConfig {
    document: Arc<Document>,
    layers: Layers,
}

impl Settings {
    /// For a process at `location`. It uses the defaults until it receives a document.
    pub fn new(location: ConfigLocation) -> Arc<Settings> {
        Arc::new(Settings {
            location,
            running: RwLock::default(),
            known: Mutex::new(0),
            changed: Notify::new(),
            behind: Notify::new(),
        })
    }

    /// The defaults, for code without a location.
    pub fn defaults() -> Arc<Settings> {
        Settings::new(ConfigLocation::default())
    }

    /// Uses `document` from now on, unless the present one is as new; returns whether it does.
    pub fn take(&self, document: Document) -> bool {
        let (revision, layers) = (document.revision, Layers::of(&document));
        let fresh = ActiveConfig { document: Arc::new(document), layers };
        let mut running = self.running.write();
        if running.document.revision >= revision {
            return false;
        }
        *running = fresh;
        drop(running);
        self.changed.notify_waiters();
        self.behind(revision);
        true
    }

    /// The value for this process.
    pub fn get<T: FromValue>(&self, key: &Key<T>) -> T {
        self.get_at(key, &self.location)
    }

    /// The value at `location`, for decisions about another node or zone.
    pub fn get_at<T: FromValue>(&self, key: &Key<T>, location: &ConfigLocation) -> T {
        let running = self.running.read();
        let (value, _) = running.layers.winner(key.spec(), location);
        T::from_value(&value).expect("a key's shape produces only values of its type")
    }

    /// The revision of the present document; 0: the defaults.
    pub fn revision(&self) -> u64 {
        self.running.read().document.revision
    }

    /// Revoked keys of removed members, as far as this process knows.
    pub fn refused(&self) -> BTreeSet<KeyHash> {
        self.running.read().document.refused.clone()
    }

    /// The format level of the cell, as far as this process knows. Features of a newer level are off.
    pub fn format(&self) -> proto::release::Format {
        self.running.read().document.format
    }

    /// The present document.
    pub fn document(&self) -> Arc<Document> {
        Arc::clone(&self.running.read().document)
    }

    /// Waits for a document that is newer than `seen`, and returns its revision.
    pub async fn changed(&self, seen: u64) -> u64 {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let revision = self.revision();
            if revision > seen {
                return revision;
            }
            changed.await;
        }
    }

    /// Calls `apply` now and after every change, as long as the process runs.
    pub fn follow(self: &Arc<Self>, world: &World, apply: impl Fn(&Settings) + Send + 'static) {
        let settings = Arc::clone(self);
        let mut seen = settings.revision();
        apply(&settings);
        world.spawn("settings", async move {
            loop {
                seen = settings.changed(seen).await;
                apply(&settings);
            }
        });
    }

    /// Notes that the cell's configuration is at `revision`, which the answer to a call has reported.
    pub fn behind(&self, revision: u64) {
        let mut known = self.known.lock();
        if revision > *known {
            *known = revision;
            drop(known);
            self.behind.notify_waiters();
        }
    }

    /// Waits until a newer document is known to exist than the present one, and returns its revision.
    pub async fn wanted(&self) -> u64 {
        loop {
            let mut behind = std::pin::pin!(self.behind.notified());
            behind.as_mut().enable();
            let known = *self.known.lock();
            if known > self.revision() {
                return known;
            }
            behind.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::document::{Slot, StoredValue};
    use crate::keys;
    use crate::scope::Scope;

    fn document(revision: u64, calls: &str) -> Document {
        let slot = Slot { key: "rpc.calls_max".into(), scope: Scope::Cell };
        Document {
            revision,
            values: [(slot, StoredValue { schema: 1, text: calls.into() })].into(),
            ..Document::default()
        }
    }

    #[test]
    fn an_older_document_changes_nothing() {
        let settings = Settings::defaults();
        assert_eq!((settings.revision(), settings.get(&keys::CALLS_MAX)), (0, 4096));
        assert!(settings.take(document(7, "100")));
        assert!(!settings.take(document(7, "200")) && !settings.take(document(6, "200")));
        assert_eq!((settings.revision(), settings.get(&keys::CALLS_MAX)), (7, 100));
        assert_eq!(settings.changed(6).now_or_never(), Some(7));
        let mut waiting = Box::pin(settings.changed(7));
        assert_eq!(waiting.as_mut().now_or_never(), None);
        settings.take(document(9, "300"));
        assert_eq!(waiting.now_or_never(), Some(9));
    }

    #[test]
    fn stale_settings_wait_for_the_newer_revision() {
        let settings = Settings::defaults();
        let mut waiting = Box::pin(settings.wanted());
        assert_eq!(waiting.as_mut().now_or_never(), None);
        settings.behind(7);
        settings.behind(5);
        assert_eq!(waiting.now_or_never(), Some(7));
        settings.take(document(6, "100"));
        assert_eq!(settings.wanted().now_or_never(), Some(7));
        settings.take(document(8, "100"));
        assert_eq!(settings.wanted().now_or_never(), None);
    }
}

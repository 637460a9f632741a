//! A process whose watch lags behind the store.

use std::sync::Arc;

use async_trait::async_trait;
use auth::AuthError;
use store::double::{Double, LossyWatches};
use store::{Batch, KeyRange, ReadError, Revision, Store, View, Watch, WatchError};
use tokio::sync::watch;

use super::{Cloud, cloud, os_world};
use crate::{Identity, Passwords};

/// A store that delays watch events while `paused` is true, until the newest revision is requested.
struct LaggingStore {
    inner: Arc<dyn Store>,
    paused: watch::Sender<bool>,
}

struct LaggingWatch {
    inner: Box<dyn Watch>,
    paused: watch::Receiver<bool>,
}

#[async_trait]
impl Double for LaggingStore {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        let inner = self.inner.watch(range, after).await?;
        Ok(Box::new(LaggingWatch { inner, paused: self.paused.subscribe() }))
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        self.paused.send_replace(false);
        self.inner.head().await
    }
}

#[async_trait]
impl Watch for LaggingWatch {
    async fn next(&mut self) -> Result<Vec<Arc<Batch>>, WatchError> {
        let batches = self.inner.next().await;
        let _gone = self.paused.wait_for(|paused| !paused).await;
        batches
    }
}

#[tokio::test]
async fn revocation_applies_despite_lagging_watch() {
    let cloud = cloud().await;
    let (_, _, grant, token) = cloud.member("member").await;
    let paused = watch::Sender::new(false);
    let late = LaggingStore { inner: Arc::clone(cloud.identity.view.store()), paused: paused.clone() };
    let view = View::open(&os_world(), Arc::new(late), crate::indexes()).await.unwrap();
    let other = Cloud { identity: Identity::new(&os_world(), view, Passwords::start(1).unwrap()) };
    assert_eq!(other.roles(&token).await.unwrap(), "member reader");
    paused.send_replace(true);
    cloud.identity.revoke_grant(&grant).await.unwrap();
    // Simulate that the last synchronization was long ago.
    *other.identity.compared.lock() = None;
    other.assert_rejected(&token, "the role was revoked").await;
}

/// A store that stops answering, and delivers no events, while its watches are paused.
struct PartitionedStore(LaggingStore);

#[async_trait]
impl Double for PartitionedStore {
    fn real(&self) -> &dyn Store {
        &self.0
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        if *self.0.paused.borrow() {
            return Err(ReadError { reason: "the link is down".to_owned() });
        }
        self.0.inner.head().await
    }
}

#[tokio::test]
async fn old_view_verifies_tokens_only_while_no_peer_is_ahead() {
    let cloud = cloud().await;
    let (_, _, grant, token) = cloud.member("member").await;
    let paused = watch::Sender::new(false);
    let store = LaggingStore { inner: Arc::clone(cloud.identity.view.store()), paused: paused.clone() };
    let view = View::open(&os_world(), Arc::new(PartitionedStore(store)), crate::indexes()).await.unwrap();
    let other = Identity::new(&os_world(), view, Passwords::start(1).unwrap());
    let peer = Arc::clone(&cloud.identity.view);
    other.set_peer_revisions(Box::new(move || Box::pin(std::future::ready(Some(peer.revision())))));
    paused.send_replace(true);
    other.inspect(&token).await.unwrap();

    cloud.identity.revoke_grant(&grant).await.unwrap();
    cloud.identity.view.read(|_| ()).await.unwrap();
    *other.compared.lock() = None;
    assert!(matches!(other.inspect(&token).await, Err(AuthError::Unavailable(_))));
    paused.send_replace(false);
    assert!(matches!(other.inspect(&token).await, Err(AuthError::Invalid(_))));
}

#[tokio::test]
async fn isolated_process_verifies_no_token() {
    let cloud = cloud().await;
    let (_, _, grant, token) = cloud.member("member").await;
    let paused = watch::Sender::new(false);
    let store = LaggingStore { inner: Arc::clone(cloud.identity.view.store()), paused: paused.clone() };
    let view = View::open(&os_world(), Arc::new(PartitionedStore(store)), crate::indexes()).await.unwrap();
    let other = Identity::new(&os_world(), view, Passwords::start(1).unwrap());
    other.inspect(&token).await.unwrap();
    other.set_peer_revisions(Box::new(|| Box::pin(std::future::ready(None))));
    paused.send_replace(true);

    cloud.identity.revoke_grant(&grant).await.unwrap();
    *other.compared.lock() = None;
    assert!(matches!(other.inspect(&token).await, Err(AuthError::Unavailable(_))));
}

#[tokio::test]
async fn reload_ends_a_role_whose_deletion_was_lost() {
    let cloud = cloud().await;
    let (_, _, grant, token) = cloud.member("member").await;
    let lossy = LossyWatches::new(Arc::clone(cloud.identity.view.store()), |batches| {
        for batch in batches {
            Arc::make_mut(batch).events.retain(|event| event.entry.is_some());
        }
    });
    let view = View::open(&os_world(), Arc::new(lossy), crate::indexes()).await.unwrap();
    let other = Cloud { identity: Identity::new(&os_world(), Arc::clone(&view), Passwords::start(1).unwrap()) };
    cloud.identity.revoke_grant(&grant).await.unwrap();
    view.read(|_| ()).await.unwrap();
    assert_eq!(other.roles(&token).await.unwrap(), "member reader", "the token is cached with the new epoch");
    assert_eq!(view.compare().await.unwrap().tables.len(), 1);
    other.assert_rejected(&token, "the view was reloaded").await;
}

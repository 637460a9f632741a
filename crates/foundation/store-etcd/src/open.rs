//! The port over etcd, and how it is opened.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use futures_util::FutureExt;
use store::engine::{WAITING_BYTES_MAX, WAITING_COMMITS_MAX};
use store::forward::{BatchResults, BatchWriter, ForwardedBatch, Forwarder, SenderFence};
use store::heads::Heads;
use store::port::Snapshot;
use store::{CommitError, Entry, Key, KeyRange, Page, ReadError, Revision, Store, Txn, View, Watch, WatchError};
use tokio::sync::{mpsc, oneshot};
use world::World;

use crate::cluster::Cluster;
use crate::commit::{COMMIT_WAIT_MAX, Committer, Peers, Request, SharedState};
use crate::endpoint::Endpoint;
use crate::events::EventCounts;
use crate::history::HistoryBreak;
use crate::keys::Keys;
use crate::merge::Submission;
use crate::read::Reader;
use crate::revision::{GENERATION_MAX, Generation};
use crate::settings::{OpenError, Settings};
use crate::tls::Tls;
use crate::transport::Dialer;
use crate::{snapshot, watch};

/// A cell's store on etcd. Cloning shares its connections and its committer, which ends with the last clone.
#[derive(Clone)]
pub struct EtcdStore {
    world: World,
    pub(crate) reader: Reader,
    heads: Arc<Heads>,
    tables: Arc<OnceLock<Vec<Key>>>,
    queue: mpsc::Sender<Request>,
    pub(crate) shared: Arc<SharedState>,
}

/// The client for the members in `settings`, and the cell's key names.
pub(crate) fn cluster(world: &World, settings: Settings) -> Result<(Cluster, Keys), OpenError> {
    create_client(world, settings, None)
}

fn create_client(
    world: &World,
    settings: Settings,
    dialer: Option<Arc<dyn Dialer>>,
) -> Result<(Cluster, Keys), OpenError> {
    if !settings.prefix.ends_with('/') {
        return Err(OpenError::Prefix(settings.prefix));
    }
    if settings.generation > GENERATION_MAX {
        return Err(OpenError::Generation(settings.generation));
    }
    if settings.endpoints.is_empty() {
        return Err(OpenError::NoEndpoint);
    }
    let endpoints = |tls: Option<&Tls>| {
        let tls = tls.map(Tls::config).transpose()?;
        let parsed = settings.endpoints.iter().map(|text| Endpoint::parse(text, tls.as_ref()));
        parsed.map(|endpoint| Ok(endpoint?.with_dialer(dialer.clone()))).collect::<Result<Vec<_>, OpenError>>()
    };
    let fallback = settings.tls.as_ref().and_then(Tls::fallback).map(Some);
    let by_identity = [settings.tls.as_ref()].into_iter().chain(fallback).map(endpoints).collect::<Result<_, _>>()?;
    let keys = Keys::new(&settings.prefix);
    Ok((Cluster::new(world, by_identity, &keys, settings.user), keys))
}

/// Opens the store. Connects on the first call; calls fail until a member is reachable.
pub fn open(world: &World, settings: Settings) -> Result<EtcdStore, OpenError> {
    let generation = Generation(settings.generation);
    let (cluster, keys) = cluster(world, settings)?;
    Ok(over(world, cluster, keys, generation))
}

/// [`open()`], with the connections of `dialer`.
pub fn open_with(world: &World, settings: Settings, dialer: Arc<dyn Dialer>) -> Result<EtcdStore, OpenError> {
    let generation = Generation(settings.generation);
    let (cluster, keys) = create_client(world, settings, Some(dialer))?;
    Ok(over(world, cluster, keys, generation))
}

/// The store that uses the client `cluster`.
pub(crate) fn over(world: &World, cluster: Cluster, keys: Keys, generation: Generation) -> EtcdStore {
    let reader = Reader { etcd: Arc::new(cluster), keys, generation, hints: Arc::default() };
    let (queue, requests) = mpsc::channel(WAITING_COMMITS_MAX);
    let shared = Arc::new(SharedState::default());
    let committer = Committer::new(world, reader.clone(), requests, Arc::clone(&shared));
    world.spawn("etcd committer", committer.run());
    EtcdStore { world: world.clone(), reader, heads: Arc::default(), tables: Arc::default(), queue, shared }
}

impl EtcdStore {
    /// Lets the committer take counters and the kinds of keys from `view`, which follows this store, instead of reading
    /// them before a commit. etcd still compares them. Only the first view is accepted.
    pub fn attach(&self, view: &Arc<View>) {
        let _first_stays = self.shared.view.set(Arc::downgrade(view));
    }

    /// Names the prefixes of the tables that may be large, which makes reading them cheaper. Only the first call counts.
    pub fn set_tables(&self, prefixes: impl IntoIterator<Item = &'static str>) {
        let _first_stays = self.tables.set(prefixes.into_iter().map(Key::from).collect());
    }

    /// Permits larger commits, which use nested transactions. Only for a user that may write all keys of the cell: older
    /// releases of etcd do not check the rights for nested changes.
    pub fn allow_nesting(&self) {
        self.shared.may_nest.store(true, Ordering::Relaxed);
    }

    /// Lets the committer forward transactions to a process that keeps winning races against it, and offers the same to
    /// others. They must reach this store's [`BatchWriter`] under the name `own`. Only the first call counts.
    pub fn share_writer(&self, own: &str, forwarder: Arc<dyn Forwarder>) {
        let _first_stays = self.shared.peers.set(Peers { own: own.to_owned(), forwarder });
    }

    /// The counts of the committer's shortcuts and recoveries.
    pub fn events(&self) -> EventCounts {
        self.shared.events.clone()
    }

    /// Completes when etcd does not continue the history that this store has read. All calls fail from then on.
    pub async fn wait_for_history_break(&self) -> HistoryBreak {
        self.reader.etcd.history.wait_for_break().await
    }

    /// Queues `txn` at once, and returns the future of its result.
    fn submit(
        &self,
        txn: Txn,
        sender: Option<Arc<SenderFence>>,
    ) -> impl Future<Output = Result<Revision, CommitError>> + use<> {
        let (reply, answer) = oneshot::channel();
        let until = self.world.now() + COMMIT_WAIT_MAX;
        let queued = txn
            .weigh()
            .map_err(CommitError::Invalid)
            .and_then(|bytes| self.enqueue(Request { submission: Submission { txn, bytes, until, sender }, reply }));
        async move {
            queued?;
            answer.await.unwrap_or_else(|_| Err(CommitError::Unknown { reason: "the committer ended".into() }))
        }
    }

    fn enqueue(&self, request: Request) -> Result<(), CommitError> {
        let bytes = request.submission.bytes;
        let waiting = self.shared.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let reason = if waiting > WAITING_BYTES_MAX {
            format!("{waiting} bytes of transactions are already queued")
        } else {
            match self.queue.try_send(request) {
                Ok(()) => return Ok(()),
                Err(mpsc::error::TrySendError::Full(_)) => {
                    format!("{WAITING_COMMITS_MAX} transactions are already queued")
                }
                Err(mpsc::error::TrySendError::Closed(_)) => "this process is exiting".into(),
            }
        };
        self.shared.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
        Err(CommitError::NotNow { reason })
    }
}

#[async_trait]
impl BatchWriter for EtcdStore {
    async fn commit_batch(&self, ForwardedBatch { fence, txns }: ForwardedBatch) -> BatchResults {
        let sender = Arc::new(fence);
        // All are queued before the first is awaited, so that they can share a commit.
        let queued: Vec<_> = txns.into_iter().map(|txn| self.submit(txn, Some(Arc::clone(&sender)))).collect();
        let mut results = Vec::with_capacity(queued.len());
        for result in queued {
            results.push(result.await);
        }
        results
    }
}

#[async_trait]
impl Store for EtcdStore {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.reader.get(key).await
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.reader.range(range, limit).await
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        watch::open(&self.world, &self.reader, range, after)
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        snapshot::open(&self.world, &self.reader, self.tables.get().map_or(&[], Vec::as_slice)).await
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        self.submit(txn, None).await
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        if let Some(revision) = self.shared.head_waiters.wait(&self.world).await {
            return Ok(revision);
        }
        let reader = self.reader.clone();
        self.heads.ask(move || async move { reader.head().await }.boxed()).await
    }
}

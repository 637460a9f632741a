//! The client: a store that calls the service.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use proto::store::v1 as wire;
use proto::store::v1::commit_response::Outcome;
use proto::store::v1::store_service_client::StoreServiceClient;
use rpc::{Channel, Peers, Target};
use store::heads::Heads;
use store::port::Snapshot;
use store::{Batch, CommitError, Entry, Key, KeyRange, Page, ReadError, Revision, Store, Txn, Watch, WatchError};
use telemetry::{Cx, Ring};
use tonic::{Status, Streaming};

use crate::convert;
use crate::fence::{Queue, RequestSequence};

/// The timeout for the start of a response. Streams have no limit after that.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// A store that another process has open. Cloning shares it.
#[derive(Clone)]
pub struct RemoteStore {
    remote: Remote,
    heads: Arc<Heads>,
    queue: Arc<Queue>,
}

#[derive(Clone)]
struct Remote {
    peers: Arc<dyn Peers>,
    target: Target,
    ring: Arc<Ring>,
}

impl RemoteStore {
    /// The store that `target` holds, reached through `peers`. Connects with the first call.
    pub fn new(peers: Arc<dyn Peers>, target: Target, ring: &Arc<Ring>) -> RemoteStore {
        let queue = Arc::new(Queue::new(ring.world()));
        RemoteStore { remote: Remote { peers, target, ring: Arc::clone(ring) }, heads: Arc::default(), queue }
    }

    /// Measures the disk that holds the store. Fails if its process is of the previous release.
    pub async fn disk_space(&self) -> Result<wire::GetDiskSpaceResponse, ReadError> {
        Ok(self.remote.client().get_disk_space(wire::GetDiskSpaceRequest {}).await.map_err(unreadable)?.into_inner())
    }
}

impl Remote {
    fn client(&self) -> StoreServiceClient<Channel> {
        let deadline = self.ring.world().now() + ANSWER_WAIT_MAX;
        let cx = Cx::root(&self.ring, None, deadline);
        StoreServiceClient::new(self.peers.channel(&self.target, &cx))
    }

    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        let request = wire::GetRequest { key: key.to_bytes() };
        let response = self.client().get(request).await.map_err(unreadable)?.into_inner();
        let entry = response.entry.map(convert::entry_from_wire).transpose().map_err(invalid_response)?;
        Ok(entry.map(|(_, entry)| entry))
    }

    async fn commit(&self, txn: Txn, place: RequestSequence) -> Result<wire::CommitResponse, CommitError> {
        let response = self.client().commit(convert::txn_to_wire(txn, Some(place))).await;
        Ok(response.map_err(convert::outcome_from_status)?.into_inner())
    }

    async fn head(self) -> Result<Revision, ReadError> {
        Ok(self.get(&Key::HEAD).await?.map_or(Revision::ZERO, |entry| entry.modified))
    }
}

#[async_trait]
impl Store for RemoteStore {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.remote.get(key).await
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        let limit = u64::try_from(limit).unwrap_or(u64::MAX);
        let request = wire::RangeRequest { range: Some(convert::range_to_wire(range)), limit };
        let mut chunks = self.remote.client().range(request).await.map_err(unreadable)?.into_inner();
        let mut page: Option<Page> = None;
        while let Some(chunk) = chunks.message().await.map_err(unreadable)? {
            let entries = convert::entries_from_wire(chunk.entries).map_err(invalid_response)?;
            let revision = Revision::from_u64(chunk.revision);
            page.get_or_insert_with(|| Page { entries: Vec::new(), more: chunk.more, revision })
                .entries
                .extend(entries);
        }
        page.ok_or_else(|| invalid_response("a page without any chunk".into()))
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        let request = wire::WatchRequest { range: Some(convert::range_to_wire(range)), after: after.as_u64() };
        let stream = self.remote.client().watch(request).await.map_err(closed)?.into_inner();
        Ok(Box::new(RemoteWatch { stream, after: (*range == KeyRange::all()).then_some(after) }))
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let mut stream =
            self.remote.client().snapshot(wire::SnapshotRequest {}).await.map_err(unreadable)?.into_inner();
        let first = stream.message().await.map_err(unreadable)?;
        let first = first.ok_or_else(|| invalid_response("a snapshot without any chunk".into()))?;
        let ready = convert::entries_from_wire(first.entries).map_err(invalid_response)?;
        Ok(Box::new(RemoteSnapshot { revision: Revision::from_u64(first.revision), ready, stream }))
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        txn.check().map_err(CommitError::Invalid)?;
        let pending = self.queue.begin();
        let answer = self.remote.commit(txn.clone(), pending.sequence()).await?;
        let Some(Outcome::OtherIncarnation(incarnation)) = answer.outcome else {
            return convert::outcome_from_wire(answer);
        };
        // The first commit of this process, or to this incarnation of the store: it was not applied.
        self.queue.set_incarnation(incarnation);
        convert::outcome_from_wire(self.remote.commit(txn, pending.sequence()).await?)
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        let remote = self.remote.clone();
        self.heads.ask(move || remote.head().boxed()).await
    }
}

struct RemoteWatch {
    stream: Streaming<wire::WatchResponse>,
    /// The last revision that was delivered, if the watch covers all keys and so receives every commit.
    after: Option<Revision>,
}

impl RemoteWatch {
    /// Checks that no commit is missing. The served store is the embedded engine, whose revisions are consecutive.
    fn advance(&mut self, batches: &[Arc<Batch>]) -> Result<(), WatchError> {
        let Some(after) = self.after else { return Ok(()) };
        let last =
            batches.iter().try_fold(after, |last, batch| (batch.revision == last.next()).then_some(batch.revision));
        self.after = Some(last.ok_or(WatchError::Compacted { after })?);
        Ok(())
    }
}

#[async_trait]
impl Watch for RemoteWatch {
    async fn next(&mut self) -> Result<Vec<Arc<Batch>>, WatchError> {
        // The only await, and no received data is held across it, so this is cancel-safe.
        let response = self.stream.message().await.map_err(closed)?;
        let broken = |reason: &str| WatchError::Closed { reason: reason.to_owned() };
        let Some(response) = response else { return Err(broken("the store ended the watch")) };
        if let Some(compacted) = response.compacted {
            return Err(WatchError::Compacted { after: Revision::from_u64(compacted.after) });
        }
        let batches = response.batches.into_iter().map(|batch| convert::batch_from_wire(batch).map(Arc::new));
        let batches = batches.collect::<Result<Vec<_>, _>>().map_err(|what| broken(&what))?;
        self.advance(&batches)?;
        Ok(batches)
    }
}

struct RemoteSnapshot {
    revision: Revision,
    /// Entries that came with the revision.
    ready: Vec<(Key, Entry)>,
    stream: Streaming<wire::SnapshotResponse>,
}

#[async_trait]
impl Snapshot for RemoteSnapshot {
    fn revision(&self) -> Revision {
        self.revision
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        let mut entries = std::mem::take(&mut self.ready);
        while entries.is_empty() {
            // Only the end of the stream is the end of the state: a broken one is an error.
            let Some(chunk) = self.stream.message().await.map_err(unreadable)? else { break };
            entries = convert::entries_from_wire(chunk.entries).map_err(invalid_response)?;
        }
        Ok(entries)
    }
}

fn unreadable(status: Status) -> ReadError {
    ReadError { reason: rpc::Error::from(status).to_string() }
}

fn closed(status: Status) -> WatchError {
    WatchError::Closed { reason: rpc::Error::from(status).to_string() }
}

fn invalid_response(what: convert::InvalidMessage) -> ReadError {
    ReadError { reason: format!("the store sent an invalid answer: {what}") }
}

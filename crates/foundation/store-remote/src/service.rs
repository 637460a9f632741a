//! A store as a gRPC service: decode, one call, encode. Long responses are streamed in chunks.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream::{self, Stream};
use pki::Role;
use proto::store::v1 as wire;
use proto::store::v1::store_service_server::{StoreService, StoreServiceServer};
use store::port::Snapshot;
use store::{Batch, Entry, Key, Op, ReadError, Revision, Store, Watch, WatchError};
use tonic::{Request, Response, Status};
use world::World;

use crate::convert;
use crate::fence::Gate;

/// The size at which a chunk is sent. One more entry or commit may still be in it, so a message stays far below the 4
/// MiB that every receiver accepts.
const CHUNK_BYTES: usize = 1024 * 1024;
/// The maximum overhead of an entry, in addition to its key and value.
const OVERHEAD_BYTES: usize = 64;

type Chunks<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Whether a process of a role may change a key.
pub type WriteRule = Box<dyn Fn(Role, &Key) -> bool + Send + Sync>;

/// Measures the disk that holds the store.
pub type DiskProbe = Box<dyn Fn() -> std::io::Result<wire::GetDiskSpaceResponse> + Send + Sync>;

/// The service.
pub struct Service {
    store: Arc<dyn Store>,
    gate: Gate,
    may_write: WriteRule,
    disk: DiskProbe,
}

/// `store`, which was just opened, as a service to mount on a server.
pub fn service(world: &World, store: Arc<dyn Store>) -> StoreServiceServer<Service> {
    restricted_service(world, store, Box::new(|_, _| true), Box::new(|| Err(std::io::ErrorKind::Unsupported.into())))
}

/// The same, but it refuses a commit that changes a key against `may_write`, and reports the space on its `disk`.
pub fn restricted_service(
    world: &World,
    store: Arc<dyn Store>,
    may_write: WriteRule,
    disk: DiskProbe,
) -> StoreServiceServer<Service> {
    StoreServiceServer::new(Service { store, gate: Gate::new(world), may_write, disk })
}

#[tonic::async_trait]
impl StoreService for Service {
    type RangeStream = Chunks<wire::RangeResponse>;
    type WatchStream = Chunks<wire::WatchResponse>;
    type SnapshotStream = Chunks<wire::SnapshotResponse>;

    async fn get(&self, request: Request<wire::GetRequest>) -> Result<Response<wire::GetResponse>, Status> {
        let key = Key::new(request.into_inner().key);
        let entry = self.store.get(&key).await.map_err(unreadable)?;
        Ok(Response::new(wire::GetResponse { entry: entry.map(|entry| convert::entry_to_wire(&key, &entry)) }))
    }

    async fn range(&self, request: Request<wire::RangeRequest>) -> Result<Response<Self::RangeStream>, Status> {
        let request = request.into_inner();
        let range = convert::range_from_wire(request.range).map_err(invalid_request)?;
        let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
        let page = self.store.range(&range, limit).await.map_err(unreadable)?;
        let (more, revision) = (page.more, page.revision.as_u64());
        // Encoded lazily, as the receiver reads them.
        let chunks = chunks(page.entries, entry_bytes)
            .into_iter()
            .map(move |entries| Ok(wire::RangeResponse { entries: entries_to_wire(&entries), more, revision }));
        Ok(Response::new(Box::pin(stream::iter(chunks))))
    }

    async fn watch(&self, request: Request<wire::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let request = request.into_inner();
        let range = convert::range_from_wire(request.range).map_err(invalid_request)?;
        let after = Revision::from_u64(request.after);
        let watching = match self.store.watch(&range, after).await {
            Ok(watch) => WatchState::Following { watch, ready: VecDeque::new() },
            Err(compacted @ WatchError::Compacted { .. }) => WatchState::Refused(compacted),
            Err(WatchError::Closed { reason }) => return Err(rpc::Error::not_now(reason).into()),
        };
        Ok(Response::new(Box::pin(stream::unfold(watching, WatchState::next))))
    }

    async fn snapshot(&self, _: Request<wire::SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        let snapshot = self.store.snapshot().await.map_err(unreadable)?;
        // The first chunk is empty: it reports the revision at once.
        let reading = SnapshotState::Going { snapshot, ready: VecDeque::from([Vec::new()]) };
        Ok(Response::new(Box::pin(stream::unfold(reading, SnapshotState::next))))
    }

    async fn commit(&self, request: Request<wire::CommitRequest>) -> Result<Response<wire::CommitResponse>, Status> {
        let peer = rpc::peer_of(&request)?;
        let request = request.into_inner();
        let sequence = convert::sequence_from_wire(request.position.as_ref());
        let txn = convert::txn_from_wire(request).map_err(invalid_request)?;
        if let Some(key) = txn.ops.iter().map(Op::key).find(|key| !(self.may_write)(peer.role, key)) {
            return Err(Status::permission_denied(format!("{peer} may not write {key}")));
        }
        Ok(Response::new(match self.gate.admit(sequence) {
            Ok(()) => convert::outcome_to_wire(self.store.commit(txn).await),
            Err(rejection) => convert::rejection_to_wire(rejection),
        }))
    }

    async fn get_disk_space(
        &self,
        _: Request<wire::GetDiskSpaceRequest>,
    ) -> Result<Response<wire::GetDiskSpaceResponse>, Status> {
        Ok(Response::new((self.disk)().map_err(rpc::Error::not_now)?))
    }
}

/// The state of a watch's response stream.
enum WatchState {
    Following { watch: Box<dyn Watch>, ready: VecDeque<Vec<Arc<Batch>>> },
    Refused(WatchError),
    Ended,
}

impl WatchState {
    async fn next(self) -> Option<(Result<wire::WatchResponse, Status>, WatchState)> {
        match self {
            WatchState::Following { mut watch, mut ready } => {
                if ready.is_empty() {
                    match watch.next().await {
                        Ok(batches) => ready.extend(chunks(batches, batch_bytes)),
                        Err(error) => return Some((final_response(error), WatchState::Ended)),
                    }
                }
                let batches = ready.pop_front().unwrap_or_default();
                let batches = batches.iter().map(|batch| convert::batch_to_wire(batch)).collect();
                let response = wire::WatchResponse { batches, compacted: None };
                Some((Ok(response), WatchState::Following { watch, ready }))
            }
            WatchState::Refused(error) => Some((final_response(error), WatchState::Ended)),
            WatchState::Ended => None,
        }
    }
}

fn final_response(error: WatchError) -> Result<wire::WatchResponse, Status> {
    match error {
        WatchError::Compacted { after } => Ok(wire::WatchResponse {
            batches: Vec::new(),
            compacted: Some(wire::CompactionNotice { after: after.as_u64() }),
        }),
        WatchError::Closed { reason } => Err(rpc::Error::not_now(reason).into()),
    }
}

/// The state of a snapshot's response stream.
enum SnapshotState {
    Going { snapshot: Box<dyn Snapshot>, ready: VecDeque<Vec<(Key, Entry)>> },
    Ended,
}

impl SnapshotState {
    async fn next(self) -> Option<(Result<wire::SnapshotResponse, Status>, SnapshotState)> {
        let SnapshotState::Going { mut snapshot, mut ready } = self else { return None };
        if ready.is_empty() {
            match snapshot.next().await {
                Ok(page) if page.is_empty() => return None,
                Ok(page) => ready.extend(chunks(page, entry_bytes)),
                Err(error) => return Some((Err(unreadable(error)), SnapshotState::Ended)),
            }
        }
        let entries = entries_to_wire(&ready.pop_front().unwrap_or_default());
        let response = wire::SnapshotResponse { revision: snapshot.revision().as_u64(), entries };
        Some((Ok(response), SnapshotState::Going { snapshot, ready }))
    }
}

fn entries_to_wire(entries: &[(Key, Entry)]) -> Vec<wire::Entry> {
    entries.iter().map(|(key, entry)| convert::entry_to_wire(key, entry)).collect()
}

/// `all` split into chunks of about [`CHUNK_BYTES`], in order; one empty chunk if `all` is empty.
fn chunks<T>(all: Vec<T>, bytes: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut chunks, mut chunk, mut size) = (Vec::new(), Vec::new(), 0);
    for item in all {
        size += bytes(&item);
        chunk.push(item);
        if size >= CHUNK_BYTES {
            chunks.push(std::mem::take(&mut chunk));
            size = 0;
        }
    }
    if chunks.is_empty() || !chunk.is_empty() {
        chunks.push(chunk);
    }
    chunks
}

fn entry_bytes((key, entry): &(Key, Entry)) -> usize {
    OVERHEAD_BYTES + key.as_bytes().len() + entry.record().map_or(0, |record| record.len())
}

fn batch_bytes(batch: &Arc<Batch>) -> usize {
    let event = |event: &store::Event| {
        let record = event.entry.as_ref().and_then(Entry::record).map_or(0, |record| record.len());
        OVERHEAD_BYTES + event.key.as_bytes().len() + record
    };
    batch.events.iter().map(event).sum()
}

fn unreadable(error: ReadError) -> Status {
    rpc::Error::not_now(error.reason).into()
}

fn invalid_request(what: convert::InvalidMessage) -> Status {
    rpc::Error::no(what).into()
}

//! Calls between image services: the gRPC implementation of [`PeerServices`], client and server.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use blobstore::blobs::BlobError;
use blobstore::peers::{Health, PeerError, PeerServices, ReplicaRequest, unknown};
use blobstore::{BadHash, BlobRef, Sha256};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use names::{Directory, Listing};
use pki::{Identity, Role};
use proto::image::v1::copies_service_client::CopiesServiceClient;
use proto::image::v1::copies_service_server::{CopiesService, CopiesServiceServer};
use rpc::{Channel, Peers};
use telemetry::{Cx, Ring};
use tonic::{Request, Response, Status};

use crate::replica::ReplicaError;
use crate::service::Images;
use crate::verify::{self};

use proto::image::v1 as wire;

/// The shortest deadline of a transfer. That of a large blob follows from its size.
const TRANSFER_TIME: Duration = Duration::from_secs(4 * 3600);

struct Service {
    images: Arc<Images>,
}

/// The service over `images`.
pub fn service(images: &Arc<Images>) -> CopiesServiceServer<impl CopiesService + use<>> {
    CopiesServiceServer::new(Service { images: Arc::clone(images) })
}

#[async_trait]
impl CopiesService for Service {
    type ReadStream = Pin<Box<dyn Stream<Item = Result<wire::ReadResponse, Status>> + Send>>;

    async fn hold(&self, request: Request<wire::HoldRequest>) -> Result<Response<wire::HoldResponse>, Status> {
        let wire::HoldRequest { sha256, size_bytes, from } = request.into_inner();
        let replica = ReplicaRequest { hash: hash(&sha256)?, size_bytes, from };
        self.images.hold(&replica).await.map_err(|error| Status::from(replica_error(error)))?;
        Ok(Response::new(wire::HoldResponse {}))
    }

    async fn read(&self, request: Request<wire::ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let wire::ReadRequest { sha256, start, end, from_anywhere } = request.into_inner();
        let blob = match from_anywhere {
            true => self.images.open_single(hash(&sha256)?, (start < end).then_some(start..end)).await,
            false => self.images.open_own(hash(&sha256)?, start..end).await,
        };
        let blob = blob.map_err(|error| Status::from(read_error(error)))?;
        let chunks = blob.bytes.map(|chunk| match chunk {
            Ok(data) => Ok(wire::ReadResponse { data }),
            Err(error) => Err(Status::from(read_error(error))),
        });
        Ok(Response::new(Box::pin(chunks)))
    }
}

pub(crate) fn hash(text: &str) -> Result<Sha256, Status> {
    text.parse().map_err(|error: BadHash| Status::from(rpc::Error::no(error)))
}

fn read_error(error: BlobError) -> rpc::Error {
    match error {
        BlobError::Missing { .. } | BlobError::Range { .. } => rpc::Error::no(error),
        BlobError::Unreachable { .. } | BlobError::Full | BlobError::Failed(_) => rpc::Error::not_now(error),
    }
}

/// The caller retries here or at another service: the call is idempotent.
fn replica_error(error: ReplicaError) -> rpc::Error {
    match error {
        ReplicaError::Blob(error) => read_error(error),
        ReplicaError::Record(_)
        | ReplicaError::Read(_)
        | ReplicaError::Bucket { .. }
        | ReplicaError::Corrupt { .. }
        | ReplicaError::Unconfirmed { .. }
        | ReplicaError::InUse
        | ReplicaError::Superseded => rpc::Error::not_now(error),
    }
}

/// The peer services over RPC, discovered through a directory.
pub struct RpcPeers {
    own: Identity,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    directory: Arc<Directory>,
}

impl RpcPeers {
    /// The processes in `directory` with the API role, except `own`.
    pub fn new(own: Identity, ring: &Arc<Ring>, peers: &Arc<dyn Peers>, directory: &Arc<Directory>) -> Arc<RpcPeers> {
        let (ring, peers, directory) = (Arc::clone(ring), Arc::clone(peers), Arc::clone(directory));
        Arc::new(RpcPeers { own, ring, peers, directory })
    }

    fn listed(&self) -> impl Iterator<Item = Arc<Listing>> {
        let reachable = self.directory.of(Role::Api).into_iter();
        reachable.filter(|listing| listing.takes_calls() && listing.identity != self.own)
    }

    fn client(&self, peer: &str, hash: Sha256, size_bytes: u64) -> Result<CopiesServiceClient<Channel>, PeerError> {
        let time = verify::time_for(BlobRef { hash, size_bytes }, verify::UNLIMITED);
        self.channel(peer, time.max(TRANSFER_TIME)).map(CopiesServiceClient::new)
    }

    fn channel(&self, peer: &str, time: Duration) -> Result<Channel, PeerError> {
        let listing = self.listed().find(|listing| listing.identity.to_string() == peer);
        let target = listing.and_then(|listing| listing.target()).ok_or_else(|| unknown(peer))?;
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + time);
        Ok(self.peers.channel(&target, &cx))
    }
}

/// The image services in `directory` that accept calls, with their machines.
pub fn reachable(directory: &Directory) -> BTreeMap<String, String> {
    let listed = directory.of(Role::Api).into_iter().filter(|listing| listing.takes_calls());
    listed.map(|listing| (listing.identity.to_string(), listing.machine.clone())).collect()
}

#[async_trait]
impl PeerServices for RpcPeers {
    fn reachable(&self) -> BTreeMap<String, String> {
        let mut reachable = reachable(&self.directory);
        reachable.remove(&self.own.to_string());
        reachable
    }

    fn changes(&self) -> u64 {
        self.directory.control_changes()
    }

    async fn changed(&self, seen: u64) {
        self.directory.control_changed(seen).await;
    }

    async fn hold(&self, peer: &str, replica: &ReplicaRequest) -> Result<(), PeerError> {
        let request = wire::HoldRequest {
            sha256: replica.hash.to_string(),
            size_bytes: replica.size_bytes,
            from: replica.from.clone(),
        };
        let mut client = self.client(peer, replica.hash, replica.size_bytes)?;
        client.hold(request).await.map_err(|status| refused(peer, status)).map(drop)
    }

    async fn verify(&self, peer: &str, blob: BlobRef, bytes_per_second: u64) -> Result<Health, PeerError> {
        let channel = self.channel(peer, verify::time_for(blob, bytes_per_second))?;
        verify::rpc::verify_replica(channel, blob, bytes_per_second).await.map_err(|status| refused(peer, status))
    }

    async fn read(
        &self,
        peer: &str,
        hash: Sha256,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, PeerError>>, PeerError> {
        let request =
            wire::ReadRequest { sha256: hash.to_string(), start: range.start, end: range.end, from_anywhere: false };
        let mut client = self.client(peer, hash, range.end)?;
        let stream = client.read(request).await.map_err(|status| refused(peer, status))?;
        let peer = peer.to_owned();
        let chunks = stream.into_inner().map(move |chunk| match chunk {
            Ok(chunk) => Ok(chunk.data),
            Err(status) => Err(refused(&peer, status)),
        });
        Ok(chunks.boxed())
    }
}

fn refused(peer: &str, status: Status) -> PeerError {
    PeerError { peer: peer.to_owned(), reason: rpc::Error::from(status).reason }
}

//! Calls between image services: the gRPC implementation of [`Others`], both sides.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use names::{Directory, Listing};
use pki::{Identity, Role};
use proto::image::v1 as wire;
use proto::image::v1::copies_service_client::CopiesServiceClient;
use proto::image::v1::copies_service_server::{CopiesService, CopiesServiceServer};
use rpc::{Channel, Peers};
use telemetry::{Cx, Ring};
use tonic::{Request, Response, Status};

use crate::blobs::BlobError;
use crate::hold::HoldError;
use crate::image::{BadHash, Sha256};
use crate::layout::BlobRef;
use crate::others::{Others, Refusal, Wanted, unknown};
use crate::service::Images;
use crate::verify::{self, Health};

/// A transfer that takes longer is given up: whatever was wrong, it is tried anew.
const TRANSFER_MAX: Duration = Duration::from_secs(4 * 3600);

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
        let wanted = Wanted { hash: hash(&sha256)?, size_bytes, from };
        self.images.hold(&wanted).await.map_err(|error| Status::from(not_held(error)))?;
        Ok(Response::new(wire::HoldResponse {}))
    }

    async fn read(&self, request: Request<wire::ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let wire::ReadRequest { sha256, start, end } = request.into_inner();
        let blob = self.images.open_own(hash(&sha256)?, start..end).await;
        let blob = blob.map_err(|error| Status::from(unread(error)))?;
        let pieces = blob.bytes.map(|piece| match piece {
            Ok(data) => Ok(wire::ReadResponse { data }),
            Err(error) => Err(Status::from(unread(error))),
        });
        Ok(Response::new(Box::pin(pieces)))
    }
}

pub(crate) fn hash(text: &str) -> Result<Sha256, Status> {
    text.parse().map_err(|error: BadHash| Status::from(rpc::Error::no(error)))
}

fn unread(error: BlobError) -> rpc::Error {
    match error {
        BlobError::Missing { .. } | BlobError::Range { .. } => rpc::Error::no(error),
        BlobError::Away { .. } | BlobError::Full | BlobError::Failed(_) => rpc::Error::not_now(error),
    }
}

/// The caller asks another service, or asks again: repeating it is harmless.
fn not_held(error: HoldError) -> rpc::Error {
    match error {
        HoldError::Blob(error) => unread(error),
        HoldError::Record(_)
        | HoldError::Read(_)
        | HoldError::Bucket { .. }
        | HoldError::Corrupt { .. }
        | HoldError::Unconfirmed { .. }
        | HoldError::InUse
        | HoldError::Overtaken => rpc::Error::not_now(error),
    }
}

/// The others over RPC, found in a directory.
pub struct Peered {
    own: Identity,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    directory: Arc<Directory>,
}

impl Peered {
    /// Those of `directory` that play the API, without `own`.
    pub fn new(own: Identity, ring: &Arc<Ring>, peers: &Arc<dyn Peers>, directory: &Arc<Directory>) -> Arc<Peered> {
        let (ring, peers, directory) = (Arc::clone(ring), Arc::clone(peers), Arc::clone(directory));
        Arc::new(Peered { own, ring, peers, directory })
    }

    fn listed(&self) -> impl Iterator<Item = Arc<Listing>> {
        let there = self.directory.of(Role::Api).into_iter();
        there.filter(|listing| listing.takes_calls() && listing.who != self.own)
    }

    fn client(&self, who: &str) -> Result<CopiesServiceClient<Channel>, Refusal> {
        self.channel(who, TRANSFER_MAX).map(CopiesServiceClient::new)
    }

    fn channel(&self, who: &str, time: Duration) -> Result<Channel, Refusal> {
        let listing = self.listed().find(|listing| listing.who.to_string() == who);
        let target = listing.and_then(|listing| listing.target()).ok_or_else(|| unknown(who))?;
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + time);
        Ok(self.peers.channel(&target, &cx))
    }
}

/// Those of `directory` that are image services and take calls, with their machines.
pub fn there(directory: &Directory) -> BTreeMap<String, String> {
    let listed = directory.of(Role::Api).into_iter().filter(|listing| listing.takes_calls());
    listed.map(|listing| (listing.who.to_string(), listing.machine.clone())).collect()
}

#[async_trait]
impl Others for Peered {
    fn there(&self) -> BTreeMap<String, String> {
        let mut there = there(&self.directory);
        there.remove(&self.own.to_string());
        there
    }

    fn changes(&self) -> u64 {
        self.directory.changes()
    }

    async fn changed(&self, seen: u64) {
        self.directory.changed(seen).await;
    }

    async fn hold(&self, who: &str, wanted: &Wanted) -> Result<(), Refusal> {
        let request = wire::HoldRequest {
            sha256: wanted.hash.to_string(),
            size_bytes: wanted.size_bytes,
            from: wanted.from.clone(),
        };
        self.client(who)?.hold(request).await.map_err(|status| refused(who, status)).map(drop)
    }

    async fn verify(&self, who: &str, blob: BlobRef, bytes_per_second: u64) -> Result<Health, Refusal> {
        let channel = self.channel(who, verify::time_for(blob, bytes_per_second))?;
        verify::rpc::verify_replica(channel, blob, bytes_per_second).await.map_err(|status| refused(who, status))
    }

    async fn read(
        &self,
        who: &str,
        hash: Sha256,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, Refusal>>, Refusal> {
        let request = wire::ReadRequest { sha256: hash.to_string(), start: range.start, end: range.end };
        let stream = self.client(who)?.read(request).await.map_err(|status| refused(who, status))?;
        let who = who.to_owned();
        let pieces = stream.into_inner().map(move |piece| match piece {
            Ok(piece) => Ok(piece.data),
            Err(status) => Err(refused(&who, status)),
        });
        Ok(pieces.boxed())
    }
}

fn refused(who: &str, status: Status) -> Refusal {
    Refusal { who: who.to_owned(), reason: rpc::Error::from(status).reason }
}

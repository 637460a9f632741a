//! The gRPC service for verification, and its clients.

use std::sync::Arc;

use async_trait::async_trait;
use blobstore::BlobRef;
use blobstore::peers::Health;
use pki::Role;
use proto::image::v1::verify_service_client::VerifyServiceClient;
use proto::image::v1::verify_service_server::{VerifyService, VerifyServiceServer};
use rpc::{Channel, Peers, Target};
use telemetry::Cx;
use tonic::{Request, Response, Status};

use super::{Replicas, time_for};
use crate::exchange::hash;
use crate::service::Images;

use proto::image::v1 as wire;

/// The number of replicas that the deadline of a call allows for.
const REPLICAS_MAX: u32 = 8;

struct Service(Arc<Images>);

/// The service over `images`.
pub fn service(images: &Arc<Images>) -> VerifyServiceServer<impl VerifyService + use<>> {
    VerifyServiceServer::new(Service(Arc::clone(images)))
}

#[async_trait]
impl VerifyService for Service {
    async fn verify_blob(
        &self,
        request: Request<wire::VerifyBlobRequest>,
    ) -> Result<Response<wire::VerifyBlobResponse>, Status> {
        let wire::VerifyBlobRequest { sha256, size_bytes, bytes_per_second } = request.into_inner();
        let verified = self.0.verify_blob(BlobRef { hash: hash(&sha256)?, size_bytes }, bytes_per_second).await;
        let replicas = verified.map_err(rpc::Error::not_now)?.into_iter().map(|(holder, health)| match health {
            Ok(health) => wire::VerifiedReplica { holder, health: to_wire(health).into(), error: String::new() },
            Err(error) => wire::VerifiedReplica { holder, health: wire::ReplicaHealth::Unspecified.into(), error },
        });
        Ok(Response::new(wire::VerifyBlobResponse { replicas: replicas.collect() }))
    }

    async fn verify_replica(
        &self,
        request: Request<wire::VerifyReplicaRequest>,
    ) -> Result<Response<wire::VerifyReplicaResponse>, Status> {
        let wire::VerifyReplicaRequest { sha256, size_bytes, bytes_per_second } = request.into_inner();
        let health = self.0.verify_replica(BlobRef { hash: hash(&sha256)?, size_bytes }, bytes_per_second).await;
        let health = to_wire(health.map_err(rpc::Error::not_now)?).into();
        Ok(Response::new(wire::VerifyReplicaResponse { health }))
    }

    async fn check_files(
        &self,
        _: Request<wire::CheckFilesRequest>,
    ) -> Result<Response<wire::CheckFilesResponse>, Status> {
        self.0.check_files().await.map_err(rpc::Error::not_now)?;
        Ok(Response::new(wire::CheckFilesResponse {}))
    }
}

/// Calls [`Images::verify_blob`] on any image service. The deadline follows from the blob's size.
pub async fn verify_blob(
    peers: &dyn Peers,
    cx: &Cx,
    blob: BlobRef,
    bytes_per_second: u64,
) -> Result<Replicas, rpc::Error> {
    let cx = cx.with_timeout(time_for(blob, bytes_per_second) * REPLICAS_MAX);
    let request =
        wire::VerifyBlobRequest { sha256: blob.hash.to_string(), size_bytes: blob.size_bytes, bytes_per_second };
    let mut client = VerifyServiceClient::new(peers.channel(&Target::any(Role::Api), &cx));
    let replicas = client.verify_blob(request).await?.into_inner().replicas.into_iter();
    Ok(replicas.map(|it| (it.holder.clone(), from_wire(it.health()).ok_or(it.error))).collect())
}

/// Calls [`Images::check_files`].
pub async fn check_files(channel: Channel) -> Result<(), rpc::Error> {
    VerifyServiceClient::new(channel).check_files(wire::CheckFilesRequest {}).await?;
    Ok(())
}

pub(crate) async fn verify_replica(channel: Channel, blob: BlobRef, bytes_per_second: u64) -> Result<Health, Status> {
    let request =
        wire::VerifyReplicaRequest { sha256: blob.hash.to_string(), size_bytes: blob.size_bytes, bytes_per_second };
    let health = VerifyServiceClient::new(channel).verify_replica(request).await?.into_inner().health();
    from_wire(health).ok_or_else(|| rpc::Error::not_now("the state of the replica is unknown").into())
}

fn to_wire(health: Health) -> wire::ReplicaHealth {
    match health {
        Health::Intact => wire::ReplicaHealth::Intact,
        Health::Repaired => wire::ReplicaHealth::Repaired,
        Health::Damaged => wire::ReplicaHealth::Damaged,
    }
}

fn from_wire(health: wire::ReplicaHealth) -> Option<Health> {
    match health {
        wire::ReplicaHealth::Unspecified => None,
        wire::ReplicaHealth::Intact => Some(Health::Intact),
        wire::ReplicaHealth::Repaired => Some(Health::Repaired),
        wire::ReplicaHealth::Damaged => Some(Health::Damaged),
    }
}

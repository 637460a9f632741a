//! The gRPC service for the packs of backups, which nodes call.

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use blobstore::Sha256;
use blobstore::blobs::BlobError;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use node_spec::{Failure, FailureCode};
use proto::image::v1::packs_service_server::{PacksService, PacksServiceServer};
use store::Reader;
use tonic::{Request, Response, Status, Streaming};
use world::ids::uuid::Uuid;

use super::read::may_read;
use super::{Completion, PackChunk, PackError, Progress};
use crate::error::ImageError;
use crate::image::ImageId;
use crate::service::Images;

use proto::image::v1 as wire;

/// The packs in one response: about 400 KiB.
const LISTED_AT_ONCE: usize = 8192;

/// Whether a node needs any image content whose SHA-256, in hexadecimal, passes the test.
pub type NeedsContent = fn(&Reader<'_>, &str, &dyn Fn(&str) -> bool) -> bool;

struct Service {
    images: Arc<Images>,
    needs_content: NeedsContent,
}

/// The service over `images`. A node that needs the manifest of a backup may read its packs.
pub fn service(images: &Arc<Images>, needs_content: NeedsContent) -> PacksServiceServer<impl PacksService + use<>> {
    PacksServiceServer::new(Service { images: Arc::clone(images), needs_content })
}

#[async_trait]
impl PacksService for Service {
    type ReadPackStream = Pin<Box<dyn Stream<Item = Result<wire::ReadPackResponse, Status>> + Send>>;

    async fn put_pack(
        &self,
        request: Request<Streaming<wire::PutPackRequest>>,
    ) -> Result<Response<wire::PutPackResponse>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let mut messages = request.into_inner();
        let first = messages.message().await?.ok_or_else(|| rpc::Error::not_now("the upload stream is empty"))?;
        let (id, number) = (image_id(&first.image)?, first.number);
        let chunks = stream::iter([Ok(first)]).chain(messages).map(chunk).boxed();
        self.images.put_pack(&node, id, number, chunks).await?;
        Ok(Response::new(wire::PutPackResponse {}))
    }

    async fn list_packs(
        &self,
        request: Request<wire::ListPacksRequest>,
    ) -> Result<Response<wire::ListPacksResponse>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let wire::ListPacksRequest { image, from } = request.into_inner();
        let mut response = wire::ListPacksResponse::default();
        match self.images.backup_progress(&node, image_id(&image)?, from).await? {
            Progress::Complete(manifest) => response.manifest = Bytes::copy_from_slice(&manifest.0),
            Progress::Pending(packs) => {
                let mut packs = packs.into_iter().map(|pack| wire::StoredPack {
                    number: pack.number,
                    sha256: Bytes::copy_from_slice(&pack.blob.hash.0),
                    size_bytes: pack.blob.size_bytes,
                });
                response.packs = packs.by_ref().take(LISTED_AT_ONCE).collect();
                response.has_more = packs.next().is_some();
            }
        }
        Ok(Response::new(response))
    }

    async fn read_pack(
        &self,
        request: Request<wire::ReadPackRequest>,
    ) -> Result<Response<Self::ReadPackStream>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let wire::ReadPackRequest { sha256, start, end, repair } = request.into_inner();
        let hash = hash(&sha256)?;
        let allowed = self
            .images
            .read(|reader| may_read(reader, &node, hash, |is_wanted| (self.needs_content)(reader, &node, is_wanted)));
        if !allowed.await.map_err(PackError::from)? {
            return Err(PackError::NotReader { hash, node }.into());
        }
        let blob = self.images.read_pack(hash, start..end, repair).await?;
        let chunks = blob.bytes.map(|chunk| match chunk {
            Ok(data) => Ok(wire::ReadPackResponse { data }),
            Err(error) => Err(Status::from(rpc::Error::not_now(error))),
        });
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn complete_backup(
        &self,
        request: Request<wire::CompleteBackupRequest>,
    ) -> Result<Response<wire::CompleteBackupResponse>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let wire::CompleteBackupRequest { image, manifest, packs, file_bytes } = request.into_inner();
        let packs = packs.chunks(32).map(hash).collect::<Result<_, _>>()?;
        let completion = Completion { manifest: hash(&manifest)?, packs, file_bytes };
        self.images.complete_backup(&node, image_id(&image)?, completion).await?;
        Ok(Response::new(wire::CompleteBackupResponse {}))
    }
}

fn image_id(bytes: &[u8]) -> Result<ImageId, PackError> {
    Uuid::from_slice(bytes).map(ImageId::from_uuid).map_err(|error| PackError::Refused(error.to_string()))
}

fn hash(bytes: &[u8]) -> Result<Sha256, PackError> {
    let refused = |_| PackError::Refused(format!("a hash has {} bytes instead of 32", bytes.len()));
    bytes.try_into().map(Sha256).map_err(refused)
}

fn chunk(message: Result<wire::PutPackRequest, Status>) -> Result<PackChunk, PackError> {
    let broken = |status: Status| PackError::Unavailable(format!("the upload was interrupted: {}", status.message()));
    let wire::PutPackRequest { data, sha256, .. } = message.map_err(broken)?;
    Ok(PackChunk { data, hash: (!sha256.is_empty()).then(|| hash(&sha256)).transpose()? })
}

/// No outcome is reported as unknown: every call is safe to repeat.
impl From<PackError> for Status {
    fn from(error: PackError) -> Status {
        let code = match &error {
            PackError::Lost(_) => FailureCode::BackupPackLost,
            PackError::Blob(BlobError::Missing { .. }) => FailureCode::ImageDataDamaged,
            PackError::Blob(BlobError::Full) | PackError::ReplicasFull(_) => FailureCode::ImageStorageFull,
            PackError::Record(ImageError::RecordLimit(_)) => FailureCode::QuotaExceeded,
            PackError::NotWriter { .. }
            | PackError::NotReader { .. }
            | PackError::Refused(_)
            | PackError::Unavailable(_)
            | PackError::Blob(_)
            | PackError::Record(_) => FailureCode::General,
        };
        let details = Failure::new(code, "").to_details();
        match error {
            PackError::NotWriter { .. } | PackError::NotReader { .. } => Status::permission_denied(error.to_string()),
            PackError::Unavailable(_)
            | PackError::Record(ImageError::Unavailable { .. })
            // The replica may just have moved; a lost pack has its own error.
            | PackError::Blob(BlobError::Missing { .. } | BlobError::Unreachable { .. } | BlobError::Failed(_)) => {
                rpc::Error::not_now(error).with_details(details).into()
            }
            PackError::Refused(_)
            | PackError::Lost(_) | PackError::ReplicasFull(_)
            | PackError::Record(_)
            | PackError::Blob(BlobError::Full | BlobError::Range { .. }) => {
                rpc::Error::no(error).with_details(details).into()
            }
        }
    }
}

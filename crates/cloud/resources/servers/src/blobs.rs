//! The image service's gRPC interface for nodes, and the authorization of their downloads and uploads.
//!
//! A node may download the images of its own servers, and upload the disks that their snapshots wait for. Everything
//! else is denied, so a compromised node learns nothing about other tenants.

use std::pin::Pin;
use std::sync::Arc;

use coordinator::Operation;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use images::{BlobError, ImageError, ImageId, Images, IngestError, Sha256, Viewer};
use node_spec::{Failure, failure};
use prost::Message;
use proto::compute::state::v1::{self as stored, ServerOperation};
use proto::image::v1 as wire;
use proto::image::v1::blobs_service_server::{BlobsService, BlobsServiceServer};
use proto::image::v1::packs_service_server::{PacksService, PacksServiceServer};
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, View};
use tonic::{Request, Response, Status, Streaming};
use volumes::attachment::BY_SERVER;
use volumes::operation::{VOLUME_ATTACH, VOLUME_BACKUP, VOLUME_UPLOAD};
use volumes::{Attachment, VolumeRecord};

use crate::location::{self, BY_NODE};
use crate::operation::{BOOT, CHANGE, MIGRATE, POWER, SHELVE, SNAPSHOT, UNDELETE};
use crate::server::Server;

struct Service {
    images: Arc<Images>,
    view: Arc<View>,
}

/// The service over `images`; `view` is used to authorize downloads and uploads.
pub fn service(images: &Arc<Images>, view: &Arc<View>) -> BlobsServiceServer<impl BlobsService + use<>> {
    BlobsServiceServer::new(Service { images: Arc::clone(images), view: Arc::clone(view) })
}

/// The service for the packs of backups. A node may read those of a backup whose manifest it may download.
pub fn pack_service(images: &Arc<Images>) -> PacksServiceServer<impl PacksService + use<>> {
    images::packs::rpc::service(images, needs_content)
}

#[async_trait::async_trait]
impl BlobsService for Service {
    type FetchStream = Pin<Box<dyn Stream<Item = Result<wire::FetchResponse, Status>> + Send>>;

    async fn fetch(&self, request: Request<wire::FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let hash: Sha256 = request.into_inner().sha256.parse().map_err(|error| Status::from(rpc::Error::no(error)))?;
        let needed = self.view.read(|reader| needed_on(reader, &hash.to_string(), &node)).await;
        if !needed.map_err(|error| Status::from(rpc::Error::not_now(error)))? {
            return Err(Status::permission_denied(format!(
                "no server that is placed on the node {node} started from {hash}"
            )));
        }
        let blob = self.images.open_blob(hash, None).await.map_err(|error| Status::from(fetch_error(error)))?;
        let chunks = blob.bytes.map(|chunk| match chunk {
            Ok(data) => Ok(wire::FetchResponse { data }),
            Err(error) => Err(Status::from(rpc::Error::not_now(error))),
        });
        Ok(Response::new(Box::pin(chunks)))
    }

    type ListBaseChunksStream = BoxStream<'static, Result<wire::ListBaseChunksResponse, Status>>;

    async fn list_base_chunks(
        &self,
        request: Request<wire::ListBaseChunksRequest>,
    ) -> Result<Response<Self::ListBaseChunksStream>, Status> {
        let node = rpc::peer_of(&request)?.name;
        self.authorize_upload(&node, &request.get_ref().image).await?;
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn upload(
        &self,
        request: Request<Streaming<wire::UploadRequest>>,
    ) -> Result<Response<wire::UploadResponse>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let mut chunks = request.into_inner();
        let first =
            chunks.message().await?.ok_or_else(|| Status::from(rpc::Error::no("the upload stream is empty")))?;
        let id = self.authorize_upload(&node, &first.image).await?;
        let found = self.images.get(&Viewer::CLOUD, id).await.ok();
        if let Some(content) = found.as_ref().and_then(images::Image::content) {
            // A retry after a lost response: the image has its content.
            return Ok(Response::new(wire::UploadResponse { sha256: content.sha256.to_string() }));
        }
        let fits = self.images.check_size(Some(first.size_bytes));
        fits.map_err(|error| Status::from(upload_error(error)))?;
        let messages = stream::iter([Ok(first)]).chain(chunks);
        let body = messages.map(|message| match message? {
            // A service of the previous release has listed chunks. The node repeats the upload with all data.
            wire::UploadRequest { base_bytes: 1.., .. } => Err(Status::out_of_range("this release shares no chunks")),
            wire::UploadRequest { data, .. } => Ok(data),
        });
        // A snapshot counts against its project's limits.
        let viewer = Viewer { project: found.map(|image| image.owner), ..Viewer::CLOUD };
        let image = self.images.ingest(&viewer, id, None, body).await;
        let image = image.map_err(|error| Status::from(upload_error(error)))?;
        let sha256 = image.content().map(|content| content.sha256.to_string()).unwrap_or_default();
        Ok(Response::new(wire::UploadResponse { sha256 }))
    }
}

impl Service {
    /// Parses the id of an image that expects an upload from `node`.
    async fn authorize_upload(&self, node: &str, image: &[u8]) -> Result<ImageId, Status> {
        let id = world::ids::uuid::Uuid::from_slice(image).map_err(|error| Status::from(rpc::Error::no(error)))?;
        let id = ImageId::from_uuid(id);
        let awaited = self.view.read(|reader| may_upload(reader, id, node)).await;
        if !awaited.map_err(|error| Status::from(rpc::Error::not_now(error)))? {
            return Err(Status::permission_denied(format!("the image {id} expects no upload from the node {node}")));
        }
        Ok(id)
    }
}

/// Whether `node` may download the content with this hash.
fn needed_on(reader: &Reader<'_>, sha256: &str, node: &str) -> bool {
    needs_content(reader, node, &|content| content == sha256)
}

/// Whether `node` needs content whose hash `is_wanted`: a server that uses it is placed or being built there, or a
/// volume is being populated from it there.
fn needs_content(reader: &Reader<'_>, node: &str, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    let placed = reader.by::<Server>(BY_NODE, node).filter_map(Result::ok);
    if placed.into_iter().any(|(server, _)| {
        [Some(&server.content), server.state.rescue_image()].iter().flatten().any(|it| is_wanted(&it.sha256))
    }) {
        return true;
    }
    // Scan the operations, which are few; there may be many unplaced servers and volumes.
    let operations = reader.all::<Operation>().filter_map(Result::ok);
    operations.into_iter().any(|(operation, _)| {
        let starts = |volume: &VolumeRecord| volume.image.as_ref().is_some_and(|image| is_wanted(&image.sha256));
        let starts_here = |volume: &VolumeRecord| volume.node.as_deref() == Some(node) && starts(volume);
        let volume = |id: &str| reader.get_by_text::<VolumeRecord>(&id).ok().flatten().map(|(volume, _)| volume);
        if operation.kind == VOLUME_ATTACH {
            return volume(&operation.subject).is_some_and(|volume| starts_here(&volume));
        }
        if operation.kind == VOLUME_UPLOAD {
            return volume(&operation.subject).is_some_and(|volume| starts(&volume))
                && exporter(reader, &operation).as_deref() == Some(node);
        }
        let has_hash = |content: Option<stored::Content>| content.is_some_and(|content| is_wanted(&content.sha256));
        if operation.kind == CHANGE {
            let server =
                reader.get_by_text::<Server>(&operation.subject).ok().flatten().and_then(|(server, _)| server.node);
            return server.as_deref() == Some(node)
                && ServerOperation::decode(operation.input).is_ok_and(|it| has_hash(it.content));
        }
        if operation.kind == MIGRATE
            && state::<stored::MigrateOperationState>(reader, &operation)
                .is_some_and(|it| it.to == node && has_hash(it.content))
        {
            return true;
        }
        // A power action populates the volumes of an import, and those that an earlier release has left without data.
        if ![BOOT, MIGRATE, POWER, UNDELETE].contains(&operation.kind.as_str()) {
            return false;
        }
        let mut attached = reader.by::<Attachment>(BY_SERVER, &operation.subject).filter_map(Result::ok);
        if attached.any(|(attachment, _)| volume(&attachment.id()).is_some_and(|volume| starts_here(&volume))) {
            return true;
        }
        let server = reader.get_by_text::<Server>(&operation.subject).ok().flatten().map(|(server, _)| server);
        server.is_some_and(|server| {
            is_wanted(&server.content.sha256) && location::node_of(reader, &server).as_deref() == Some(node)
        })
    })
}

/// The node chosen to create the image of a volume without data.
fn exporter(reader: &Reader<'_>, operation: &Operation) -> Option<String> {
    state::<VolumeOperation>(reader, operation).map(|state| state.node)
}

/// The state that an operation last journaled.
fn state<S: Message + Default>(reader: &Reader<'_>, operation: &Operation) -> Option<S> {
    S::decode(coordinator::record::journal(reader, operation.id).ok()?.pop()?.state).ok()
}

/// The node that has a server's root disk.
fn root_disk_node(reader: &Reader<'_>, server: &str) -> Option<String> {
    let mut attached = reader.by::<Attachment>(BY_SERVER, server).filter_map(Result::ok);
    match attached.find(|(attachment, _)| attachment.is_root) {
        Some((root, _)) => reader.get::<VolumeRecord>(&root.volume).ok()??.0.node,
        None => reader.get_by_text::<Server>(&server).ok()??.0.node,
    }
}

/// Whether `image` waits for the disk of a server on `node`, or for a volume there. The node may upload nothing else.
fn may_upload(reader: &Reader<'_>, image: ImageId, node: &str) -> bool {
    let operations = reader.all::<Operation>().filter_map(Result::ok);
    let data_of =
        |volume: &str| reader.get_by_text::<VolumeRecord>(&volume).ok().flatten().and_then(|(volume, _)| volume.node);
    operations.into_iter().any(|(operation, _)| {
        let input = || VolumeOperation::decode(operation.input.clone());
        let (awaiting, data_node) = match operation.kind.as_str() {
            SNAPSHOT | SHELVE => (
                ServerOperation::decode(operation.input.clone()).map(|input| input.image),
                root_disk_node(reader, &operation.subject),
            ),
            crate::operation::BACKUP => (
                Ok(state::<stored::ServerImageState>(reader, &operation).unwrap_or_default().root_image),
                root_disk_node(reader, &operation.subject),
            ),
            VOLUME_UPLOAD => {
                (input().map(|input| input.image), data_of(&operation.subject).or_else(|| exporter(reader, &operation)))
            }
            VOLUME_BACKUP => {
                let source = input().ok().and_then(|input| world::ids::uuid::Uuid::from_slice(&input.source).ok());
                (input().map(|input| input.image), source.and_then(|source| data_of(&source.to_string())))
            }
            _ => return false,
        };
        awaiting.is_ok_and(|awaiting| awaiting == image.as_uuid().as_bytes().as_slice())
            && data_node.as_deref() == Some(node)
    })
}

fn fetch_error(error: BlobError) -> rpc::Error {
    match error {
        BlobError::Missing { .. } | BlobError::Range { .. } => rpc::Error::no(error),
        BlobError::Unreachable { .. } | BlobError::Full | BlobError::Failed(_) => rpc::Error::not_now(error),
    }
}

/// A node gives up on permanent errors and retries transient ones. No outcome is reported as unknown: a retry reveals
/// whether an upload succeeded.
fn upload_error(error: IngestError) -> rpc::Error {
    let details = upload_failure(&error).to_details();
    match error {
        IngestError::Image(ImageError::Unavailable { .. })
        // An earlier attempt is still being ingested, or has just finished.
        | IngestError::NotQueued { .. }
        | IngestError::Busy { .. }
        | IngestError::Broken { .. }
        | IngestError::Idle { .. }
        | IngestError::Slow { .. }
        | IngestError::Blob(BlobError::Failed(_) | BlobError::Missing { .. } | BlobError::Unreachable { .. }) => {
            rpc::Error::not_now(error).with_details(details)
        }
        IngestError::Image(
            ImageError::NotFound
            | ImageError::Exists
            | ImageError::Protected
            | ImageError::OverLimit { .. }
            | ImageError::RecordLimit(_)
            | ImageError::Change(_)
            | ImageError::Damaged(_),
        )
        | IngestError::FormatMissing { .. }
        | IngestError::TooLarge { .. }
        | IngestError::Length { .. }
        | IngestError::Refused(_)
        | IngestError::Packed(_)
        | IngestError::Mismatch(_)
| IngestError::NotArchive
        | IngestError::Blob(BlobError::Full | BlobError::Range { .. })
        | IngestError::Gone => rpc::Error::no(error).with_details(details),
    }
}

fn upload_failure(error: &IngestError) -> Failure {
    if let IngestError::TooLarge { max_bytes } = error {
        failure!(ImageTooLarge(max_bytes), "{error}")
    } else if matches!(error, IngestError::Blob(BlobError::Full)) {
        failure!(ImageStorageFull, "{error}")
    } else if matches!(error, IngestError::Blob(BlobError::Missing { .. }) | IngestError::Refused(_)) {
        failure!(ImageDataDamaged, "{error}")
    } else if matches!(error, IngestError::Image(ImageError::RecordLimit(_))) {
        failure!(QuotaExceeded, "{error}")
    } else {
        error.to_string().into()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use placement::{Claim, Node, Provider, ProviderId};
    use store::{Record, Txn};

    use super::*;
    use crate::ServerId;
    use dispatch::VERSION;

    #[test]
    fn node_may_fetch_only_images_of_its_servers() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(
                &world,
                Arc::new(store::memory::open(&world)),
                [crate::indexes(), placement::indexes()].concat(),
            )
            .await
            .unwrap();
            let server = |id: ServerId, sha256: &str| {
                let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
                server.id = id.as_uuid().as_bytes().to_vec().into();
                server.content = Some(stored::Content { sha256: sha256.into(), ..stored::Content::default() });
                server.set_state(stored::VmState::Building);
                Server::from_stored(server).unwrap()
            };
            // One that runs on n1, and one that is being built on n2.
            let placed = Server { node: Some("n1".into()), ..server(ServerId::random(&world), "aa") };
            let built = server(ServerId::random(&world), "bb");
            let provider = ProviderId::random(&world);
            let takes = placement::Allocations::from([(provider, BTreeMap::new())]);
            let holder_id = placement::HolderId::random(&world);
            let claim = Claim::of_operation(built.id.consumer(), holder_id, takes, "p".into(), "u".into());
            let (node_provider, node) = (Provider::new(provider, "n2"), Node::new("n2", provider));
            let mut txn = Txn::new();
            txn.create(placed.key(), placed.encode()).create(built.key(), built.encode());
            txn.create(node_provider.key(), node_provider.encode())
                .create(node.key(), node.encode())
                .create(claim.key(), claim.encode());
            view.store().commit(txn).await.unwrap();
            let needed =
                async |node: &str, sha256: &str| view.read(|reader| needed_on(reader, sha256, node)).await.unwrap();
            assert!(needed("n1", "aa").await && !needed("n2", "aa").await);
            assert!(!needed("n2", "bb").await, "no operation is building it");

            let ring = telemetry::Ring::new(&world, "test");
            let cx = telemetry::Cx::root(&ring, None, world.now() + Duration::from_secs(1));
            let operation = coordinator::NewOperation {
                id: coordinator::OperationId::random(&world),
                kind: BOOT,
                version: VERSION,
                subject: built.id.to_string(),
                input: bytes::Bytes::new(),
                budget: Duration::from_secs(1),
                owner: "c".into(),
                incarnation: coordinator::name::Incarnation::default(),
                generation: store::Generation::FIRST,
                signature: None,
            };
            let mut txn = Txn::new();
            operation.begin(&cx, &mut txn);
            view.store().commit(txn).await.unwrap();
            assert!(needed("n2", "bb").await && !needed("n1", "bb").await && !needed("n2", "aa").await);
        });
    }
}

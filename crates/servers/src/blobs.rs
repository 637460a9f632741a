//! Image content for nodes: the gRPC face of the image service, and which node may have and send what.
//!
//! A node reads the images that its own servers started from, and uploads the disks that a snapshot of them awaits. Everything
//! else is refused, so a node that was taken over learns nothing of other tenants.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use coordinator::Work;
use futures_util::{Stream, StreamExt};
use images::{BlobError, ImageError, ImageId, Images, IngestError, Sha256, Viewer};
use prost::Message;
use proto::compute::state::v1::ServerWork;
use proto::image::v1 as wire;
use proto::image::v1::blobs_service_server::{BlobsService, BlobsServiceServer};
use proto::volume::state::v1::VolumeWork;
use store::{Reader, Record, View};
use tonic::{Request, Response, Status, Streaming};
use volumes::attachment::BY_SERVER;
use volumes::{Attachment, Volume};

use crate::location::{self, BY_NODE};
use crate::operation::{BOOT, CHANGE, MOVE, SHELVE, SNAPSHOT, VOLUME_ATTACH, VOLUME_BACKUP, VOLUME_UPLOAD};
use crate::server::Server;
use proto::compute::state::v1 as stored;

struct Service {
    images: Arc<Images>,
    view: Arc<View>,
}

/// The service over `images`; `view` tells which node may fetch and upload what.
pub fn service(images: &Arc<Images>, view: &Arc<View>) -> BlobsServiceServer<impl BlobsService + use<>> {
    BlobsServiceServer::new(Service { images: Arc::clone(images), view: Arc::clone(view) })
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
        let blob = self.images.open_blob(hash, None).await.map_err(|error| Status::from(unread(error)))?;
        let pieces = blob.bytes.map(|piece| match piece {
            Ok(data) => Ok(wire::FetchResponse { data }),
            Err(error) => Err(Status::from(rpc::Error::not_now(error))),
        });
        Ok(Response::new(Box::pin(pieces)))
    }

    async fn upload(
        &self,
        request: Request<Streaming<wire::UploadRequest>>,
    ) -> Result<Response<wire::UploadResponse>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let mut pieces = request.into_inner();
        let first = pieces.message().await?.ok_or_else(|| Status::from(rpc::Error::no("an upload without a start")))?;
        let id = ids::uuid::Uuid::from_slice(&first.image).map_err(|error| Status::from(rpc::Error::no(error)))?;
        let id = ImageId::from_uuid(id);
        let awaited = self.view.read(|reader| awaited_from(reader, id, &node)).await;
        if !awaited.map_err(|error| Status::from(rpc::Error::not_now(error)))? {
            return Err(Status::permission_denied(format!("the image {id} awaits nothing from the node {node}")));
        }
        let found = self.images.get(&Viewer::CLOUD, id).await.ok();
        if let Some(content) = found.as_ref().and_then(images::Image::content) {
            // Sent again after a lost answer: the image has its content.
            return Ok(Response::new(wire::UploadResponse { sha256: content.sha256.to_string() }));
        }
        let rest = futures_util::stream::unfold(pieces, |mut pieces| async move {
            match pieces.message().await {
                Ok(Some(piece)) => Some((Ok::<Bytes, Status>(piece.data), pieces)),
                Ok(None) => None,
                Err(error) => Some((Err(error), pieces)),
            }
        });
        let body = futures_util::stream::iter([Ok(first.data)]).chain(rest);
        // The limits of its project hold for a snapshot.
        let viewer = Viewer { project: found.map(|image| image.owner), ..Viewer::CLOUD };
        let image = self.images.ingest(&viewer, id, None, body).await;
        let image = image.map_err(|error| Status::from(refusal(error)))?;
        let sha256 = image.content().map(|content| content.sha256.to_string()).unwrap_or_default();
        Ok(Response::new(wire::UploadResponse { sha256 }))
    }
}

/// Whether `node` may have the content with this hash: a server that started from it is placed there, or is being built there, or a
/// volume is getting its data there.
fn needed_on(reader: &Reader<'_>, sha256: &str, node: &str) -> bool {
    let placed = reader.by::<Server>(BY_NODE, node).filter_map(Result::ok);
    if placed
        .into_iter()
        .any(|(server, _)| [Some(server.content), server.rescue].iter().flatten().any(|it| it.sha256 == sha256))
    {
        return true;
    }
    // Works are few; servers without a node may be many, and so may volumes.
    let works = reader.all::<Work>().filter_map(Result::ok);
    works.into_iter().any(|(work, _)| {
        let starts = |volume: &Volume| volume.image.as_ref().is_some_and(|image| image.sha256 == sha256);
        let starts_here = |volume: &Volume| volume.node.as_deref() == Some(node) && starts(volume);
        let volume = |id: &str| reader.get::<Volume>(&id).ok().flatten().map(|(volume, _)| volume);
        if work.kind == VOLUME_ATTACH {
            return volume(&work.subject).is_some_and(|volume| starts_here(&volume));
        }
        if work.kind == VOLUME_UPLOAD {
            return volume(&work.subject).is_some_and(|volume| starts(&volume))
                && exporter(reader, &work).as_deref() == Some(node);
        }
        let is_it = |content: Option<stored::Content>| content.is_some_and(|content| content.sha256 == sha256);
        if work.kind == CHANGE {
            let server = reader.get::<Server>(&work.subject).ok().flatten().and_then(|(server, _)| server.node);
            return server.as_deref() == Some(node) && ServerWork::decode(work.input).is_ok_and(|it| is_it(it.content));
        }
        if work.kind == MOVE
            && state::<stored::MoveState>(reader, &work).is_some_and(|it| it.to == node && is_it(it.content))
        {
            return true;
        }
        if work.kind != BOOT && work.kind != MOVE {
            return false;
        }
        let mut attached = reader.by::<Attachment>(BY_SERVER, &work.subject).filter_map(Result::ok);
        if attached.any(|(attachment, _)| volume(&attachment.id()).is_some_and(|volume| starts_here(&volume))) {
            return true;
        }
        let server = reader.get::<Server>(&work.subject).ok().flatten().map(|(server, _)| server);
        server.is_some_and(|server| {
            server.content.sha256 == sha256 && location::node_of(reader, &server).as_deref() == Some(node)
        })
    })
}

/// The node that was chosen to make the image of a volume without data.
fn exporter(reader: &Reader<'_>, work: &Work) -> Option<String> {
    state::<VolumeWork>(reader, work).map(|state| state.node)
}

/// What an operation has journalled last.
fn state<S: Message + Default>(reader: &Reader<'_>, work: &Work) -> Option<S> {
    S::decode(coordinator::record::journal(reader, work.id).ok()?.pop()?.state).ok()
}

/// The node that has the disk which a server boots from.
fn root_of(reader: &Reader<'_>, server: &str) -> Option<String> {
    let mut attached = reader.by::<Attachment>(BY_SERVER, server).filter_map(Result::ok);
    match attached.find(|(attachment, _)| attachment.is_root) {
        Some((root, _)) => reader.get::<Volume>(&root.volume).ok()??.0.node,
        None => reader.get::<Server>(&server).ok()??.0.node,
    }
}

/// Whether `image` awaits the disk of a server that runs on `node`, or a volume that is there: what that node may upload, and
/// nothing else.
fn awaited_from(reader: &Reader<'_>, image: ImageId, node: &str) -> bool {
    let works = reader.all::<Work>().filter_map(Result::ok);
    let data_of = |volume: &str| reader.get::<Volume>(&volume).ok().flatten().and_then(|(volume, _)| volume.node);
    works.into_iter().any(|(work, _)| {
        let asked = || VolumeWork::decode(work.input.clone());
        let (awaiting, place) = match work.kind.as_str() {
            SNAPSHOT | SHELVE => {
                (ServerWork::decode(work.input.clone()).map(|asked| asked.image), root_of(reader, &work.subject))
            }
            VOLUME_UPLOAD => {
                (asked().map(|asked| asked.image), data_of(&work.subject).or_else(|| exporter(reader, &work)))
            }
            VOLUME_BACKUP => {
                let source = asked().ok().and_then(|asked| ids::uuid::Uuid::from_slice(&asked.source).ok());
                (asked().map(|asked| asked.image), source.and_then(|source| data_of(&source.to_string())))
            }
            _ => return false,
        };
        awaiting.is_ok_and(|awaiting| awaiting == image.as_uuid().as_bytes().as_slice())
            && place.as_deref() == Some(node)
    })
}

fn unread(error: BlobError) -> rpc::Error {
    match error {
        BlobError::Missing { .. } | BlobError::Range { .. } => rpc::Error::no(error),
        BlobError::Away { .. } | BlobError::Full | BlobError::Failed(_) => rpc::Error::not_now(error),
    }
}

/// A node gives up what is refused, and tries again what is not possible now. Nothing here is unknown: an upload that may
/// have ended well is found out by sending it again.
fn refusal(error: IngestError) -> rpc::Error {
    match error {
        IngestError::Image(ImageError::Unavailable { .. })
        // An earlier sending is still being taken in, or has just been.
        | IngestError::NotQueued { .. }
        | IngestError::Busy { .. }
        | IngestError::Broken { .. }
        | IngestError::Idle { .. }
        | IngestError::Slow { .. }
        | IngestError::Blob(BlobError::Failed(_) | BlobError::Missing { .. } | BlobError::Away { .. }) => {
            rpc::Error::not_now(error)
        }
        IngestError::Image(
            ImageError::NotFound
            | ImageError::Exists
            | ImageError::Protected
            | ImageError::OverLimit { .. }
            | ImageError::Change(_)
            | ImageError::Damaged(_),
        )
        | IngestError::FormatMissing { .. }
        | IngestError::TooLarge { .. }
        | IngestError::Length { .. }
        | IngestError::Refused(_)
        | IngestError::Packed(_)
        | IngestError::NotArchive
        | IngestError::Blob(BlobError::Full | BlobError::Range { .. })
        | IngestError::Gone => rpc::Error::no(error),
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
    use crate::operation::VERSION;

    #[test]
    fn nodes_and_image_services_have_the_same_size_limit() {
        assert_eq!(images::Limits::default().upload_bytes_max, node_spec::EXPORT_BYTES_MAX);
    }

    #[test]
    fn a_node_may_have_the_images_of_its_own_servers_only() {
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
            let takes = placement::Takes::from([(provider, BTreeMap::new())]);
            let taker = placement::TakerId::random(&world);
            let claim = Claim::of_work(built.id.consumer(), taker, takes, "p".into(), "u".into());
            let (there, node) = (Provider::new(provider, "n2"), Node::new("n2", provider));
            let mut txn = Txn::new();
            txn.create(placed.key(), placed.encode()).create(built.key(), built.encode());
            txn.create(there.key(), there.encode())
                .create(node.key(), node.encode())
                .create(claim.key(), claim.encode());
            view.store().commit(txn).await.unwrap();
            let needed =
                async |node: &str, sha256: &str| view.read(|reader| needed_on(reader, sha256, node)).await.unwrap();
            assert!(needed("n1", "aa").await && !needed("n2", "aa").await);
            assert!(!needed("n2", "bb").await, "nobody is building it");

            let ring = telemetry::Ring::new(&world, "test");
            let cx = telemetry::Cx::root(&ring, None, world.now() + Duration::from_secs(1));
            let work = coordinator::Accept {
                id: coordinator::WorkId::random(&world),
                kind: BOOT,
                version: VERSION,
                subject: built.id.to_string(),
                input: bytes::Bytes::new(),
                budget: Duration::from_secs(1),
                owner: "c".into(),
                life: coordinator::name::Life::default(),
                generation: store::Generation::FIRST,
            };
            let mut txn = Txn::new();
            work.begin(&cx, &mut txn);
            view.store().commit(txn).await.unwrap();
            assert!(needed("n2", "bb").await && !needed("n1", "bb").await && !needed("n2", "aa").await);
        });
    }
}

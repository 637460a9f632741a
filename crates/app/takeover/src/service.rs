//! The cell's side of a takeover: the RPC service of API processes. Any of them can continue a run.

use std::collections::BTreeSet;
use std::io;

use auth::ProjectId;
use bytes::Bytes;
use futures_util::Stream;
use importer::journal::{Begin, Journals, Phase};
use importer::{ImportError, Item, Presence, Services};
use placement::Provider;
use placement::provider::{DISK_GB, MEMORY_MB, VCPU, used_key};
use proto::takeover::v1 as wire;
use proto::takeover::v1::takeover_service_server::{TakeoverService, TakeoverServiceServer};
use secrets::Vault;
use store::{Reader, Record};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::encoding::{EncodingError, MESSAGE_BYTES_MAX, decode_batch, decode_run, from_json, to_json};
use crate::heartbeat::{self, ReceivedHeartbeats};

/// The importer and the journal of one process.
#[derive(Clone)]
pub struct Takeover {
    /// The services without a fence, for reads.
    services: Services,
    journals: Journals,
    heartbeats: ReceivedHeartbeats,
}

impl Takeover {
    /// Imports through `services`, and encrypts the journal's documents with `vault`.
    pub fn new(services: Services, vault: Vault) -> Takeover {
        let journals = Journals::new(&services.world, &services.view, vault);
        Takeover { services, journals, heartbeats: ReceivedHeartbeats::default() }
    }

    /// The same service, whose running commands are listed in `health`.
    #[must_use]
    pub fn with_health(self, health: &rpc::Health) -> Takeover {
        let heartbeats = self.heartbeats.clone();
        let world = self.services.world.clone();
        health.report_running_takeovers(move || heartbeats.list_running(world.now()));
        self
    }

    /// Adds its RPC services.
    pub fn add_services(&self, routes: Routes) -> Routes {
        routes.add_service(TakeoverServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> Result<T, ImportError>) -> Result<T, rpc::Error> {
        self.services.view.read(read).await.map_err(rpc::Error::not_now)?.map_err(classify)
    }
}

fn classify(error: ImportError) -> rpc::Error {
    if matches!(error, ImportError::Unavailable(_)) { rpc::Error::unknown(error) } else { rpc::Error::no(error) }
}

/// The data of an upload. A cancelled call may look like the end of its stream, so only an empty part completes it.
fn receive_data(parts: Streaming<wire::UploadImageRequest>) -> impl Stream<Item = io::Result<Bytes>> + Send + Unpin {
    Box::pin(futures_util::stream::try_unfold(parts, |mut parts| async move {
        let part = parts.message().await.map_err(io::Error::other)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok::<_, io::Error>((!part.data.is_empty()).then_some((part.data, parts)))
    }))
}

fn sum_free_capacity(reader: &Reader<'_>) -> Result<wire::GetCapacityResponse, ImportError> {
    let mut sum = wire::GetCapacityResponse::default();
    for stored in reader.all::<placement::Node>() {
        let node = stored?.0;
        let Some((provider, _)) = reader.get::<Provider>(&node.provider)?.filter(|_| node.exclusion().is_none()) else {
            continue;
        };
        let count_free = |class: &str| {
            let capacity = provider.inventories.get(class).map_or(0, placement::Inventory::capacity);
            capacity.saturating_sub(reader.counter(&used_key(provider.id, class)))
        };
        sum.vcpus += count_free(VCPU);
        sum.memory_mib += count_free(MEMORY_MB);
        sum.disk_gib += count_free(DISK_GB);
    }
    Ok(sum)
}

#[async_trait::async_trait]
impl TakeoverService for Takeover {
    async fn list_journals(
        &self,
        request: Request<wire::ListJournalsRequest>,
    ) -> Result<Response<wire::ListJournalsResponse>, Status> {
        let journals = self.journals.list(&request.get_ref().after).await?;
        Ok(Response::new(wire::ListJournalsResponse { journals: journals.iter().map(Record::to_stored).collect() }))
    }

    async fn begin_run(
        &self,
        request: Request<wire::BeginRunRequest>,
    ) -> Result<Response<wire::BeginRunResponse>, Status> {
        let request = request.into_inner();
        let previous = decode_run(request.previous)?;
        let begin = Begin {
            journal: previous.journal,
            source: request.source,
            projects: request.projects,
            phase: Phase::from_stored(request.phase).ok_or(EncodingError)?,
            epoch: previous.epoch,
            options: request.options,
        };
        // The audit log shows it after the method's name.
        if let Some(origin) = world::origin::current() {
            origin.body_action.get_or_init(|| begin.phase.to_string());
        }
        let journal = self.journals.begin(&begin, request.nonce).await?;
        self.heartbeats.record(&journal.id, self.services.world.now());
        Ok(Response::new(wire::BeginRunResponse { journal: Some(journal.to_stored()) }))
    }

    async fn record_progress(
        &self,
        request: Request<wire::RecordProgressRequest>,
    ) -> Result<Response<wire::RecordProgressResponse>, Status> {
        let request = request.into_inner();
        let progress = request.progress.ok_or(EncodingError)?.into();
        self.journals.record(&decode_run(request.run)?, progress, request.sequence).await?;
        Ok(Response::new(wire::RecordProgressResponse {}))
    }

    async fn confirm_run(
        &self,
        request: Request<wire::ConfirmRunRequest>,
    ) -> Result<Response<wire::ConfirmRunResponse>, Status> {
        let request = request.into_inner();
        let run = decode_run(request.run)?;
        self.journals.confirm(&run).await?;
        self.heartbeats.record(&run.journal, self.services.world.now());
        if request.is_heartbeat {
            self.heartbeats.hold(&run.journal, self.services.world.sleep(heartbeat::INTERVAL)).await;
        }
        Ok(Response::new(wire::ConfirmRunResponse {}))
    }

    async fn close_journal(
        &self,
        request: Request<wire::CloseJournalRequest>,
    ) -> Result<Response<wire::CloseJournalResponse>, Status> {
        self.journals.close(&decode_run(request.into_inner().run)?).await?;
        Ok(Response::new(wire::CloseJournalResponse {}))
    }

    async fn put_chunk(
        &self,
        request: Request<wire::PutChunkRequest>,
    ) -> Result<Response<wire::PutChunkResponse>, Status> {
        let request = request.into_inner();
        let set = request.set.ok_or(EncodingError)?.into();
        self.journals.put_chunk(&decode_run(request.run)?, &set, request.number, &request.text).await?;
        Ok(Response::new(wire::PutChunkResponse {}))
    }

    async fn finish_set(
        &self,
        request: Request<wire::FinishSetRequest>,
    ) -> Result<Response<wire::FinishSetResponse>, Status> {
        let request = request.into_inner();
        let set = request.set.ok_or(EncodingError)?.into();
        self.journals.finish_set(&decode_run(request.run)?, &set).await?;
        Ok(Response::new(wire::FinishSetResponse {}))
    }

    async fn get_chunk(
        &self,
        request: Request<wire::GetChunkRequest>,
    ) -> Result<Response<wire::GetChunkResponse>, Status> {
        let request = request.into_inner();
        let Some(set) = self.journals.find_set(&request.journal, &request.set).await? else {
            return Ok(Response::new(wire::GetChunkResponse::default()));
        };
        let text = self.journals.read_chunk(&request.journal, &set, request.number).await?;
        Ok(Response::new(wire::GetChunkResponse { set: Some(set.into()), text }))
    }

    async fn check_items(
        &self,
        request: Request<wire::CheckItemsRequest>,
    ) -> Result<Response<wire::CheckItemsResponse>, Status> {
        let items = decode_batch(request.into_inner().batch)?;
        let check = |reader: &Reader<'_>, item: &Item| match item.check(&self.services, reader, &BTreeSet::new()) {
            Err(ImportError::Refused(cause) | ImportError::Conflict(cause)) => Ok(Presence::Conflict(cause)),
            result => result,
        };
        let presences: Vec<Presence> =
            self.read(|reader| items.iter().map(|item| check(reader, item)).collect()).await?;
        Ok(Response::new(wire::CheckItemsResponse { presences: to_json(&presences) }))
    }

    async fn apply_items(
        &self,
        request: Request<wire::ApplyItemsRequest>,
    ) -> Result<Response<wire::ApplyItemsResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        // The rest of the time is for the response, which reports the items that are still pending.
        let until = cx.world().now() + cx.left() / 2;
        let request = request.into_inner();
        let run = decode_run(request.run)?;
        let action = from_json(&request.action)?;
        self.journals.confirm(&run).await?.permit(action)?;
        let items = decode_batch(request.batch)?;
        let outcomes = importer::apply_wave(&self.services.fenced_by(&run), &cx, action, &items, until).await;
        // A newer run may have caused the states that the items have observed.
        self.journals.confirm(&run).await?;
        Ok(Response::new(wire::ApplyItemsResponse { outcomes: to_json(&outcomes) }))
    }

    async fn upload_image(
        &self,
        request: Request<Streaming<wire::UploadImageRequest>>,
    ) -> Result<Response<wire::UploadImageResponse>, Status> {
        let mut parts = request.into_inner();
        let first = parts.message().await?.ok_or(EncodingError)?;
        let run = decode_run(first.run)?;
        let expected = from_json(&first.hashes)?;
        self.journals.confirm(&run).await?;
        let services = self.services.fenced_by(&run);
        let result = Box::pin(importer::image::upload(&services, &first.image, expected, receive_data(parts))).await;
        // The fence may be the cause of a failure.
        self.journals.confirm(&run).await?;
        result.map_err(classify)?;
        Ok(Response::new(wire::UploadImageResponse {}))
    }

    async fn list_owned(
        &self,
        request: Request<wire::ListOwnedRequest>,
    ) -> Result<Response<wire::ListOwnedResponse>, Status> {
        let project: ProjectId = request.get_ref().project.parse().map_err(rpc::Error::no)?;
        let keys = self.read(|reader| importer::registry::list_keys(reader, &project)).await?;
        Ok(Response::new(wire::ListOwnedResponse { keys: to_json(&keys) }))
    }

    async fn get_capacity(
        &self,
        _request: Request<wire::GetCapacityRequest>,
    ) -> Result<Response<wire::GetCapacityResponse>, Status> {
        Ok(Response::new(self.read(sum_free_capacity).await?))
    }
}

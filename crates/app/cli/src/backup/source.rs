//! Reads the data for a backup from the running cell, as its operator.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use async_trait::async_trait;
use bytes::Bytes;
use cell_backup::create::{BlobRange, BlobStream, BlobUnavailable, Source};
use cell_backup::encryption::HostKey;
use cell_backup::files::EncryptedFiles;
use config::keys::REPLACES_ORIGINAL;
use config::restored::UnconfirmedRestore;
use daemon::home::Home;
use futures_util::StreamExt;
use parking_lot::Mutex;
use pki::Role;
use proto::audit::v1::FetchRequest;
use proto::audit::v1::log_service_client::LogServiceClient;
use proto::image::v1::ReadRequest;
use proto::image::v1::copies_service_client::CopiesServiceClient;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use proto::operator::v1::{BackupRequest, BackupResponse, GetConfigRequest};
use rpc::Target;
use tonic::{Code, Status, Streaming};
use world::World;

use super::host_files;
use crate::client::{self, Connection};

/// Timeout for the start of a response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Timeout for each further part of it.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Refuses the backup of a restored copy, whose destination may be that of the original.
pub(super) async fn refuse_copy(world: &World, home: &Home) -> anyhow::Result<()> {
    let coordinator = Connection::open(world, home.into())?.coordinator().await?;
    let mut client = OperatorServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX));
    // All values: the previous release refuses a request for a key that it does not know.
    let values = coordinator.reply(client.get_config(GetConfigRequest::default()).await)?.values;
    if values.iter().any(|it| it.key == REPLACES_ORIGINAL.spec().name && it.value != "true") {
        return Err(UnconfirmedRestore).context("no backup was written");
    }
    Ok(())
}

/// A backup file of the store that a coordinator is sending.
pub(super) struct RecordStream {
    world: World,
    target: Target,
    chunks: Streaming<BackupResponse>,
}

impl RecordStream {
    pub(super) async fn open(world: &World, home: &Home) -> anyhow::Result<RecordStream> {
        let coordinator = Connection::open(world, home.into())?.coordinator().await?;
        let client = OperatorServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX));
        let response = client.max_decoding_message_size(MESSAGE_BYTES_MAX).backup(BackupRequest {}).await;
        let chunks = coordinator.reply(response)?;
        Ok(RecordStream { world: world.clone(), target: coordinator.target, chunks })
    }

    /// Writes all of it to `file`, which is at `path`.
    pub(super) async fn write_to(self, file: &mut File, path: &Path) -> anyhow::Result<()> {
        let RecordStream { world, target, mut chunks } = self;
        loop {
            let next = world.timeout(SILENCE_MAX, chunks.message()).await;
            let next = next.map_err(|_| anyhow!("{target} stopped sending the records: see `mainstay status`"))?;
            let Some(chunk) = next.map_err(|status| client::call_error(&target, status))? else { return Ok(()) };
            file.write_all(&chunk.piece).with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
}

/// The cell of a control host's home.
pub(super) struct RunningCell<'a> {
    world: &'a World,
    home: &'a Home,
    included: &'a [PathBuf],
    /// The key of an encrypted repository.
    pub(super) key: Option<&'a HostKey>,
    connection: Connection,
    audit_folder: PathBuf,
    /// The image services that were listed last.
    services: Mutex<BTreeMap<String, Target>>,
}

impl<'a> RunningCell<'a> {
    pub(super) fn new(world: &'a World, home: &'a Home, included: &'a [PathBuf]) -> anyhow::Result<RunningCell<'a>> {
        let connection = Connection::open(world, home.into())?;
        Ok(RunningCell {
            world,
            home,
            included,
            key: None,
            connection,
            audit_folder: home.path("audit"),
            services: Mutex::default(),
        })
    }

    /// The processes with `role` that accept calls, those of this home first.
    async fn targets(&self, role: Role) -> anyhow::Result<Vec<Target>> {
        let processes = self.world.timeout(SILENCE_MAX, Box::pin(self.connection.list_processes(role))).await;
        let processes = processes.context("the cell does not list its processes: see `mainstay status`")??;
        let local = self.home.processes().unwrap_or_default();
        let mut targets: Vec<Target> = processes.into_iter().map(|process| process.target).collect();
        targets.sort_by_key(|target| !local.contains(target));
        Ok(targets)
    }
}

fn unavailable(status: Status) -> BlobUnavailable {
    if status.code() == Code::PermissionDenied {
        return BlobUnavailable {
            reason: "its release cannot send data to a backup; upgrade it".into(),
            is_host_down: true,
        };
    }
    let is_host_down = status.code() != Code::FailedPrecondition;
    BlobUnavailable { reason: rpc::Error::from(status).reason, is_host_down }
}

#[async_trait]
impl Source for RunningCell<'_> {
    /// The records pass through an unnamed file, so that a slow destination does not hold a snapshot of the store.
    async fn records(&self) -> anyhow::Result<File> {
        let dir = self.home.path("run");
        let mut file = tempfile::tempfile_in(&dir).with_context(|| format!("cannot write {}", dir.display()))?;
        RecordStream::open(self.world, self.home).await?.write_to(&mut file, &dir).await?;
        Ok(file)
    }

    async fn image_services(&self) -> anyhow::Result<Vec<String>> {
        let targets = self.targets(Role::Api).await?;
        let names: Vec<String> = targets.iter().map(Target::to_string).collect();
        *self.services.lock() = names.iter().cloned().zip(targets).collect();
        Ok(names)
    }

    async fn read_blob(&self, service: &str, range: BlobRange) -> Result<BlobStream, BlobUnavailable> {
        let target = self.services.lock().get(service).cloned();
        let target =
            target.ok_or_else(|| BlobUnavailable { reason: "it is not running".into(), is_host_down: true })?;
        let mut client = CopiesServiceClient::new(self.connection.address(target).channel(ANSWER_WAIT_MAX));
        let BlobRange { blob, start, from_anywhere } = range;
        let request = ReadRequest { sha256: blob.hash.to_string(), start, end: blob.size_bytes, from_anywhere };
        let stream = client.read(request).await.map_err(unavailable)?.into_inner();
        Ok(stream.map(|message| message.map(|message| message.data).map_err(unavailable)).boxed())
    }

    fn audit_folder(&self) -> &Path {
        &self.audit_folder
    }

    async fn fetch_audit_blocks(&self, blocks: RangeInclusive<u64>) -> Vec<Bytes> {
        let ((first, last), mut found) = (blocks.into_inner(), Vec::new());
        for target in self.targets(Role::Coordinator).await.unwrap_or_default() {
            let client = LogServiceClient::new(self.connection.address(target).channel(ANSWER_WAIT_MAX));
            let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
            let response = self.world.timeout(SILENCE_MAX, Box::pin(client.fetch(FetchRequest { first, last }))).await;
            found.extend(response.ok().and_then(Result::ok).map(|response| response.into_inner().blocks));
        }
        found
    }

    fn files(&self) -> anyhow::Result<EncryptedFiles> {
        host_files::collect(self.world, self.home, self.included, self.key)
    }
}

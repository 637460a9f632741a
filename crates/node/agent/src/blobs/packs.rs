//! The client of the image service for the packs of streamed backups.
//!
//! A pack is not buffered, so its upload is not repeated here: the backup resumes instead. Other calls try each service.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use driver::{
    Completion, DriverError, FailureCode, ImageId, Pack, PackHash, PackPart, PackReader, PackStore, StoredPacks,
};
use futures_util::future::{Either, select};
use futures_util::stream;
use node_spec::message::bytes;
use parking_lot::Mutex;
use proto::image::v1 as wire;
use proto::image::v1::packs_service_client::PacksServiceClient;
use rpc::{Channel, Target};
use tokio::sync::mpsc;
use world::{Mono, World};

use super::{TracedBlobs, refusal};

/// The timeout of a call that transfers a few MiB at most.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a call that verifies a whole pack, or records thousands of them.
const LONG_CALL_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long a read is repeated while no service answers. A failed read restarts a restore.
const READ_PATIENCE: Duration = Duration::from_secs(120);
const READ_BACKOFF: Duration = Duration::from_secs(2);
/// An upload without data sends an empty message this often: its backup is reading data that is already stored.
const KEEPALIVE: Duration = Duration::from_secs(20);
/// An upload is abandoned if the connection takes no message for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The slowest rate at which a service replicates a pack before it responds.
const REPLICATION_BYTES_PER_SECOND: u64 = 2 << 20;

const NOT_STORED: &str = "the image service did not store the backup";
const NOT_READ: &str = "the backup could not be fetched";

type Result<T> = std::result::Result<T, DriverError>;

fn no_service() -> DriverError {
    DriverError::Failed("no image service is known to this node".into())
}

fn silent() -> DriverError {
    DriverError::Failed("the image service does not respond".into())
}

fn is_final<T>(result: &Result<T>) -> bool {
    !matches!(result, Err(DriverError::Failed(_)))
}

/// The messages of one upload.
struct Upload {
    world: World,
    parts: mpsc::Receiver<PackPart>,
    /// The fields of the first message, until it is sent.
    first: wire::PutPackRequest,
    bytes: u64,
    /// When the upload counts as stalled.
    deadline: Arc<Mutex<Mono>>,
}

impl Upload {
    async fn next(mut self) -> Option<(wire::PutPackRequest, Upload)> {
        let (mut request, mut patience) = (std::mem::take(&mut self.first), STALL_TIMEOUT);
        match self.world.timeout(KEEPALIVE, self.parts.recv()).await {
            Ok(Some(PackPart::Data(data))) => {
                self.bytes += data.len() as u64;
                request.data = data;
            }
            Ok(Some(PackPart::End(hash))) => {
                self.parts.close();
                patience += Duration::from_secs(self.bytes / REPLICATION_BYTES_PER_SECOND);
                request.sha256 = Bytes::copy_from_slice(&hash);
            }
            Ok(None) => return None,
            Err(_) => {}
        }
        *self.deadline.lock() = self.world.now() + patience;
        Some((request, self))
    }
}

/// Returns when `deadline` has passed without being moved.
async fn stall(world: &World, deadline: &Mutex<Mono>) {
    loop {
        let until = *deadline.lock();
        if world.now() >= until {
            return;
        }
        world.sleep_until(until).await;
    }
}

impl TracedBlobs<'_> {
    fn pack_client(&self, target: &Target, timeout: Duration) -> PacksServiceClient<Channel> {
        PacksServiceClient::new(self.blobs.peers.channel(target, &self.cx.with_timeout(timeout)))
    }

    fn services(&self) -> Vec<Target> {
        self.blobs.sources().collect()
    }

    /// A page of the stored packs, and the first of `services` that has answered.
    async fn page(
        &self,
        services: Vec<Target>,
        image: ImageId,
        from: u32,
    ) -> Result<(wire::ListPacksResponse, Target)> {
        let mut result = Err(no_service());
        for target in services {
            let request = wire::ListPacksRequest { image: bytes(image.as_uuid()), from };
            let listed = self.pack_client(&target, CALL_TIMEOUT).list_packs(request).await;
            result = listed.map(|page| (page.into_inner(), target)).map_err(|status| refusal(NOT_STORED, status));
            if is_final(&result) {
                break;
            }
        }
        result
    }

    async fn read_from(&self, target: &Target, request: wire::ReadPackRequest) -> Result<Bytes> {
        let timeout = if request.repair { LONG_CALL_TIMEOUT } else { CALL_TIMEOUT };
        let read = async {
            let mut parts = self.pack_client(target, timeout).read_pack(request).await?.into_inner();
            let mut data = Vec::new();
            while let Some(part) = parts.message().await? {
                data.extend_from_slice(&part.data);
            }
            Ok::<_, tonic::Status>(Bytes::from(data))
        };
        let read = self.cx.world().timeout(timeout, read).await.map_err(|_| silent())?;
        read.map_err(|status| refusal(NOT_READ, status).with_code(FailureCode::ImageDataDamaged))
    }
}

#[async_trait]
impl PackReader for TracedBlobs<'_> {
    async fn read(&self, pack: PackHash, range: Range<u64>, repair: bool) -> Result<Bytes> {
        let (world, sha256) = (self.cx.world(), Bytes::copy_from_slice(&pack));
        let request = wire::ReadPackRequest { sha256, start: range.start, end: range.end, repair };
        let deadline = world.now() + READ_PATIENCE;
        loop {
            let mut result = Err(no_service());
            for target in self.services() {
                result = self.read_from(&target, request.clone()).await;
                if is_final(&result) {
                    return result;
                }
            }
            if world.now() >= deadline {
                return result;
            }
            world.sleep(READ_BACKOFF).await;
        }
    }
}

#[async_trait]
impl PackStore for TracedBlobs<'_> {
    async fn put(&self, image: ImageId, number: u32, parts: mpsc::Receiver<PackPart>) -> Result<()> {
        let (world, mut services) = (self.cx.world(), self.services());
        // Spreads the packs, and lets a later attempt avoid a service that cannot store any.
        let first = world.random_below(services.len().max(1) as u64);
        services.rotate_left(first as usize);
        let (_, target) = self.page(services, image, number).await?;
        let deadline = Arc::new(Mutex::new(world.now() + STALL_TIMEOUT));
        let first = wire::PutPackRequest { image: bytes(image.as_uuid()), number, ..<_>::default() };
        let upload = Upload { world: world.clone(), parts, first, bytes: 0, deadline: Arc::clone(&deadline) };
        let mut client = PacksServiceClient::new(self.blobs.peers.channel(&target, &self.cx));
        let (call, stall) =
            (pin!(client.put_pack(stream::unfold(upload, Upload::next))), pin!(stall(world, &deadline)));
        let Either::Left((result, _)) = select(call, stall).await else { return Err(silent()) };
        result.map_err(|status| refusal(NOT_STORED, status))?;
        self.blobs.interruptions.record_pack(image, number);
        Ok(())
    }

    async fn list(&self, image: ImageId) -> Result<StoredPacks> {
        let mut packs = Vec::new();
        loop {
            let (page, _) = self.page(self.services(), image, packs.len() as u32).await?;
            if !page.manifest.is_empty() {
                return Ok(StoredPacks::Complete);
            }
            for pack in &page.packs {
                match PackHash::try_from(&pack.sha256[..]) {
                    Ok(hash) if pack.number as usize == packs.len() => {
                        packs.push(Pack { hash, bytes: pack.size_bytes })
                    }
                    Ok(_) | Err(_) => return Ok(StoredPacks::Partial(packs)),
                }
            }
            if !page.has_more || page.packs.is_empty() {
                return Ok(StoredPacks::Partial(packs));
            }
        }
    }

    async fn complete(&self, image: ImageId, completion: &Completion) -> Result<()> {
        let request = wire::CompleteBackupRequest {
            image: bytes(image.as_uuid()),
            manifest: Bytes::copy_from_slice(&completion.manifest),
            packs: completion.packs.concat().into(),
            file_bytes: completion.file_bytes,
        };
        let (_, target) = self.page(self.services(), image, 0).await?;
        let completed = self.pack_client(&target, LONG_CALL_TIMEOUT).complete_backup(request).await;
        completed.map(drop).map_err(|status| refusal(NOT_STORED, status))
    }
}

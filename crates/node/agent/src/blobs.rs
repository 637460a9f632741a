//! Transfer of image content between this node and the image service.

mod interruptions;
mod packs;

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use driver::{DriverError, ImageRef, ImageSource, PackStore};
use driver::{Failure, FailureCode, ImageId, failure};
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use names::Directory;
use pki::Role;
use proto::image::v1::blobs_service_client::BlobsServiceClient;
use proto::image::v1::{FetchRequest, UploadRequest};
use rpc::{Channel, Peers, Target, Verdict};
use telemetry::{Cx, Ring};
use throttle::{BudgetSettings, RetryBudget};
use tokio::sync::oneshot;
use world::World;

use self::interruptions::Interruptions;
use crate::files::{Chunks, Files};

/// A transfer without progress for this long is abandoned, and retried.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// The slowest rate at which an image service checks and replicates an upload before it responds.
const COMMIT_BYTES_PER_SECOND: u64 = 8 << 20;
/// The deadline that every call needs. It is longer than any transfer that makes progress.
const TRANSFER_MAX: Duration = Duration::from_secs(90 * 24 * 3600);
/// The budget for repeating a failed transfer with another image service.
const RETRIES: BudgetSettings = BudgetSettings { burst: 20, per_second: 2, ..BudgetSettings::DEFAULT };

/// Transfers image content for one node.
pub struct Blobs {
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    targets: Vec<Target>,
    directory: Arc<Directory>,
    files: Arc<dyn Files>,
    retries: RetryBudget,
    pub(crate) interruptions: Interruptions,
}

/// [`Blobs`] within a trace.
pub(crate) struct TracedBlobs<'a> {
    blobs: &'a Blobs,
    cx: Cx,
}

impl Blobs {
    /// Transfers `files` from and to the first of `targets` that answers; fetches then fall back to each image service
    /// in `directory`.
    pub fn new(
        ring: &Arc<Ring>,
        peers: &Arc<dyn Peers>,
        targets: &[Target],
        directory: &Arc<Directory>,
        files: &Arc<dyn Files>,
    ) -> Blobs {
        let (ring, peers, files) = (Arc::clone(ring), Arc::clone(peers), Arc::clone(files));
        let (retries, interruptions) = (RetryBudget::new(RETRIES), Interruptions::default());
        let (targets, directory) = (targets.to_vec(), Arc::clone(directory));
        Blobs { ring, peers, targets, directory, files, retries, interruptions }
    }

    /// The sources of content: the preferred targets, then each image service that accepts calls. One service may reach
    /// a replica that another cannot.
    fn sources(&self) -> impl Iterator<Item = Target> {
        let listed = self.directory.of(Role::Api).into_iter().filter(|listing| listing.takes_calls());
        self.targets.clone().into_iter().chain(listed.filter_map(|listing| listing.target()))
    }

    /// The same, recorded in the trace of `cx`.
    pub(crate) fn traced(&self, cx: Option<&Cx>) -> TracedBlobs<'_> {
        TracedBlobs { blobs: self, cx: self.long(cx) }
    }

    /// The trace of `cx` with its own deadline: the transfer may outlast the caller of a command.
    fn long(&self, cx: Option<&Cx>) -> Cx {
        let deadline = self.ring.world().now() + TRANSFER_MAX;
        match cx {
            Some(cx) => Cx::continued(&self.ring, cx.trace(), cx.span_id(), cx.request().cloned(), deadline),
            None => Cx::root(&self.ring, None, deadline),
        }
    }

    /// Delays every attempt but the first while the retry budget is empty.
    async fn pace(&self, attempt: usize) {
        if attempt > 0 {
            self.retries.wait(self.ring.world(), Duration::ZERO).await;
        }
    }

    fn client(&self, target: &Target, cx: &Cx) -> BlobsServiceClient<Channel> {
        BlobsServiceClient::new(self.peers.channel(target, cx))
    }

    /// Uploads the file at `path` as the content of `image`.
    pub(crate) async fn upload(&self, cx: Option<&Cx>, image: ImageId, path: &Path) -> Result<(), DriverError> {
        let (cx, mut span) = self.long(cx).span("agent.upload");
        let mut last = DriverError::Failed("no image service is known to this node".into());
        for (attempt, target) in self.targets.iter().enumerate() {
            self.pace(attempt).await;
            match span.note(self.upload_to(target, &cx, image, path).await) {
                Ok(()) => return Ok(()),
                Err(error @ DriverError::Refused(_)) => return Err(error),
                Err(error @ DriverError::Failed(_)) => last = error,
            }
        }
        Err(last)
    }

    async fn upload_to(&self, target: &Target, cx: &Cx, image: ImageId, path: &Path) -> Result<(), DriverError> {
        let image = Bytes::copy_from_slice(image.as_uuid().as_bytes());
        let size_bytes = self.files.size(path).map_err(|error| unreadable(&error))?;
        let first = UploadRequest { image, size_bytes, ..UploadRequest::default() };
        let mut client = self.client(target, cx);
        let chunks = self.files.read(path).map_err(|error| unreadable(&error))?;
        let (broken, breakage) = oneshot::channel();
        let sent = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&sent);
        let rest = futures_util::stream::unfold((chunks, Some(broken)), next_chunk).map(move |data| {
            counter.fetch_add(data.len() as u64, Ordering::Relaxed);
            UploadRequest { data, ..UploadRequest::default() }
        });
        let requests = futures_util::stream::iter([first]).chain(rest);
        let call = pin!(client.upload(requests));
        let breakage = pin!(async {
            match breakage.await {
                Ok(error) => error,
                // The file was read to its end.
                Err(_) => std::future::pending().await,
            }
        });
        let stall = pin!(upload_stall(self.ring.world(), &sent, size_bytes));
        match select(call, select(breakage, stall)).await {
            Either::Left((Ok(_), _)) => Ok(()),
            Either::Left((Err(status), _)) => Err(refusal("the image service did not accept the snapshot", status)),
            Either::Right((Either::Left((error, _)), _)) => Err(unreadable(&error)),
            Either::Right((Either::Right(_), _)) => Err(stalled("the upload of the snapshot")),
        }
    }
}

/// Returns when `sent` has stopped growing, or the response to a complete upload is overdue.
async fn upload_stall(world: &World, sent: &AtomicU64, size_bytes: u64) {
    loop {
        let before = sent.load(Ordering::Relaxed);
        let commit_seconds = if before >= size_bytes { size_bytes / COMMIT_BYTES_PER_SECOND } else { 0 };
        world.sleep(STALL_TIMEOUT + Duration::from_secs(commit_seconds)).await;
        if sent.load(Ordering::Relaxed) == before {
            return;
        }
    }
}

fn stalled(transfer: &str) -> DriverError {
    DriverError::failed(format!("{transfer} made no progress for {} seconds", STALL_TIMEOUT.as_secs()))
}

type UploadState = (Chunks, Option<oneshot::Sender<std::io::Error>>);

/// The next chunk of an upload. On a read error the stream stalls, because ending it would signal complete content.
async fn next_chunk((mut chunks, broken): UploadState) -> Option<(Bytes, UploadState)> {
    match chunks.recv().await {
        None => None,
        Some(Ok(data)) => Some((data, (chunks, broken))),
        Some(Err(error)) => {
            if let Some(broken) = broken {
                let _call_ended = broken.send(error);
            }
            std::future::pending().await
        }
    }
}

fn unreadable(error: &std::io::Error) -> DriverError {
    DriverError::failed(format!("the exported disk cannot be read: {error}"))
}

fn refusal(context: &str, status: tonic::Status) -> DriverError {
    let error = rpc::Error::from(status);
    let failure = Failure::from_details(format!("{context}: {}", error.reason), &error.details);
    match error.verdict {
        Verdict::No => DriverError::Refused(failure),
        Verdict::NotNow | Verdict::Unknown => DriverError::Failed(failure),
    }
}

#[async_trait]
impl ImageSource for TracedBlobs<'_> {
    fn packs(&self) -> Result<&dyn PackStore, DriverError> {
        Ok(self)
    }

    async fn fetch(&self, image: &ImageRef, into: &Path) -> Result<(), DriverError> {
        let (cx, mut span) = self.cx.span("agent.fetch");
        let mut last = DriverError::Failed("no image service is known to this node".into());
        for (attempt, target) in self.blobs.sources().enumerate() {
            self.blobs.pace(attempt).await;
            match span.note(self.fetch_from(&target, &cx, image, into).await) {
                Ok(()) => return Ok(()),
                // The next source may fail in the same way, but it may have the image.
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

impl TracedBlobs<'_> {
    async fn fetch_from(&self, target: &Target, cx: &Cx, image: &ImageRef, into: &Path) -> Result<(), DriverError> {
        let lost = |status| {
            refusal(&format!("image {} could not be fetched", image.sha256), status)
                .with_code(FailureCode::ImageDataDamaged)
        };
        let request = FetchRequest { sha256: image.sha256.clone() };
        let (world, silent) =
            (self.blobs.ring.world(), |_| stalled(&format!("the download of image {}", image.sha256)));
        let mut client = self.blobs.client(target, cx);
        let opened = world.timeout(STALL_TIMEOUT, client.fetch(request)).await.map_err(silent)?;
        let mut stream = opened.map_err(lost)?.into_inner();
        let (chunks, written) = self.blobs.files.write(into).map_err(|error| unwritable(&error))?;
        let mut bytes = 0;
        while let Some(chunk) = world.timeout(STALL_TIMEOUT, stream.message()).await.map_err(silent)?.map_err(lost)? {
            bytes += chunk.data.len() as u64;
            if bytes > image.size_bytes || chunks.send(chunk.data).await.is_err() {
                break;
            }
        }
        drop(chunks);
        match written.await {
            Ok(Ok(())) if bytes == image.size_bytes => Ok(()),
            Ok(Ok(())) => Err(DriverError::Refused(failure!(
                ImageDataDamaged,
                "image {} is corrupt: the image service sent {bytes} bytes or more, and its size is {}",
                image.sha256,
                image.size_bytes
            ))),
            Ok(Err(error)) => Err(unwritable(&error)),
            Err(_) => Err(DriverError::Failed("the image cache's writer has ended".into())),
        }
    }
}

fn unwritable(error: &std::io::Error) -> DriverError {
    if error.kind() == std::io::ErrorKind::StorageFull {
        DriverError::Refused(failure!(NoSpace, "no space left on the node's disk for the image"))
    } else {
        DriverError::failed(format!("the image cache cannot be written: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_upload_is_abandoned_only_when_it_stalls() {
        world_sim::run(async {
            let (world, sent) = (world_sim::world(), AtomicU64::new(0));
            let mut stall = pin!(upload_stall(&world, &sent, 1 << 40));
            for _ in 0..100 {
                sent.fetch_add(1, Ordering::Relaxed);
                assert!(world.timeout(STALL_TIMEOUT / 2, stall.as_mut()).await.is_err());
            }
            assert!(world.timeout(STALL_TIMEOUT * 3, stall).await.is_ok());
        });
    }
}

//! Transfer of image content between this node and the image service.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use driver::ImageId;
use driver::{DriverError, ImageRef, ImageSource};
use futures_util::future::{Either, select};
use names::Directory;
use pki::Role;
use proto::image::v1::blobs_service_client::BlobsServiceClient;
use proto::image::v1::{FetchRequest, UploadRequest};
use rpc::{Channel, Peers, Target, Verdict};
use telemetry::{Cx, Ring};
use throttle::{BudgetSettings, RetryBudget};
use tokio::sync::oneshot;

use crate::files::{Chunks, Files};

/// The timeout of a transfer, after which it is retried.
const TRANSFER_MAX: Duration = Duration::from_secs(3600);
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
        let retries = RetryBudget::new(RETRIES);
        Blobs { ring, peers, targets: targets.to_vec(), directory: Arc::clone(directory), files, retries }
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
        let chunks = self.files.read(path).map_err(|error| unreadable(&error))?;
        let (broken, breakage) = oneshot::channel();
        let first = UploadRequest { image: Bytes::copy_from_slice(image.as_uuid().as_bytes()), data: Bytes::new() };
        let rest = futures_util::stream::unfold((chunks, Some(broken)), next_chunk);
        let requests = futures_util::StreamExt::chain(futures_util::stream::iter([first]), rest);
        let mut client = self.client(target, cx);
        let call = pin!(client.upload(requests));
        let breakage = pin!(async {
            match breakage.await {
                Ok(error) => error,
                // The file was read to its end.
                Err(_) => std::future::pending().await,
            }
        });
        match select(call, breakage).await {
            Either::Left((Ok(_), _)) => Ok(()),
            Either::Left((Err(status), _)) => Err(refusal("the image service did not accept the snapshot", status)),
            Either::Right((error, _)) => Err(unreadable(&error)),
        }
    }
}

type UploadState = (Chunks, Option<oneshot::Sender<std::io::Error>>);

/// The next chunk of an upload. On a read error the stream stalls, because ending it would signal complete content.
async fn next_chunk((mut chunks, broken): UploadState) -> Option<(UploadRequest, UploadState)> {
    match chunks.recv().await {
        None => None,
        Some(Ok(data)) => Some((UploadRequest { image: Bytes::new(), data }, (chunks, broken))),
        Some(Err(error)) => {
            if let Some(broken) = broken {
                let _call_ended = broken.send(error);
            }
            std::future::pending().await
        }
    }
}

fn unreadable(error: &std::io::Error) -> DriverError {
    DriverError::Failed(format!("the exported disk cannot be read: {error}"))
}

fn refusal(context: &str, status: tonic::Status) -> DriverError {
    let error = rpc::Error::from(status);
    let text = format!("{context}: {}", error.reason);
    match error.verdict {
        Verdict::No => DriverError::Refused(text),
        Verdict::NotNow | Verdict::Unknown => DriverError::Failed(text),
    }
}

#[async_trait]
impl ImageSource for TracedBlobs<'_> {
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
        let lost = |status| refusal(&format!("image {} could not be fetched", image.sha256), status);
        let request = FetchRequest { sha256: image.sha256.clone() };
        let mut stream = self.blobs.client(target, cx).fetch(request).await.map_err(lost)?.into_inner();
        let (chunks, written) = self.blobs.files.write(into).map_err(|error| unwritable(&error))?;
        let mut bytes = 0;
        while let Some(chunk) = stream.message().await.map_err(lost)? {
            bytes += chunk.data.len() as u64;
            if bytes > image.size_bytes || chunks.send(chunk.data).await.is_err() {
                break;
            }
        }
        drop(chunks);
        match written.await {
            Ok(Ok(())) if bytes == image.size_bytes => Ok(()),
            Ok(Ok(())) => Err(DriverError::Refused(format!(
                "image {} is corrupt: the image service sent {bytes} bytes or more, and its size is {}",
                image.sha256, image.size_bytes
            ))),
            Ok(Err(error)) => Err(unwritable(&error)),
            Err(_) => Err(DriverError::Failed("the image cache's writer has ended".into())),
        }
    }
}

fn unwritable(error: &std::io::Error) -> DriverError {
    if error.kind() == std::io::ErrorKind::StorageFull {
        DriverError::Refused("no space left on the node's disk for the image".into())
    } else {
        DriverError::Failed(format!("the image cache cannot be written: {error}"))
    }
}

//! The upload of an image: claim, receive and measure, check, publish, copy, commit.
//!
//! ```text
//!   queued ──claim──▶ saving(token) ── received and synced ── checked ── published ── replicated ──commit──▶ active
//!      ▲                  │ refused, interrupted, too large, idle
//!      └──────────────────┘
//! ```
//! The claim is a compare-and-swap, so of two uploads one wins. Only the holder of the token can finish; if the image
//! was deleted meanwhile, its blob is removed too. The upload runs in its own task: if the client disconnects, its
//! stream breaks, and the task undoes everything.
//!
//! Data staged for an import follows the same path, and ends as `staged`; a web import begins in [`crate::fetch`].
//!
//! Packed data (compressed, or in an OVA archive) is unpacked for the check, and stored as it was sent. Packed data is
//! recognized even if the client did not declare it, because no disk begins like that.
//!
//! Other services replicate the blob before the image becomes active, if they finish in time. If not, it becomes active
//! with fewer replicas: the data is durable here, sending it again would not help the client, and the missing replicas
//! are created later.
//!
//! After a crash at any point, `saving` becomes `queued` at the next start under this name, or when other services see
//! that there is none. Each service removes its unreferenced blobs.

mod measured;

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use blobstore::Sha256;
use blobstore::blobs::{BlobError, ReceivedBlob};
use blobstore::peers::ReplicaRequest;
use bytes::Bytes;
use config::keys;
use disk_format::{Check, DiskFormat, DiskInfo, FormatError, Step};
use futures_util::future::{Either, select};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use store::{Reader, Record, Txn};
use unpack::{Packing, UnpackError};
use world::Wall;

use self::measured::UploadDigests;
use crate::error::ImageError;
use crate::image::{ContainerFormat, Content, Image, ImageId, Project, Purpose, StagedData, Status, Upload};
use crate::import::{Outcome, failed};
use crate::layout::Layout;
use crate::original::{Mismatch, OriginalData};
use crate::replica::copy_wait;
use crate::rules::{ChangeError, Viewer};
use crate::service::Images;
use crate::state::{ActiveUpload, BlobPin};
use crate::{needed, quota};

/// The initial and maximum backoff between attempts to reset an image to `queued`.
const RELEASE_PAUSE: Duration = Duration::from_secs(1);
const RELEASE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a rejected client waits for that reset: it usually finds the image queued, but is not blocked while the
/// store is unreachable.
const RELEASE_WAIT: Duration = Duration::from_secs(1);
/// How long an upload waits for a slot. Clients do not retry.
pub(crate) const SLOT_WAIT_MAX: Duration = Duration::from_secs(50);
/// The interval between checks that an image still awaits its upload.
const CLAIM_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// An upload of unknown size is compared with its project's quota at each GiB beyond this.
const UNMETERED_GIB: u64 = 64;
/// Packed data may unpack to this size, or to this multiple of its own, which exceeds the best ratio of gzip. That
/// bounds the CPU time that a small file can cost.
const UNPACKED_BYTES: u64 = 64 << 30;
const UNPACKED_RATIO: u64 = 1100;

/// Why an upload failed.
#[derive(Debug, thiserror::Error)]
pub enum IngestError {
    /// The image cannot be found, changed, or reached now.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// It has data, or another upload is in progress.
    #[error("the image is {status}: data can only be uploaded to a queued image")]
    NotQueued {
        /// Its status.
        status: &'static str,
    },
    /// Its format must be set first.
    #[error("the image has no {what} yet: set it before uploading data")]
    FormatMissing {
        /// The missing attribute.
        what: &'static str,
    },
    /// Too many concurrent uploads in this process, of the project or of all.
    #[error("{max} uploads are in progress already: try again soon")]
    Busy {
        /// The limit.
        max: usize,
    },
    /// More bytes than allowed.
    #[error("the image is larger than {max_bytes} bytes, which is the limit of this cell")]
    TooLarge {
        /// The limit.
        max_bytes: u64,
    },
    /// The size differs from the announced one.
    #[error("{expected} bytes were announced, but {received} were received")]
    Length {
        /// The announced size.
        expected: u64,
        /// The received size.
        received: u64,
    },
    /// The data of an imported image differs from its original.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// The sender aborted.
    #[error("the upload was interrupted: {reason}")]
    Broken {
        /// The stream's error.
        reason: String,
    },
    /// No data arrived for too long.
    #[error("no data arrived for {} seconds", after.as_secs())]
    Idle {
        /// How long.
        after: Duration,
    },
    /// The data arrived too slowly.
    #[error("the data did not arrive within {} minutes", within.as_secs() / 60)]
    Slow {
        /// The time limit of an upload.
        within: Duration,
    },
    /// The data does not match its declared format.
    #[error(transparent)]
    Refused(#[from] FormatError),
    /// The data cannot be unpacked.
    #[error(transparent)]
    Packed(#[from] UnpackError),
    /// The data is not an archive.
    #[error("the container format is ova, but the data is not a tar archive")]
    NotArchive,
    /// The data cannot be stored.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The image was deleted, or the upload was presumed dead.
    #[error("the image was deleted during the upload")]
    Gone,
}

/// The bytes of an upload.
pub type Body = BoxStream<'static, Result<Bytes, String>>;

/// An upload's claim on an image.
pub(crate) struct UploadClaim {
    pub(crate) id: ImageId,
    owner: Project,
    token: String,
    purpose: Purpose,
    format: DiskFormat,
    container: ContainerFormat,
    /// Whether the image is retained for other resources.
    is_retained: bool,
    /// The data that an import from another cloud expects.
    original: Option<Box<OriginalData>>,
    /// The blob that the upload added, set before it is published.
    new_blob: OnceLock<Sha256>,
    _live: ActiveUpload,
}

impl UploadClaim {
    /// The claim on an image, if it is saving.
    pub(crate) fn of(image: &Image, live: ActiveUpload) -> Option<UploadClaim> {
        let Status::Saving(upload) = &image.status else { return None };
        let (token, purpose) = (upload.token.clone(), upload.purpose);
        // The formats cannot change while the image is saving.
        let (format, container) = (image.disk_format?, image.container_format?);
        Some(UploadClaim {
            id: image.id,
            owner: image.owner.clone(),
            token,
            purpose,
            format,
            container,
            is_retained: needed::is_retained(image),
            original: None,
            new_blob: OnceLock::new(),
            _live: live,
        })
    }
}

/// Claims a queued image for one upload.
pub(crate) fn claim_for_upload(image: &Image, upload: &Upload, now: Wall) -> Result<Image, IngestError> {
    match image.status {
        Status::Queued => {}
        Status::Saving(_) | Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_) => {
            return Err(IngestError::NotQueued { status: image.status.name() });
        }
    }
    if image.layout.packs.is_some() {
        return Err(IngestError::NotQueued { status: "a volume backup" });
    }
    if image.container_format.is_none() {
        return Err(IngestError::FormatMissing { what: "container_format" });
    }
    if image.disk_format.is_none() {
        return Err(IngestError::FormatMissing { what: "disk_format" });
    }
    Ok(Image { status: Status::Saving(upload.clone()), updated: now, ..image.clone() })
}

impl Images {
    /// Uploads the data of a queued image. `announced`: its size, if the sender declared one.
    ///
    /// Returns when the image is active and durable. If the caller disconnects, the upload ends by itself.
    pub async fn ingest<E: std::fmt::Display>(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        announced: Option<u64>,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<Image, IngestError> {
        self.accept_upload(viewer, id, Purpose::Data, announced, None, body).await
    }

    /// The same for staging. The data is checked at once, so that its sender gets any error.
    pub async fn stage<E: std::fmt::Display>(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        announced: Option<u64>,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<Image, IngestError> {
        self.accept_upload(viewer, id, Purpose::Staging, announced, None, body).await
    }

    pub(crate) async fn accept_upload<E: std::fmt::Display>(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        purpose: Purpose,
        announced: Option<u64>,
        original: Option<Box<OriginalData>>,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<Image, IngestError> {
        self.check_size(announced)?;
        let permit = self.world.timeout(SLOT_WAIT_MAX, self.upload_slots.acquire(viewer.project.as_ref())).await;
        let permit =
            permit.map_err(|_| IngestError::Busy { max: self.upload_slots.reached_limit(self.limits.uploads_max) })?;
        let mut claim = self.claim(viewer, id, (purpose, announced), |image| image).await?;
        claim.original = original;
        let body: Body = body.map(|item| item.map_err(|error| error.to_string())).boxed();
        let (reply, answer) = tokio::sync::oneshot::channel();
        let images = Arc::clone(self);
        self.world.spawn("image upload", async move {
            let result = images.upload(&claim, announced, body).await;
            let refused = result.as_ref().err().map(ToString::to_string);
            let mut release = pin!(async {
                if let Some(reason) = refused {
                    tracing::info!(image = %claim.id, reason, "upload refused or interrupted");
                    images.release(&claim, &reason).await;
                }
            });
            let released = images.world.timeout(RELEASE_WAIT, release.as_mut()).await.is_ok();
            drop(permit);
            // The caller may have gone; the outcome is in the record.
            let _gone = reply.send(result);
            if !released {
                release.await;
            }
        });
        answer.await.unwrap_or_else(|_| Err(IngestError::Broken { reason: "the upload's task ended".into() }))
    }

    /// Refuses data whose announced size exceeds the limit or the free space.
    pub fn check_size(&self, announced: Option<u64>) -> Result<(), IngestError> {
        let (Some(bytes), max_bytes) = (announced, self.bytes_max()) else { return Ok(()) };
        if bytes > max_bytes {
            return Err(IngestError::TooLarge { max_bytes });
        }
        Ok(crate::reclaim::check_space(self, bytes)?)
    }

    fn bytes_max(&self) -> u64 {
        self.limits.upload_bytes_max.min(self.context.settings.get(&keys::IMAGE_SIZE_MAX_GIB) << 30)
    }

    /// Claims a queued image for one upload, of the announced size if known, and applies `also` to it.
    pub(crate) async fn claim(
        &self,
        viewer: &Viewer,
        id: ImageId,
        (purpose, announced): (Purpose, Option<u64>),
        also: impl Fn(Image) -> Image,
    ) -> Result<UploadClaim, IngestError> {
        self.register().await.map_err(ImageError::from)?;
        let ((upload, live), now) = (self.new_upload(purpose), self.world.wall());
        let take = |image: &Image| {
            viewer.may_change(image).map_err(ImageError::Change)?;
            Ok(also(claim_for_upload(image, &upload, now)?))
        };
        let within_limits = |reader: &Reader<'_>, txn: &mut Txn, image: &Image| match viewer.is_limited() {
            true => Ok(quota::charge_data(reader, txn, &image.owner, purpose, announced)?),
            false => Ok(()),
        };
        let claimed = self.rewrite_with::<IngestError>(viewer, id, take, within_limits);
        UploadClaim::of(&claimed.await?, live).ok_or(IngestError::FormatMissing { what: "disk_format" })
    }

    pub(crate) async fn upload(
        self: &Arc<Self>,
        claim: &UploadClaim,
        announced: Option<u64>,
        body: Body,
    ) -> Result<Image, IngestError> {
        let receiving = async {
            match select(pin!(self.receive(claim, body)), pin!(self.claim_lost(claim))).await {
                Either::Left((received, _)) => received,
                Either::Right(((), _)) => Err(IngestError::Gone),
            }
        };
        let (received, measured) = receiving.await?;
        let checked = match announced {
            Some(expected) if expected != received.size_bytes => {
                Err(IngestError::Length { expected, received: received.size_bytes })
            }
            Some(_) | None => self.check(claim, &received).await,
        };
        match checked {
            Ok((disk, packed)) => {
                let content = measured.content(&received, disk, packed);
                if let Some(Err(mismatch)) = claim.original.as_ref().map(|original| original.verify(&content)) {
                    self.blobs.discard(&received).await;
                    return Err(mismatch.into());
                }
                self.publish(claim, &received, content).await
            }
            Err(error) => {
                self.blobs.discard(&received).await;
                Err(error)
            }
        }
    }

    /// Returns when this upload has lost its claim. Polling is enough: a futile upload only occupies a permit.
    async fn claim_lost(&self, claim: &UploadClaim) {
        loop {
            self.world.sleep(CLAIM_CHECK_INTERVAL).await;
            let found = self.view.read(|reader| reader.get::<Image>(&claim.id)).await;
            if let Ok(Ok(found)) = found
                && found.is_none_or(|(image, _)| !holds(&image, claim))
            {
                return;
            }
        }
    }

    async fn receive(&self, claim: &UploadClaim, mut body: Body) -> Result<(ReceivedBlob, UploadDigests), IngestError> {
        let mut receiver = self.blobs.receive(&claim.token).await?;
        let mut measured = Box::new(UploadDigests::new());
        let (idle, hashing) = (self.limits.upload_idle_max, &self.upload_slots.hashing);
        let (start, max_bytes, mut metered_gib) = (self.world.now(), self.bytes_max(), UNMETERED_GIB);
        loop {
            let next = self.world.timeout(idle, body.next()).await;
            let bytes = match next.map_err(|_| IngestError::Idle { after: idle })? {
                Some(bytes) => bytes.map_err(|reason| IngestError::Broken { reason })?,
                None => return Ok((receiver.finish().await?, *measured.flush(hashing).await?)),
            };
            measured = measured.add(&bytes, hashing).await?;
            let (total, within) = (measured.bytes, self.limits.upload_time(measured.bytes));
            if total > max_bytes {
                return Err(IngestError::TooLarge { max_bytes });
            }
            if self.world.now().since(start) > within {
                return Err(IngestError::Slow { within });
            }
            if total >> 30 >= metered_gib {
                metered_gib += 1;
                // An outage of the store must not end a long upload.
                let checked = self.view.read(|reader| quota::check_upload(reader, &claim.owner, claim.purpose, total));
                checked.await.unwrap_or(Ok(()))?;
            }
            crate::reclaim::write(self, &mut receiver, &bytes).await?;
        }
    }

    /// Checks the data against its declared format, and returns whether it is packed.
    async fn check(&self, claim: &UploadClaim, received: &ReceivedBlob) -> Result<(DiskInfo, bool), IngestError> {
        // A guest may have written anything to its disk, such as a LUKS header or an archive. Nodes never probe formats.
        if claim.format == DiskFormat::Raw && claim.is_retained && claim.original.is_some() {
            return Ok((DiskInfo { virtual_bytes: received.size_bytes }, false));
        }
        let head = 0..received.size_bytes.min(unpack::HEAD_BYTES as u64);
        let packing = match head.is_empty() {
            true => None,
            false => Packing::of(&self.blobs.read_received(received, head).await?),
        };
        match (claim.container, packing) {
            (ContainerFormat::Ova, found) if found != Some(Packing::Tar) => return Err(IngestError::NotArchive),
            (ContainerFormat::Compressed, None) => return Err(UnpackError::NotPacked.into()),
            (ContainerFormat::Bare | ContainerFormat::Compressed | ContainerFormat::Ova, _) => {}
        }
        let max_bytes = received.size_bytes.saturating_mul(UNPACKED_RATIO).max(UNPACKED_BYTES).min(self.bytes_max());
        let unpacked = match packing {
            Some(_) => Some(crate::reclaim::unpack(self, received, max_bytes).await??),
            None => None,
        };
        let bytes = unpacked.as_ref().map_or(received.size_bytes, |unpacked| unpacked.size_bytes);
        let mut check = Check::new(claim.format, bytes);
        loop {
            let range = match check.next_step()? {
                Step::Accepted(disk) => return Ok((disk, unpacked.is_some())),
                Step::Read(range) => range,
            };
            check.feed(&match &unpacked {
                Some(unpacked) => unpacked.read(range).await?,
                None => self.blobs.read_received(received, range).await?,
            })?;
        }
    }

    async fn publish(
        self: &Arc<Self>,
        claim: &UploadClaim,
        received: &ReceivedBlob,
        content: Content,
    ) -> Result<Image, IngestError> {
        let hash = content.sha256;
        claim.new_blob.get_or_init(|| hash);
        let pin = {
            // A blob must not be removed between its publication and the commit that references it.
            let _blob_lock = self.blob_lock.lock().await;
            if let Err(error) = self.blobs.publish(received, hash).await {
                self.blobs.discard(received).await;
                return Err(error.into());
            }
            BlobPin::new(&self.state, hash)
        };
        self.replicate(hash, content.size_bytes).await;
        let finished = self.finish(claim, &content).await;
        drop(pin);
        match finished {
            Ok(image) => {
                let status = image.status.name();
                tracing::info!(image = %image.id, blob = %hash, bytes = content.size_bytes, status, "image data stored");
                Ok(image)
            }
            Err(IngestError::Image(ImageError::NotFound)) => Err(IngestError::Gone),
            Err(error) => Err(error),
        }
    }

    /// Activates the image, and records this service's replica of its blob in the same commit.
    async fn finish(&self, claim: &UploadClaim, content: &Content) -> Result<Image, IngestError> {
        let now = self.world.wall();
        let active = |image: &Image| {
            let original = claim.original.as_deref();
            if !holds(image, claim) || original.is_some_and(|original| !original.is_for(image)) {
                return Err(IngestError::Gone);
            }
            let content = content.clone();
            let status = match claim.purpose {
                Purpose::Data if original.is_some_and(|original| original.is_deactivated) => {
                    Status::Deactivated(content)
                }
                Purpose::Data | Purpose::Import => Status::Active(content),
                Purpose::Staging => Status::StagedData(StagedData { content, since: self.world.time().estimate() }),
            };
            // From here on it references only its own blob.
            let layout = Layout { is_incremental: image.layout.is_incremental, ..Layout::default() };
            let updated = original.and_then(|original| original.updated).unwrap_or(now);
            Ok(Image { layout, updated, ..image.ended(status, Outcome::Succeeded, now) })
        };
        let record_replicas = |_: &Reader<'_>, txn: &mut Txn, _: &Image| {
            self.as_holder(txn);
            let held = self.replica(content.sha256);
            txn.put(held.key(), held.encode());
            Ok(())
        };
        self.rewrite_with(&Viewer::CLOUD, claim.id, active, record_replicas).await
    }

    /// The holders that could replicate a local blob, best first, and how many of them should.
    pub(crate) fn replica_targets(&self, hash: Sha256) -> (Vec<String>, usize) {
        let mut membership = self.current_membership();
        membership.bucket.take_if(|_| !self.context.owns_buckets());
        let mut holders = self.known_holders(hash);
        holders.insert(self.context.name.clone());
        let targets = membership.reachable.len() + usize::from(membership.bucket.is_some());
        let needed = membership.copies.min(targets).saturating_sub(1);
        // Recorded holders are called too: they only have to confirm.
        let present =
            holders.iter().filter(|peer| **peer != self.context.name && membership.reachable.contains_key(*peer));
        let present = membership.bucket.iter().chain(present).cloned();
        (present.chain(membership.candidates(hash, &holders).into_iter().map(str::to_owned)).collect(), needed)
    }

    /// Replicates the blob to as many peers as configured, within a timeout.
    async fn replicate(self: &Arc<Self>, hash: Sha256, size_bytes: u64) {
        let (order, needed) = self.replica_targets(hash);
        if needed == 0 {
            return;
        }
        let request = ReplicaRequest { hash, size_bytes, from: vec![self.context.name.clone()] };
        let mut created = 0;
        let replicating = async {
            let calls: Vec<_> = order.iter().map(|peer| self.request_replica(peer, &request)).collect();
            let mut calls = futures_util::stream::iter(calls).buffer_unordered(needed);
            while created < needed
                && let Some(answer) = calls.next().await
            {
                match answer {
                    Ok(()) => created += 1,
                    Err(refusal) => tracing::warn!(
                        blob = %hash, refusal = %refusal,
                        "cannot replicate a blob yet"
                    ),
                }
            }
        };
        let in_time = self.world.timeout(copy_wait(size_bytes), replicating).await.is_ok();
        if created < needed {
            tracing::warn!(
                blob = %hash, created, needed, in_time,
                "an image becomes active with fewer replicas than configured; the missing ones are created later"
            );
        }
    }

    /// Resets the image to `queued`, if this upload still holds it, and removes the blob that it added. An import
    /// fails with `reason`. Retries until the store responds.
    pub(crate) async fn release(&self, claim: &UploadClaim, reason: &str) {
        let now = self.world.wall();
        let mut retry = throttle::Retry::new(RELEASE_PAUSE, RELEASE_PAUSE_MAX);
        loop {
            let released = self
                .rewrite(&Viewer::CLOUD, claim.id, |image| {
                    if !holds(image, claim) {
                        return Err(IngestError::Gone);
                    }
                    Ok(image.ended(Status::Queued, failed(reason), now))
                })
                .await;
            if !matches!(released, Err(IngestError::Image(ImageError::Unavailable { .. }))) {
                break;
            }
            retry.wait(&self.world).await;
        }
        // A commit with an unknown outcome can no longer succeed once the image is queued again.
        if let Some(hash) = claim.new_blob.get() {
            let _blob_lock = self.blob_lock.lock().await;
            self.remove_if_unnamed(*hash).await;
        }
    }
}

fn holds(image: &Image, claim: &UploadClaim) -> bool {
    match &image.status {
        Status::Saving(upload) => upload.token == claim.token,
        Status::Queued | Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_) => false,
    }
}

impl From<ChangeError> for IngestError {
    fn from(error: ChangeError) -> IngestError {
        IngestError::Image(ImageError::Change(error))
    }
}

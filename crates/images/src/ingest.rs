//! The upload of an image: claim, receive and measure, check, publish, copy, commit.
//!
//! ```text
//!   queued ──claim──▶ saving(token) ── received and synced ── checked ── blob in place ── copied ──commit──▶ active
//!      ▲                  │ refused, broken off, too large, idle
//!      └──────────────────┘
//! ```
//! The claim is a compare-and-swap, so of two uploads one wins. Only the holder of the token can finish; if the image was
//! deleted meanwhile, its blob is removed too. The upload runs in a task of its own: if the client disconnects, its stream
//! breaks, and the task undoes everything.
//!
//! Data that is staged for an import takes the same way, and ends as `staged`; data of an import from the web begins in
//! [`crate::fetch`].
//!
//! Packed data (compressed, or in an OVA archive) is unpacked for the check, and kept as it was sent. Packed data is recognized
//! even if the client did not declare it, because no disk begins like that.
//!
//! Other services hold copies before the image is active, if they make them in time. If not, it becomes active with fewer: the
//! data is durable here, sending it again would not help the client, and the missing copies are made later.
//!
//! After a crash at any point, `saving` becomes `queued` at the next start under this name, or when other services see that
//! there is none. Each service removes its blobs that no image names.

mod measured;

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use store::{Reader, Record, Txn};
use unpack::{Packing, UnpackError};
use world::Wall;

use self::measured::Measured;
use crate::blobs::{BlobError, Received};
use crate::format::{Check, Facts, Refusal, Step};
use crate::hold::Kept;
use crate::image::{ContainerFormat, Content, DiskFormat, Image, ImageId, Purpose, Sha256, Staged, Status, Upload};
use crate::import::{Outcome, failed};
use crate::keeper::Live;
use crate::layout::{BlobRef, Layout};
use crate::others::Wanted;
use crate::pieces::Hasher;
use crate::rules::{ChangeError, Viewer};
use crate::service::{ImageError, Images};
use crate::share::Arrival;
use crate::{needed, quota};

/// Between two attempts to put an image back to `queued`: at first, and when the store has been away for a while.
const RELEASE_PAUSE: Duration = Duration::from_secs(1);
const RELEASE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a refused client waits for that: mostly it finds the image queued, and it is not kept while the store is away.
const RELEASE_WAIT: Duration = Duration::from_secs(1);
/// Between two looks whether an image still awaits its upload.
const LOOK_PAUSE: Duration = Duration::from_secs(30);
/// How long an upload waits for its copies: so long, and a second for each so many bytes.
const COPY_WAIT: Duration = Duration::from_secs(10);
const COPY_BYTES_PER_SECOND: u64 = 32 << 20;

/// How long an upload of so many bytes waits for its copies.
pub(crate) fn copy_wait(size_bytes: u64) -> Duration {
    COPY_WAIT + Duration::from_secs(size_bytes / COPY_BYTES_PER_SECOND)
}

/// Why an upload gave the image no bytes.
#[derive(Debug, thiserror::Error)]
pub enum IngestError {
    /// The image cannot be found, changed, or reached now.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// It has data, or another upload is in progress.
    #[error("the image is {status}: only a queued image takes data")]
    NotQueued {
        /// Its status.
        status: &'static str,
    },
    /// Its format must be said first.
    #[error("the image has no {what} yet: set it before uploading data")]
    FormatMissing {
        /// The missing attribute.
        what: &'static str,
    },
    /// More uploads than this process takes at once.
    #[error("{max} uploads are in progress already: try again soon")]
    Busy {
        /// How many it takes.
        max: usize,
    },
    /// More bytes than allowed.
    #[error("the image is larger than {max_bytes} bytes, which is the limit of this cell")]
    TooLarge {
        /// The limit.
        max_bytes: u64,
    },
    /// Other bytes than announced.
    #[error("{expected} bytes were announced, but {received} were received")]
    Length {
        /// The announced size.
        expected: u64,
        /// The received size.
        received: u64,
    },
    /// The sender broke off.
    #[error("the upload broke off: {reason}")]
    Broken {
        /// What the stream said.
        reason: String,
    },
    /// Nothing came for too long.
    #[error("no data arrived for {} seconds", after.as_secs())]
    Idle {
        /// How long.
        after: Duration,
    },
    /// It came too slowly.
    #[error("the data did not arrive within {} minutes", within.as_secs() / 60)]
    Slow {
        /// The time that an upload has.
        within: Duration,
    },
    /// The bytes are not what they are said to be.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// They cannot be unpacked.
    #[error(transparent)]
    Packed(#[from] UnpackError),
    /// They are no archive.
    #[error("the container format is ova, but the data is not a tar archive")]
    NotArchive,
    /// Nowhere to put them.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The image was deleted, or the upload was taken for dead.
    #[error("the image was deleted during the upload")]
    Gone,
}

/// The bytes of an upload.
pub type Body = BoxStream<'static, Result<Bytes, String>>;

/// An image that awaits the data of one upload.
pub(crate) struct Claim {
    pub(crate) id: ImageId,
    token: String,
    purpose: Purpose,
    format: DiskFormat,
    container: ContainerFormat,
    /// How its data may be kept.
    pub(crate) layout: Layout,
    /// Whether it is kept for others: later data may share blobs with it.
    is_kept: bool,
    /// The blobs that it brought, from when they may be in place.
    brought: OnceLock<Vec<Sha256>>,
    _live: Live,
}

impl Claim {
    /// What an image awaits, if it does.
    pub(crate) fn of(image: &Image, live: Live) -> Option<Claim> {
        let Status::Saving(upload) = &image.status else { return None };
        let (token, purpose) = (upload.token.clone(), upload.purpose);
        // The formats cannot change while the image is saving.
        let (format, container) = (image.disk_format?, image.container_format?);
        let (layout, is_kept, brought) = (image.layout.clone(), needed::is_kept(image), OnceLock::new());
        Some(Claim { id: image.id, token, purpose, format, container, layout, is_kept, brought, _live: live })
    }
}

/// A queued image, taken for one upload.
pub(crate) fn taken(image: &Image, upload: &Upload, now: Wall) -> Result<Image, IngestError> {
    match image.status {
        Status::Queued => {}
        Status::Saving(_) | Status::Staged(_) | Status::Active(_) | Status::Deactivated(_) => {
            return Err(IngestError::NotQueued { status: image.status.name() });
        }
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
    /// Gives a queued image its bytes. `announced`: how many there should be, if the sender said so.
    ///
    /// Returns when the image is active and durable. If the caller goes away, the upload ends by itself.
    pub async fn ingest<E: std::fmt::Display>(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        announced: Option<u64>,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<Image, IngestError> {
        self.take_in(viewer, id, Purpose::Data, announced, body).await
    }

    /// The same with data that waits to be imported. It is checked already, so that its sender learns what is wrong with it.
    pub async fn stage<E: std::fmt::Display>(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        announced: Option<u64>,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<Image, IngestError> {
        self.take_in(viewer, id, Purpose::Staging, announced, body).await
    }

    async fn take_in<E: std::fmt::Display>(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        purpose: Purpose,
        announced: Option<u64>,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<Image, IngestError> {
        let max = self.limits.uploads_max;
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| IngestError::Busy { max })?;
        self.check_size(announced)?;
        let claim = self.claim(viewer, id, (purpose, announced), |image| image).await?;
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
            drop(place);
            // The caller may have gone; the outcome is in the record.
            let _gone = reply.send(result);
            if !released {
                release.await;
            }
        });
        answer.await.unwrap_or_else(|_| Err(IngestError::Broken { reason: "the upload's task ended".into() }))
    }

    /// Refuses data that is announced to be too large.
    pub(crate) fn check_size(&self, announced: Option<u64>) -> Result<(), IngestError> {
        let max_bytes = self.limits.upload_bytes_max;
        if announced.is_some_and(|bytes| bytes > max_bytes) { Err(IngestError::TooLarge { max_bytes }) } else { Ok(()) }
    }

    /// Takes a queued image for one upload of so many bytes, if that is known, with what `also` changes in it.
    pub(crate) async fn claim(
        &self,
        viewer: &Viewer,
        id: ImageId,
        (purpose, announced): (Purpose, Option<u64>),
        also: impl Fn(Image) -> Image,
    ) -> Result<Claim, IngestError> {
        let ((upload, live), now) = (self.new_upload(purpose), self.world.wall());
        let take = |image: &Image| {
            viewer.may_change(image).map_err(ImageError::Change)?;
            Ok(also(taken(image, &upload, now)?))
        };
        let within_limits = |reader: &Reader<'_>, txn: &mut Txn, image: &Image| match viewer.is_limited() {
            true => Ok(quota::take_data(reader, txn, &image.owner, purpose, announced)?),
            false => Ok(()),
        };
        let claimed = self.rewrite_with::<IngestError>(viewer, id, take, within_limits);
        Claim::of(&claimed.await?, live).ok_or(IngestError::FormatMissing { what: "disk_format" })
    }

    pub(crate) async fn upload(
        self: &Arc<Self>,
        claim: &Claim,
        announced: Option<u64>,
        body: Body,
    ) -> Result<Image, IngestError> {
        let within = self.limits.upload_span_max;
        let receiving = async {
            match select(pin!(self.receive(claim, body)), pin!(self.lost(claim))).await {
                Either::Left((received, _)) => received,
                Either::Right(((), _)) => Err(IngestError::Gone),
            }
        };
        let received = self.world.timeout(within, receiving).await;
        let (received, mut measured) = received.map_err(|_| IngestError::Slow { within })??;
        let checked = match announced {
            Some(expected) if expected != received.size_bytes => {
                Err(IngestError::Length { expected, received: received.size_bytes })
            }
            Some(_) | None => self.check(claim, &received).await,
        };
        match checked {
            Ok((facts, packed)) => {
                let pieces = measured.pieces.take().map(Hasher::finish);
                let content = measured.content(&received, facts, packed);
                let blob = BlobRef { hash: content.sha256, size_bytes: content.size_bytes };
                let arrival = match pieces {
                    Some(hashes) => self.share(claim.layout.base.as_ref(), received, blob, hashes).await,
                    None => Arrival::whole(received, blob),
                };
                self.publish(claim, arrival, content).await
            }
            Err(error) => {
                self.blobs.discard(&received).await;
                Err(error)
            }
        }
    }

    /// Returns when the image is no longer there for this upload. Only looks now and then: what arrives in vain takes a place and harms
    /// nothing else.
    async fn lost(&self, claim: &Claim) {
        loop {
            self.world.sleep(LOOK_PAUSE).await;
            let found = self.view.read(|reader| reader.get::<Image>(&claim.id)).await;
            if let Ok(Ok(found)) = found
                && found.is_none_or(|(image, _)| !holds(&image, claim))
            {
                return;
            }
        }
    }

    async fn receive(&self, claim: &Claim, mut body: Body) -> Result<(Received, Measured), IngestError> {
        let mut receiver = self.blobs.receive(&claim.token).await?;
        let mut measured = Measured::new(claim.is_kept.then(Hasher::default));
        let idle = self.limits.upload_idle_max;
        loop {
            let next = self.world.timeout(idle, body.next()).await;
            let bytes = match next.map_err(|_| IngestError::Idle { after: idle })? {
                Some(bytes) => bytes.map_err(|reason| IngestError::Broken { reason })?,
                None => return Ok((receiver.finish().await?, measured)),
            };
            measured.add(&bytes);
            if measured.bytes > self.limits.upload_bytes_max {
                return Err(IngestError::TooLarge { max_bytes: self.limits.upload_bytes_max });
            }
            receiver.write(&bytes).await?;
        }
    }

    /// Whether the bytes are what they are said to be, and whether they are packed.
    async fn check(&self, claim: &Claim, received: &Received) -> Result<(Facts, bool), IngestError> {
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
        let unpacked = match packing {
            Some(_) => Some(self.blobs.unpack(received, self.limits.upload_bytes_max).await?),
            None => None,
        };
        let bytes = unpacked.as_ref().map_or(received.size_bytes, |unpacked| unpacked.size_bytes);
        let mut check = Check::new(claim.format, bytes);
        loop {
            let range = match check.wants()? {
                Step::Accepted(facts) => return Ok((facts, unpacked.is_some())),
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
        claim: &Claim,
        arrival: Arrival,
        content: Content,
    ) -> Result<Image, IngestError> {
        let hash = content.sha256;
        claim.brought.get_or_init(|| arrival.blobs().map(|blob| blob.hash).collect());
        let kept: Vec<Kept> = {
            // A blob cannot be removed between its arrival and the commit that names it.
            let _shelf = self.shelf.lock().await;
            for (number, (received, blob)) in arrival.fresh.iter().enumerate() {
                if let Err(error) = self.blobs.publish(received, blob.hash).await {
                    // Those that have their names go when the image is queued again.
                    self.discard_all(&arrival.fresh[number..]).await;
                    return Err(error.into());
                }
            }
            arrival.blobs().map(|blob| self.keep(blob.hash)).collect()
        };
        for blob in arrival.blobs() {
            self.copy(blob.hash, blob.size_bytes).await;
        }
        let finished = self.finish(claim, &content, &arrival).await;
        drop(kept);
        match finished {
            Ok(image) => {
                let (status, fresh) = (image.status.name(), arrival.blobs().map(|blob| blob.size_bytes).sum::<u64>());
                tracing::info!(
                    image = %image.id, blob = %hash, bytes = content.size_bytes, fresh, status,
                    "image data stored"
                );
                Ok(image)
            }
            Err(IngestError::Image(ImageError::NotFound)) => Err(IngestError::Gone),
            Err(error) => Err(error),
        }
    }

    /// Makes the image active, and says in the same commit that this service holds the blobs that it brought.
    async fn finish(&self, claim: &Claim, content: &Content, arrival: &Arrival) -> Result<Image, IngestError> {
        let now = self.world.wall();
        let active = |image: &Image| {
            if !holds(image, claim) {
                return Err(IngestError::Gone);
            }
            let content = content.clone();
            let status = match claim.purpose {
                Purpose::Data | Purpose::Import => Status::Active(content),
                Purpose::Staging => Status::Staged(Staged { content, since: now }),
            };
            // From here on it names only what its own data is in.
            let (table, parts) = (arrival.table, arrival.parts.clone());
            let layout = Layout { is_incremental: image.layout.is_incremental, base: None, table, parts };
            Ok(Image { layout, ..image.ended(status, Outcome::Succeeded, now) })
        };
        let on_record = |_: &Reader<'_>, txn: &mut Txn, _: &Image| {
            self.as_holder(txn);
            for blob in arrival.blobs() {
                let held = self.held(blob.hash);
                txn.put(held.key(), held.encode());
            }
            Ok(())
        };
        self.rewrite_with(&Viewer::CLOUD, claim.id, active, on_record).await
    }

    /// Lets others hold the blob, as many as there should be and can be in time.
    async fn copy(self: &Arc<Self>, hash: Sha256, size_bytes: u64) {
        let company = self.present();
        let mut holders = self.holders_on_record(hash);
        holders.insert(self.among.name.clone());
        let places = company.there.len() + usize::from(company.bucket.is_some());
        let needed = company.copies.min(places).saturating_sub(1);
        if needed == 0 {
            return;
        }
        // Those on record are asked too: they have only to say so.
        let have = holders.iter().filter(|who| **who != self.among.name && company.there.contains_key(*who));
        let have = company.bucket.iter().chain(have).cloned();
        let order: Vec<String> =
            have.chain(company.candidates(hash, &holders).into_iter().map(str::to_owned)).collect();
        let wanted = Wanted { hash, size_bytes, from: vec![self.among.name.clone()] };
        let mut made = 0;
        let asking = async {
            let asked: Vec<_> = order.iter().map(|who| self.ask(who, &wanted)).collect();
            let mut asked = futures_util::stream::iter(asked).buffer_unordered(needed);
            while made < needed
                && let Some(answer) = asked.next().await
            {
                match answer {
                    Ok(()) => made += 1,
                    Err(refusal) => tracing::warn!(
                        blob = %hash, refusal = %refusal,
                        "cannot make a copy of a blob yet"
                    ),
                }
            }
        };
        let in_time = self.world.timeout(copy_wait(size_bytes), asking).await.is_ok();
        if made < needed {
            tracing::warn!(
                blob = %hash, made, needed, in_time,
                "an image becomes active with fewer copies than configured; the missing ones are made later"
            );
        }
    }

    /// Puts the image back to `queued`, if this upload still holds it, and removes the blob that it brought. An import ends with
    /// `reason`. Tries until the store answers.
    pub(crate) async fn release(&self, claim: &Claim, reason: &str) {
        let now = self.world.wall();
        let mut pause = RELEASE_PAUSE;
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
            self.world.sleep(pause).await;
            pause = (pause * 2).min(RELEASE_PAUSE_MAX);
        }
        // A commit whose outcome is unknown cannot arrive any more once the image is queued again.
        if let Some(brought) = claim.brought.get() {
            let _shelf = self.shelf.lock().await;
            for hash in brought {
                self.remove_if_unnamed(*hash).await;
            }
        }
    }
}

fn holds(image: &Image, claim: &Claim) -> bool {
    match &image.status {
        Status::Saving(upload) => upload.token == claim.token,
        Status::Queued | Status::Staged(_) | Status::Active(_) | Status::Deactivated(_) => false,
    }
}

impl From<ChangeError> for IngestError {
    fn from(error: ChangeError) -> IngestError {
        IngestError::Image(ImageError::Change(error))
    }
}

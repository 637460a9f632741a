//! Holding a blob: serving it, fetching it from other services, recording it, and dropping it.
//!
//! ```text
//!   pulled and synced ── hash is right ── blob in place ──commit: held──▶ on record ──commit: not held──▶ removed
//! ```
//! The shelf is locked around each of the two commits together with the change of the directory, so that no task removes a file
//! that another one has just promised to hold.
//!
//! After a crash at any point, the next start compares the directory with the records.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use store::{Key, ReadError, Reader, Record, Revision, Undecided};

use crate::blobs::{Blob, BlobError, Received};
use crate::copies::is_bucket;
use crate::holders::{Held, Object, Shelves};
use crate::image::{Image, Sha256};
use crate::ingest::copy_wait;
use crate::keeper::Keeping;
use crate::others::Wanted;
use crate::relay::relay;
use crate::service::{BY_BLOB, ImageError, Images};

/// How long a blob that no image names is kept, in addition to the time for which the requester waits for copies: it is about
/// to commit an image that names the blob.
const KEEP_MARGIN: Duration = Duration::from_secs(60);
/// How long a keeper has to confirm, before a copy too many is dropped, that it holds the blob.
const CONFIRM_WAIT: Duration = Duration::from_secs(60);

/// Why a blob is not held.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    /// It cannot be had, or there is no room for it.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// It cannot be put on record.
    #[error(transparent)]
    Record(#[from] Undecided),
    /// The store cannot be read now.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A bucket cannot be used.
    #[error("the bucket {address} cannot be used: {reason}")]
    Bucket {
        /// Its address.
        address: String,
        /// Why.
        reason: String,
    },
    /// The received data is something else.
    #[error("what was sent as blob {expected} is {found}: a holder's disk is damaged")]
    Corrupt {
        /// What it should be.
        expected: Sha256,
        /// What came.
        found: Sha256,
    },
    /// A copy is not dropped: one of those who should keep the blob did not say that it does.
    #[error("{who} did not confirm that it keeps the blob: {reason}")]
    Unconfirmed {
        /// The service.
        who: String,
        /// Why.
        reason: String,
    },
    /// A copy is not dropped, because it is about to be needed.
    #[error("it is about to be used")]
    InUse,
    /// Another process has this one's name.
    #[error("another image service with this name has started")]
    Overtaken,
}

/// Keeps a blob from being removed while no image names it.
pub(crate) struct Kept {
    keeping: Weak<Keeping>,
    hash: Sha256,
}

impl Drop for Kept {
    fn drop(&mut self) {
        let Some(keeping) = self.keeping.upgrade() else { return };
        let mut kept = keeping.kept.lock();
        if let Some(count) = kept.get_mut(&self.hash) {
            *count -= 1;
            if *count == 0 {
                kept.remove(&self.hash);
            }
        }
        drop(kept);
        keeping.nudge.notify_one();
    }
}

impl Images {
    /// The data of an image: all of it, or a range. From here, or from the services that hold it; for downloads and for nodes. If it is
    /// kept in pieces, they are put together. The caller has checked permissions.
    ///
    /// # Errors
    /// `Missing`: no image names it, or no service holds it. `Away`: the services that hold it cannot be reached now, or what they hold
    /// is damaged.
    pub async fn open_blob(&self, hash: Sha256, range: Option<Range<u64>>) -> Result<Blob, BlobError> {
        match self.open_held(hash, range.clone()).await {
            Ok(blob) => Ok(blob),
            Err(error @ BlobError::Range { .. }) => Err(error),
            Err(
                error @ (BlobError::Missing { .. } | BlobError::Away { .. } | BlobError::Full | BlobError::Failed(_)),
            ) => match self.in_pieces(hash) {
                Some(image) => self.join(hash, image, range).await,
                None => Err(error),
            },
        }
    }

    /// The same of a single blob.
    pub(crate) async fn open_held(&self, hash: Sha256, range: Option<Range<u64>>) -> Result<Blob, BlobError> {
        match self.blobs.read(hash, range.clone()).await {
            Ok(blob) => Ok(blob),
            Err(error @ BlobError::Range { .. }) => Err(error),
            Err(
                error @ (BlobError::Missing { .. } | BlobError::Away { .. } | BlobError::Full | BlobError::Failed(_)),
            ) => {
                let sources = self.sources(hash, &[]);
                if sources.is_empty() {
                    return Err(error);
                }
                self.open_elsewhere(hash, range, &sources).await
            }
        }
    }

    async fn open_elsewhere(
        &self,
        hash: Sha256,
        range: Option<Range<u64>>,
        sources: &[String],
    ) -> Result<Blob, BlobError> {
        let size_bytes = self.size_on_record(hash).ok_or(BlobError::Missing { hash })?;
        let range = range.map_or(0..size_bytes, |range| range.start..range.end.min(size_bytes));
        if range.is_empty() && size_bytes > 0 {
            return Err(BlobError::Range { size_bytes });
        }
        let mut bytes = relay(&self.world, &self.among.others, hash, range.clone(), sources);
        // The caller learns at once if no service sends it.
        let first = bytes.next().await.transpose()?;
        let bytes = futures_util::stream::iter(first.map(Ok)).chain(bytes).boxed();
        Ok(Blob { size_bytes, range, bytes })
    }

    /// The same of a blob that this service holds itself: for the others.
    ///
    /// # Errors
    /// As the directory's.
    pub async fn open_own(&self, hash: Sha256, range: Range<u64>) -> Result<Blob, BlobError> {
        self.blobs.read(hash, (!range.is_empty()).then_some(range)).await
    }

    /// Returns when this service holds the blob, complete, durable and on record. The blob stays for a while even if no image
    /// names it yet. Repeating the call is harmless.
    ///
    /// # Errors
    /// See [`HoldError`]. Whatever was begun is undone.
    pub async fn hold(self: &Arc<Self>, wanted: &Wanted) -> Result<(), HoldError> {
        let kept = self.keep(wanted.hash);
        self.have(wanted).await?;
        let named = self.view.read(|reader| reader.keys_by(BY_BLOB, &wanted.hash.to_string()).next().is_some()).await;
        if !named.unwrap_or(false) {
            self.await_image(wanted, kept);
        }
        Ok(())
    }

    /// Keeps the blob until an image names it, or its time is over.
    fn await_image(self: &Arc<Self>, wanted: &Wanted, kept: Kept) {
        let (hash, span) = (wanted.hash, copy_wait(wanted.size_bytes) + KEEP_MARGIN);
        let since = self.world.now();
        let _an_earlier_one_of_it = self.keeping.awaiting.lock().insert(hash, (since, kept));
        let (world, images) = (self.world.clone(), Arc::downgrade(self));
        self.world.spawn("a blob that no image names yet", async move {
            world.sleep(span).await;
            let Some(images) = images.upgrade() else { return };
            let mut awaiting = images.keeping.awaiting.lock();
            let over = awaiting.get(&hash).is_some_and(|(begun, _)| *begun == since);
            let _what_is_over = over.then(|| awaiting.remove(&hash));
        });
    }

    pub(crate) fn keep(&self, hash: Sha256) -> Kept {
        *self.keeping.kept.lock().entry(hash).or_default() += 1;
        Kept { keeping: Arc::downgrade(&self.keeping), hash }
    }

    /// The same, of a blob that the caller keeps.
    pub(crate) async fn have(self: &Arc<Self>, wanted: &Wanted) -> Result<(), HoldError> {
        if self.record_if_there(wanted).await? {
            return Ok(());
        }
        let _place = self.keeping.pulls.acquire().await;
        // Another call may have pulled it meanwhile.
        if self.record_if_there(wanted).await? {
            return Ok(());
        }
        let received = self.pull(wanted).await?;
        let _shelf = self.shelf.lock().await;
        if let Err(error) = self.blobs.publish(&received, wanted.hash).await {
            self.blobs.discard(&received).await;
            return Err(error.into());
        }
        self.put_on_record(wanted.hash).await?;
        tracing::info!(blob = %wanted.hash, bytes = wanted.size_bytes, "stored a copy of a blob");
        Ok(())
    }

    async fn record_if_there(&self, wanted: &Wanted) -> Result<bool, HoldError> {
        let _shelf = self.shelf.lock().await;
        if self.blobs.size(wanted.hash).await? != Some(wanted.size_bytes) {
            return Ok(false);
        }
        self.put_on_record(wanted.hash).await?;
        Ok(true)
    }

    /// Reads the blob from others. It is durable and has no name yet.
    pub(crate) async fn pull(&self, wanted: &Wanted) -> Result<Received, HoldError> {
        let sources = self.sources(wanted.hash, &wanted.from);
        let mut pulled = self.pull_from(wanted, &sources).await;
        if sources.len() > 1 && matches!(pulled, Err(HoldError::Corrupt { .. })) {
            // One damaged replica must not hide the good ones.
            for source in sources.chunks(1).rev() {
                pulled = self.pull_from(wanted, source).await;
                if pulled.is_ok() {
                    break;
                }
            }
        }
        pulled
    }

    async fn pull_from(&self, wanted: &Wanted, sources: &[String]) -> Result<Received, HoldError> {
        if sources.is_empty() {
            return Err(BlobError::Missing { hash: wanted.hash }.into());
        }
        let token = ids::random_uuid(&self.world).simple().to_string();
        let mut receiver = self.blobs.receive(&token).await?;
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        let mut bytes = relay(&self.world, &self.among.others, wanted.hash, 0..wanted.size_bytes, sources);
        while let Some(piece) = bytes.next().await {
            let piece = piece?;
            digest.update(&piece);
            receiver.write(&piece).await?;
        }
        let received = receiver.finish().await?;
        let found = Sha256::of(digest);
        if found != wanted.hash {
            self.blobs.discard(&received).await;
            return Err(HoldError::Corrupt { expected: wanted.hash, found });
        }
        Ok(received)
    }

    /// The services that may have it, the likeliest first: those that are alive, and then the others.
    pub(crate) fn sources(&self, hash: Sha256, also: &[String]) -> Vec<String> {
        let there = self.among.others.there();
        let mut sources: BTreeSet<String> = self.holders_on_record(hash);
        sources.extend(also.iter().cloned());
        sources.remove(&self.among.name);
        let mut sources: Vec<String> = sources.into_iter().collect();
        // Services are nearer than buckets.
        sources.sort_by_key(|who| (!there.contains_key(who), !is_bucket(who)));
        sources
    }

    pub(crate) fn holders_on_record(&self, hash: Sha256) -> BTreeSet<String> {
        self.view.peek(|reader| holders_of(reader, hash))
    }

    fn size_on_record(&self, hash: Sha256) -> Option<u64> {
        let term = hash.to_string();
        self.view.peek(|reader| {
            let mut named = reader.by::<Image>(BY_BLOB, &term).filter_map(Result::ok);
            named.find_map(|(image, _)| image.blobs().iter().find(|blob| blob.hash == hash).map(|blob| blob.size_bytes))
        })
    }

    /// Commits that this service holds the blob, which is in place. The caller holds the shelf.
    pub(crate) async fn put_on_record(&self, hash: Sha256) -> Result<(), HoldError> {
        let held = self.held(hash);
        let recorded = self.view.decide(|reader, txn| {
            if self.is_overtaken(reader) {
                return Err(HoldError::Overtaken);
            }
            if reader.entry(&held.key()).is_none() {
                txn.create(held.key(), held.encode());
                self.as_holder(txn);
            }
            Ok(())
        });
        recorded.await.map(drop)
    }

    /// Removes a blob unless an image names it, or is about to. Whether that is settled. The caller holds the shelf.
    pub(crate) async fn remove_if_unnamed(&self, hash: Sha256) -> bool {
        if self.keeping.kept.lock().contains_key(&hash) {
            return true;
        }
        let named = self.view.read(|reader| may_be_named(reader, hash)).await;
        let removed = match named {
            Ok(true) => return true,
            Ok(false) => self.let_go(hash, &[]).await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(reason) = &removed {
            tracing::warn!(blob = %hash, reason, "cannot remove a blob that no image names; retrying later");
        }
        removed.is_ok()
    }

    /// Commits that this service does not hold the blob while `keepers` do, and removes it. The caller holds the shelf.
    pub(crate) async fn let_go(&self, hash: Sha256, keepers: &[&str]) -> Result<(), HoldError> {
        self.remove_record(hash, keepers).await?;
        Ok(self.blobs.remove(hash).await?)
    }

    /// The commit of [`Images::let_go`].
    pub(crate) async fn remove_record(&self, hash: Sha256, keepers: &[&str]) -> Result<(), HoldError> {
        let own = self.held(hash);
        let erased = self.view.decide(|reader, txn| {
            if self.is_overtaken(reader) {
                return Err(HoldError::Overtaken);
            }
            let Some(entry) = reader.entry(&own.key()) else { return Ok(()) };
            self.as_holder(txn);
            txn.remove(own.key(), entry.modified);
            for keeper in keepers {
                let on_record = evidence(reader, hash, keeper);
                let (key, revision) = on_record.ok_or_else(|| unconfirmed(keeper, "it has no record of it"))?;
                txn.unchanged(key, revision);
            }
            Ok(())
        });
        erased.await.map(drop)
    }

    /// Drops this service's copy of a blob that an image names, once each of `keepers` has verified its own. Two that
    /// rely on each other cannot both succeed: each needs the other's record.
    pub(crate) async fn drop_surplus(self: &Arc<Self>, wanted: &Wanted, keepers: &[String]) -> Result<(), HoldError> {
        for keeper in keepers {
            let asked = self.ask(keeper, wanted);
            match self.world.timeout(CONFIRM_WAIT, asked).await {
                Ok(Ok(())) => {}
                Ok(Err(refusal)) => return Err(unconfirmed(keeper, &refusal.reason)),
                Err(_) => return Err(unconfirmed(keeper, "it did not answer")),
            }
            self.confirm_intact(keeper, wanted).await?;
        }
        let _shelf = self.shelf.lock().await;
        if self.keeping.kept.lock().contains_key(&wanted.hash) {
            return Err(HoldError::InUse);
        }
        let keepers: Vec<&str> = keepers.iter().map(String::as_str).collect();
        self.let_go(wanted.hash, &keepers).await?;
        tracing::info!(blob = %wanted.hash, ?keepers, "dropping a surplus copy of a blob");
        Ok(())
    }

    /// Everything that is on record.
    pub(crate) async fn shelves(&self) -> Result<Shelves, ImageError> {
        Ok(self.view.read(Shelves::read).await?)
    }
}

/// Whether an image names a blob, or an unreadable record may do so.
pub(crate) fn may_be_named(reader: &Reader<'_>, hash: Sha256) -> bool {
    reader.has_unreadable() || reader.keys_by(BY_BLOB, &hash.to_string()).next().is_some()
}

/// All who hold a blob, as the store knows it: services, and buckets.
pub(crate) fn holders_of(reader: &Reader<'_>, hash: Sha256) -> BTreeSet<String> {
    let held = reader.range(Held::of(hash)).filter_map(|(_, entry)| Held::decode_entry(entry).ok());
    held.map(|(held, _)| held.holder).chain(Object::buckets(reader, hash)).collect()
}

/// The record by which `keeper` holds a blob.
fn evidence(reader: &Reader<'_>, hash: Sha256, keeper: &str) -> Option<(Key, Revision)> {
    if is_bucket(keeper) {
        return Object::whole(reader, hash, keeper).map(|(object, revision)| (object.key(), revision));
    }
    let key = Held { hash, holder: keeper.to_owned() }.key();
    reader.entry(&key).map(|entry| (key.clone(), entry.modified))
}

pub(crate) fn unconfirmed(who: &str, reason: &str) -> HoldError {
    HoldError::Unconfirmed { who: who.to_owned(), reason: reason.to_owned() }
}

//! Releases entries of the recycle bin when this service's directory or a bucket lacks the space for a new blob.
//!
//! Only data that arrives displaces an entry. If an announced size did, one request without a body could empty the bin.

use std::time::Duration;

use blobstore::blobs::{BlobError, ReceivedBlob, Receiver, UnpackedBlob};
use blobstore::{BlobRef, Sha256};
use recycle_bin::{Account, BinEntry, Ledger, Location, ReleaseReason};
use store::{Hookable, Reader, Record, Revision};
use unpack::UnpackError;

use crate::error::ImageError;
use crate::holders::{BY_BLOB, Object, Replica};
use crate::replica::may_be_named;
use crate::service::Images;
use crate::{held, pack_page};

/// The space beyond a write that must be free, for the buffers of this upload and of concurrent ones.
const MARGIN_BYTES: u64 = 16 << 20;

/// How long an upload waits for the removal of released objects from its bucket.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const IMAGE_STORE: Account = Account::Location(Location::ImageStore);

/// The storage that lacks space.
#[derive(Clone, Copy)]
enum Storage<'a> {
    Directory,
    Bucket(&'a str),
}

/// An entry whose release can free space there.
struct Victim {
    entry: BinEntry,
    revision: Revision,
    blobs: Vec<BlobRef>,
}

/// Refuses a blob that would not fit even with an empty bin.
pub(crate) fn check_space(images: &Images, bytes: u64) -> Result<(), BlobError> {
    let Ok(view) = images.view.try_complete() else { return images.blobs.check_space(bytes) };
    let reclaimable = view.peek(|reader| Some(find_ledger(reader)?.usage(&IMAGE_STORE).retained));
    images.blobs.check_space(bytes.saturating_sub(reclaimable.unwrap_or_default()))
}

/// `None` while some records are unknown, since no blob is removed then.
fn find_ledger<'r>(reader: &'r Reader<'_>) -> Option<&'r Ledger> {
    (reader.is_complete() && !reader.has_unreadable()).then(|| Ledger::of(reader))
}

/// Appends to a new blob, after releasing as many entries as that needs.
pub(crate) async fn write(images: &Images, receiver: &mut Receiver, bytes: &[u8]) -> Result<(), BlobError> {
    let needed = bytes.len() as u64 + MARGIN_BYTES;
    let has_victim =
        || matches!(images.view.try_peek(|reader| find_victim(images, reader, Storage::Directory)), Ok(Some(_)));
    while images.blobs.check_space(needed).is_err() && has_victim() {
        let _blob_lock = images.blob_lock.lock().await;
        // Another upload may have freed the space meanwhile.
        if images.blobs.check_space(needed).is_ok() || !release_next(images).await {
            break;
        }
    }
    receiver.write(bytes).await
}

/// Unpacks received data, whose size is known only afterwards. Each failed attempt releases twice as many entries.
pub(crate) async fn unpack(
    images: &Images,
    received: &ReceivedBlob,
    max_bytes: u64,
) -> Result<Result<UnpackedBlob, UnpackError>, BlobError> {
    let mut batch = 1_usize;
    loop {
        let unpacked = images.blobs.unpack(received, max_bytes).await;
        if !matches!(unpacked, Err(BlobError::Full)) {
            return unpacked;
        }
        let _blob_lock = images.blob_lock.lock().await;
        let mut released = 0;
        while released < batch && release_next(images).await {
            released += 1;
        }
        if released == 0 {
            return unpacked;
        }
        batch *= 2;
    }
}

/// Releases one entry and removes its blobs. Returns whether there was one. The caller holds the blob lock.
pub(crate) async fn release_next(images: &Images) -> bool {
    // The hook belongs to the commit of the request that needs the space.
    let images = images.with_commit_hook(None);
    Box::pin(release_victim(&images)).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot release deleted images to free space");
        false
    })
}

/// Releases as much of a full bucket as `blob` needs. Returns whether objects were removed from it.
pub(crate) async fn release_in_bucket(images: &Images, bucket: &str, blob: BlobRef) -> bool {
    let Ok(view) = images.view.try_complete() else { return false };
    // A replica of deleted data is not worth other deleted data.
    if view.peek(|reader| is_only_in_bin(reader, blob.hash)) {
        return false;
    }
    let images = images.with_commit_hook(None);
    let mut released: Vec<BlobRef> = Vec::new();
    while released.iter().map(|blob| blob.size_bytes).sum::<u64>() < blob.size_bytes {
        match begin_release(&images, Storage::Bucket(bucket)).await {
            Ok(Some(blobs)) => released.extend(blobs),
            Ok(None) => break,
            Err(error) => {
                tracing::warn!(%error, bucket, "cannot release deleted images to free space");
                break;
            }
        }
    }
    // Each object is removed by the reconciler of the service that is responsible for it.
    let has_objects = |reader: &Reader<'_>| {
        released.iter().any(|blob| Object::of(reader, blob.hash).any(|(object, _)| object.bucket == bucket))
    };
    let deadline = images.world.now() + REMOVAL_TIMEOUT;
    while view.peek(has_objects) {
        if images.world.now() >= deadline {
            return false;
        }
        images.world.sleep(POLL_INTERVAL).await;
    }
    !released.is_empty()
}

/// Releases the next victim, and returns the blobs in `storage` that have become unreferenced.
async fn begin_release(images: &Images, storage: Storage<'_>) -> Result<Option<Vec<BlobRef>>, ImageError> {
    let released = images.view.decide(|reader, txn| {
        let Some(Victim { entry, revision, blobs }) = find_victim(images, reader, storage) else { return Ok(None) };
        // The bin's reconciler removes the entry, and logs its release.
        let begun = recycle_bin::begin_release(txn, &entry, revision, ReleaseReason::SpaceNeeded);
        Ok::<_, ImageError>(begun.is_ok().then_some(blobs))
    });
    let Some(blobs) = released.await?.value else { return Ok(None) };
    images.collect_pages().await?;
    // Further entries may hold the same data.
    let list_unnamed = |reader: &Reader<'_>| -> Vec<BlobRef> {
        blobs.iter().copied().filter(|blob| !may_be_named(reader, blob.hash)).collect()
    };
    Ok(Some(images.view.read(list_unnamed).await?))
}

async fn release_victim(images: &Images) -> Result<bool, ImageError> {
    let Some(blobs) = begin_release(images, Storage::Directory).await? else { return Ok(false) };
    for blob in blobs {
        if !images.remove_if_unnamed(blob.hash).await {
            // Further releases would free nothing either.
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether an entry of the bin references a blob and no image does, directly or through a page of packs.
fn is_only_in_bin(reader: &Reader<'_>, hash: Sha256) -> bool {
    let hash = hash.to_string();
    let mut owners = Vec::new();
    for key in reader.keys_by(BY_BLOB, &hash) {
        match pack_page::id_in(key) {
            Some(page) => owners.extend(reader.keys_by(pack_page::BY_PAGE, page)),
            None => owners.push(key),
        }
    }
    !owners.is_empty() && owners.into_iter().all(|key| held::parse_id(key).is_none())
}

fn find_victim(images: &Images, reader: &Reader<'_>, storage: Storage<'_>) -> Option<Victim> {
    let is_removable = |blob: &BlobRef| {
        let is_stored = match storage {
            Storage::Directory => reader.entry(&Replica::new(blob.hash, &images.context.name).key()).is_some(),
            Storage::Bucket(bucket) => Object::find_complete(reader, blob.hash, bucket).is_some(),
        };
        is_stored && is_only_in_bin(reader, blob.hash)
    };
    find_ledger(reader)?.victims(&IMAGE_STORE).find_map(|key| {
        let (entry, revision) = BinEntry::decode_entry(reader.entry(key)?).ok()?;
        let deleted = held::list_in(&entry).filter(|image| reader.entry(&image.key()).is_none());
        let blobs: Vec<BlobRef> =
            deleted.flat_map(|image| pack_page::blobs(reader, &image)).filter(is_removable).collect();
        // This service cannot begin the operation that erases a disk.
        (!blobs.is_empty() && !entry.needs_erase()).then_some(Victim { entry, revision, blobs })
    })
}

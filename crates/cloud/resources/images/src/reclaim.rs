//! Releases entries of the recycle bin when this service's directory lacks the space for a new blob.
//!
//! Only data that arrives displaces an entry. If an announced size did, one request without a body could empty the bin.

use blobstore::Sha256;
use blobstore::blobs::{BlobError, ReceivedBlob, Receiver, UnpackedBlob};
use recycle_bin::{Account, BinEntry, Ledger, Location, ReleaseReason};
use store::{Hookable, Reader, Record, Revision};
use unpack::UnpackError;

use crate::error::ImageError;
use crate::holders::{BY_BLOB, Replica};
use crate::service::Images;
use crate::{held, pack_page};

/// The space beyond a write that must be free, for the buffers of this upload and of concurrent ones.
const MARGIN_BYTES: u64 = 16 << 20;

const IMAGE_STORE: Account = Account::Location(Location::ImageStore);

/// An entry whose release can free space here.
struct Victim {
    entry: BinEntry,
    revision: Revision,
    blobs: Vec<Sha256>,
}

/// Refuses a blob that would not fit even with an empty bin.
pub(crate) fn check_space(images: &Images, bytes: u64) -> Result<(), BlobError> {
    let reclaimable = images.view.peek(|reader| Some(find_ledger(reader)?.usage(&IMAGE_STORE).retained));
    images.blobs.check_space(bytes.saturating_sub(reclaimable.unwrap_or_default()))
}

/// `None` while some records are unknown, since no blob is removed then.
fn find_ledger<'r>(reader: &'r Reader<'_>) -> Option<&'r Ledger> {
    (reader.is_complete() && !reader.has_unreadable()).then(|| Ledger::of(reader))
}

/// Appends to a new blob, after releasing as many entries as that needs.
pub(crate) async fn write(images: &Images, receiver: &mut Receiver, bytes: &[u8]) -> Result<(), BlobError> {
    let needed = bytes.len() as u64 + MARGIN_BYTES;
    while images.blobs.check_space(needed).is_err() && images.view.peek(|reader| find_victim(images, reader)).is_some()
    {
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

async fn release_victim(images: &Images) -> Result<bool, ImageError> {
    let released = images.view.decide(|reader, txn| {
        let Some(Victim { entry, revision, blobs }) = find_victim(images, reader) else { return Ok(None) };
        // The bin's reconciler removes the entry, and logs its release.
        let begun = recycle_bin::begin_release(txn, &entry, revision, ReleaseReason::SpaceNeeded);
        Ok::<_, ImageError>(begun.is_ok().then_some(blobs))
    });
    let Some(blobs) = released.await?.value else { return Ok(false) };
    images.collect_pages().await?;
    for hash in blobs {
        if !images.remove_if_unnamed(hash).await {
            // Further releases would free nothing either.
            return Ok(false);
        }
    }
    Ok(true)
}

fn find_victim(images: &Images, reader: &Reader<'_>) -> Option<Victim> {
    let is_removable = |hash: &Sha256| {
        let is_local = reader.entry(&Replica::new(*hash, &images.context.name).key()).is_some();
        is_local && reader.keys_by(BY_BLOB, &hash.to_string()).all(|key| held::parse_id(key).is_none())
    };
    find_ledger(reader)?.victims(&IMAGE_STORE).find_map(|key| {
        let (entry, revision) = BinEntry::decode_entry(reader.entry(key)?).ok()?;
        let deleted = held::list_in(&entry).filter(|image| reader.entry(&image.key()).is_none());
        let hashes = deleted.flat_map(|image| pack_page::blobs(reader, &image)).map(|blob| blob.hash);
        let blobs: Vec<Sha256> = hashes.filter(is_removable).collect();
        // This service cannot begin the operation that erases a disk.
        (!blobs.is_empty() && !entry.needs_erase()).then_some(Victim { entry, revision, blobs })
    })
}

//! The size and hashes of an upload, computed as it arrives, in batches off the async workers.

use blobstore::Sha256;
use blobstore::blobs::{BlobError, ReceivedBlob, failure, run_blocking};
use disk_format::DiskInfo;
use md5::Digest;
use tokio::sync::Semaphore;

use crate::image::Content;

/// The bytes that are hashed in one blocking task: a few milliseconds of work.
const BATCH_BYTES: usize = 512 * 1024;

/// Incremental hashes.
pub(super) struct UploadDigests {
    pub(super) bytes: u64,
    /// Data that is not yet hashed.
    batch: Vec<u8>,
    sha256: ring::digest::Context,
    sha512: ring::digest::Context,
    md5: md5::Md5,
}

impl UploadDigests {
    pub(super) fn new() -> UploadDigests {
        UploadDigests {
            bytes: 0,
            batch: Vec::new(),
            sha256: ring::digest::Context::new(&ring::digest::SHA256),
            sha512: ring::digest::Context::new(&ring::digest::SHA512),
            md5: md5::Md5::new(),
        }
    }

    /// Counts `bytes`, and hashes them once a batch is full.
    pub(super) async fn add(mut self: Box<Self>, bytes: &[u8], threads: &Semaphore) -> Result<Box<Self>, BlobError> {
        self.bytes += bytes.len() as u64;
        self.batch.extend_from_slice(bytes);
        if self.batch.len() < BATCH_BYTES { Ok(self) } else { self.flush(threads).await }
    }

    /// Hashes the batch, holding a permit of `threads`.
    pub(super) async fn flush(mut self: Box<Self>, threads: &Semaphore) -> Result<Box<Self>, BlobError> {
        // The semaphore is never closed.
        let _permit = threads.acquire().await.ok();
        let hash = move || {
            self.hash_batch();
            self
        };
        run_blocking(hash).await.map_err(|error| BlobError::from(failure(error)))
    }

    fn hash_batch(&mut self) {
        self.sha256.update(&self.batch);
        self.sha512.update(&self.batch);
        self.md5.update(&self.batch);
        self.batch.clear();
    }

    pub(super) fn content(self, received: &ReceivedBlob, disk: DiskInfo, packed: bool) -> Content {
        Content {
            size_bytes: received.size_bytes,
            virtual_bytes: disk.virtual_bytes,
            packed,
            sha256: Sha256(fixed(&self.sha256.finish())),
            sha512: fixed(&self.sha512.finish()),
            md5: self.md5.finalize().into(),
        }
    }
}

fn fixed<const N: usize>(digest: &ring::digest::Digest) -> [u8; N] {
    digest.as_ref().try_into().expect("each digest is converted to its own length")
}

//! The size and hashes of an upload, computed as it arrives.

use blobstore::Sha256;
use blobstore::blobs::ReceivedBlob;
use blobstore::chunks::Hasher;
use disk_format::DiskInfo;
use md5::Digest;

use crate::image::Content;

/// Incremental hashes.
pub(super) struct UploadDigests {
    /// Chunk hashes, if later data may share chunks.
    pub(super) chunks: Option<Hasher>,
    pub(super) bytes: u64,
    sha256: ring::digest::Context,
    sha512: ring::digest::Context,
    md5: md5::Md5,
}

impl UploadDigests {
    pub(super) fn new(chunks: Option<Hasher>) -> UploadDigests {
        UploadDigests {
            chunks,
            bytes: 0,
            sha256: ring::digest::Context::new(&ring::digest::SHA256),
            sha512: ring::digest::Context::new(&ring::digest::SHA512),
            md5: md5::Md5::new(),
        }
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        if let Some(chunks) = &mut self.chunks {
            chunks.add(bytes);
        }
        self.bytes += bytes.len() as u64;
        self.sha256.update(bytes);
        self.sha512.update(bytes);
        self.md5.update(bytes);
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

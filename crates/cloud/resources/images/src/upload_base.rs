//! The previous backup of a root disk, whose chunks an upload may reference instead of sending them.
//!
//! An image has checksums of its whole file, so the service reads the referenced chunks from its replicas.

use std::sync::Arc;

use blobstore::Sha256;
use blobstore::blobs::BlobError;
use blobstore::chunks::Table;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};

use crate::image::Image;
use crate::replication::is_bucket;
use crate::service::Images;

/// The data that an upload may reference.
#[derive(Clone)]
pub struct UploadBase {
    images: Arc<Images>,
    hash: Sha256,
    table: Arc<Table>,
}

impl UploadBase {
    /// The base of an image that awaits its data. `None`: all data must be sent.
    pub async fn open(images: &Arc<Images>, image: &Image) -> Option<UploadBase> {
        let base = image.layout.base.as_ref()?;
        let table = images.table(base.table?).await.ok()?;
        // A transfer from the node costs less than a download from a bucket.
        let is_in_cell = |hash: Sha256| images.known_holders(hash).iter().any(|holder| !is_bucket(holder));
        let is_usable = table.blobs.iter().all(|blob| is_in_cell(blob.hash));
        is_usable.then(|| UploadBase { images: Arc::clone(images), hash: base.content.hash, table: Arc::new(table) })
    }

    /// The concatenated hashes of its chunks.
    pub fn hashes(&self) -> Bytes {
        self.table.hashes().clone()
    }

    /// Reads and verifies a range. `None` if it exceeds the data.
    pub fn read(&self, offset: u64, bytes: u64) -> Option<BoxStream<'static, Result<Bytes, BlobError>>> {
        let end = offset.checked_add(bytes).filter(|end| *end <= self.table.size_bytes)?;
        let base = self.clone();
        let bytes = self.images.read_range(self.hash, Arc::clone(&self.table), offset..end);
        Some(bytes.or_else(move |error| base.clone().record_damage().map(|()| Err(error))).boxed())
    }

    /// Verifies the blobs, so that the full upload that follows shares none that is damaged.
    async fn record_damage(self) {
        for blob in &self.table.blobs {
            if let Err(error) = self.images.verify_blob(*blob, 0).await {
                tracing::warn!(blob = %blob.hash, %error, "cannot verify the previous backup");
            }
        }
    }
}

//! The download of an image, which for a streamed backup is a file that is generated from its packs.

use std::ops::Range;
use std::sync::Arc;

use blobstore::blobs::{Blob, BlobError};

use crate::image::{Content, Image};
use crate::service::Images;

impl Images {
    /// Opens the file of `image`, which has `content`, or a range of it. The caller has checked permissions.
    pub async fn open_file(
        self: &Arc<Self>,
        image: &Image,
        content: &Content,
        range: Option<Range<u64>>,
    ) -> Result<Blob, BlobError> {
        if !super::is_streamed(image) {
            return self.open_blob(content.sha256, range).await;
        }
        let exporter = self.context.exporter.as_ref().ok_or(BlobError::Missing { hash: content.sha256 })?;
        exporter.open(Arc::clone(self), content.sha256, range).await
    }
}

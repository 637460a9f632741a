//! Connects the image service, which stores the packs of backups, with the code that knows their format.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use driver::{DriverError, PackHash, PackReader};
use futures_util::{StreamExt, TryStreamExt};
use images::BackupExporter;
use images::{Blob, BlobError, Images, Sha256};
use volume_backup::{Export, Workers};

pub(super) struct Exporter;

#[async_trait]
impl BackupExporter for Exporter {
    async fn open(&self, images: Arc<Images>, manifest: Sha256, range: Option<Range<u64>>) -> Result<Blob, BlobError> {
        let unreadable = move |error: DriverError| BlobError::Unreachable { hash: manifest, reason: error.to_string() };
        let workers = Workers::threads(1).map_err(unreadable)?;
        let export = Export::open(Box::new(Packs(images)), manifest.0, workers).await.map_err(unreadable)?;
        let size_bytes = export.file_bytes();
        let range = range.map_or(0..size_bytes, |range| range.start..range.end.min(size_bytes));
        if range.is_empty() {
            return Err(BlobError::Range { size_bytes });
        }
        let bytes = export.read(range.clone()).map_err(unreadable).boxed();
        Ok(Blob { size_bytes, range, bytes })
    }
}

struct Packs(Arc<Images>);

#[async_trait]
impl PackReader for Packs {
    async fn read(&self, pack: PackHash, range: Range<u64>, repair: bool) -> Result<Bytes, DriverError> {
        let opened = self.0.read_pack(Sha256(pack), range, repair).await;
        let blob = opened.map_err(|error| DriverError::failed(error.to_string()))?;
        let parts = blob.bytes.try_collect::<Vec<Bytes>>().await;
        Ok(parts.map_err(|error| DriverError::failed(error.to_string()))?.concat().into())
    }
}

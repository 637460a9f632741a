//! Reads ranges of packs, and decides which packs a node may read.

use std::ops::Range;
use std::sync::Arc;

use blobstore::blobs::{Blob, BlobError};
use blobstore::{BlobRef, Sha256};
use store::{Reader, Record};

use super::{PackError, parent};
use crate::holders::{BY_BLOB, has_holder};
use crate::image::Image;
use crate::pack_page::{self, BY_WRITER};
use crate::replica::find_blob;
use crate::service::Images;
use crate::verify::{UNLIMITED, has_good_replica};

/// Whether a node may read the pack `hash`: it writes a backup that has stored it or whose parent references it, or it
/// restores a backup that references it. `restores`: whether the node needs any content whose hash passes the test.
pub(crate) fn may_read(
    reader: &Reader<'_>,
    node: &str,
    hash: Sha256,
    restores: impl Fn(&dyn Fn(&str) -> bool) -> bool,
) -> bool {
    let term = hash.to_string();
    let pages: Vec<&str> = reader.keys_by(BY_BLOB, &term).filter_map(pack_page::id_in).collect();
    let references = |image: &Image| image.layout.page_ids().iter().any(|id| pages.contains(&id.as_str()));
    let writes = reader.by::<Image>(BY_WRITER, node).flatten().any(|(image, _)| {
        let id = image.id.to_string();
        pages.iter().any(|page| pack_page::creator(page) == id)
            || parent(reader, &image).ok().flatten().is_some_and(|parent| references(&parent))
    });
    let is_manifest = |content: &str| {
        let keys = reader.keys_by(BY_BLOB, content).filter(|key| crate::held::parse_id(key).is_some());
        keys.filter_map(|key| Image::decode_entry(reader.entry(key)?).ok()).any(|(image, _)| references(&image))
    };
    writes || restores(&is_manifest)
}

impl Images {
    /// Opens a range of a pack, clamped to its size. With `repair`, its replicas are verified and repaired first. The
    /// caller has checked permissions.
    pub async fn read_pack(self: &Arc<Self>, hash: Sha256, range: Range<u64>, repair: bool) -> Result<Blob, PackError> {
        let found = self.view.read(|reader| find_blob(reader, hash).filter(|_| has_holder(reader, hash))).await?;
        let blob = found.ok_or(PackError::Lost(hash))?;
        let clamped = range.start..range.end.min(blob.size_bytes);
        if clamped.is_empty() {
            let size = blob.size_bytes;
            return Err(PackError::Refused(format!("the pack {hash} has {size} bytes, and none in {range:?}")));
        }
        if repair {
            self.repair_pack(blob).await?;
        }
        match self.open_single(hash, Some(clamped.clone())).await {
            // A recorded replica may have lost its file. The repair corrects the records, so that retries end.
            Err(BlobError::Missing { .. } | BlobError::Unreachable { .. } | BlobError::Range { .. }) if !repair => {
                self.repair_pack(blob).await?;
                Ok(self.open_single(hash, Some(clamped)).await?)
            }
            opened => Ok(opened?),
        }
    }

    async fn repair_pack(self: &Arc<Self>, blob: BlobRef) -> Result<(), PackError> {
        let replicas = self.verify_blob(blob, UNLIMITED).await;
        let replicas = replicas.map_err(|error| PackError::Unavailable(error.to_string()))?;
        if has_good_replica(&replicas) {
            return Ok(());
        }
        Err(replicas.into_values().find_map(Result::err).map_or(PackError::Lost(blob.hash), PackError::Unavailable))
    }
}

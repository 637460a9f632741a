//! How an image's blob layout is stored.

use bytes::Bytes;
use proto::image::state::v1 as stored;

use super::hash;
use crate::image::Sha256;
use crate::layout::{BaseData, BlobRef, Layout};

pub(crate) fn blob_to(blob: &BlobRef) -> stored::BlobRef {
    stored::BlobRef { sha256: Bytes::copy_from_slice(&blob.hash.0), size_bytes: blob.size_bytes }
}

pub(crate) fn blob_from(blob: stored::BlobRef) -> Result<BlobRef, String> {
    Ok(BlobRef { hash: Sha256(hash(&blob.sha256)?), size_bytes: blob.size_bytes })
}

/// `None` for the default layout, which earlier releases also use.
pub(super) fn layout_to(layout: &Layout) -> Option<stored::Layout> {
    let stored = stored::Layout {
        is_incremental: layout.is_incremental,
        base: layout.base.as_ref().map(|base| stored::BaseData {
            content: Some(blob_to(&base.content)),
            table: base.table.as_ref().map(blob_to),
            parts: base.parts.iter().map(blob_to).collect(),
        }),
        table: layout.table.as_ref().map(blob_to),
        parts: layout.parts.iter().map(blob_to).collect(),
    };
    (stored != stored::Layout::default()).then_some(stored)
}

pub(super) fn layout_from(layout: stored::Layout) -> Result<Layout, String> {
    let all = |blobs: Vec<stored::BlobRef>| blobs.into_iter().map(blob_from).collect::<Result<Vec<_>, _>>();
    let earlier = |base: stored::BaseData| {
        let content = blob_from(base.content.ok_or("the base data has no blob reference")?)?;
        Ok::<_, String>(BaseData { content, table: base.table.map(blob_from).transpose()?, parts: all(base.parts)? })
    };
    Ok(Layout {
        is_incremental: layout.is_incremental,
        base: layout.base.map(earlier).transpose()?,
        table: layout.table.map(blob_from).transpose()?,
        parts: all(layout.parts)?,
    })
}

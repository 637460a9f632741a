//! How an image's blob layout is stored.

use blobstore::BlobRef;

use crate::layout::{BaseData, Layout};
use proto::image::state::v1 as stored;

/// `None` for the default layout, which earlier releases also use.
pub(super) fn layout_to(layout: &Layout) -> Option<stored::Layout> {
    let stored = stored::Layout {
        is_incremental: layout.is_incremental,
        base: layout.base.as_ref().map(|base| stored::BaseData {
            content: Some(BlobRef::to_stored(&base.content)),
            table: base.table.as_ref().map(BlobRef::to_stored),
            parts: base.parts.iter().map(BlobRef::to_stored).collect(),
        }),
        table: layout.table.as_ref().map(BlobRef::to_stored),
        parts: layout.parts.iter().map(BlobRef::to_stored).collect(),
    };
    (stored != stored::Layout::default()).then_some(stored)
}

pub(super) fn layout_from(layout: stored::Layout) -> Result<Layout, String> {
    let all = |blobs: Vec<stored::BlobRef>| blobs.into_iter().map(BlobRef::from_stored).collect::<Result<Vec<_>, _>>();
    let earlier = |base: stored::BaseData| {
        let content = BlobRef::from_stored(base.content.ok_or("the base data has no blob reference")?)?;
        Ok::<_, String>(BaseData {
            content,
            table: base.table.map(BlobRef::from_stored).transpose()?,
            parts: all(base.parts)?,
        })
    };
    Ok(Layout {
        is_incremental: layout.is_incremental,
        base: layout.base.map(earlier).transpose()?,
        table: layout.table.map(BlobRef::from_stored).transpose()?,
        parts: all(layout.parts)?,
    })
}

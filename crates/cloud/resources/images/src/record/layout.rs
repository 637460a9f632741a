//! How an image's blob layout is stored.

use blobstore::BlobRef;

use crate::layout::{BaseData, Layout, PackLayout};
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
        packs: layout.packs.as_ref().map(|packs| stored::PackLayout {
            volume_bytes: packs.volume_bytes,
            writer: packs.writer.clone(),
            parent: packs.parent.map(|parent| parent.to_string()).unwrap_or_default(),
            pages: packs.pages.clone(),
            file_bytes: packs.file_bytes,
        }),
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
        packs: layout.packs.map(packs_from).transpose()?,
    })
}

fn packs_from(packs: stored::PackLayout) -> Result<Box<PackLayout>, String> {
    let stored::PackLayout { volume_bytes, writer, parent, pages, file_bytes } = packs;
    let parent = (!parent.is_empty()).then(|| parent.parse()).transpose();
    let parent = parent.map_err(|error: world::ids::BadId| error.to_string())?;
    Ok(Box::new(PackLayout { volume_bytes, writer, parent, pages, file_bytes }))
}

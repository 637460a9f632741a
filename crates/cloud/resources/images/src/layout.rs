//! The blobs that store the data of a backup.
//!
//! Most images have one blob, which is their data. A streamed backup has packs instead. One of an earlier release may be
//! chunked: its record references every blob that has some of its chunks. So a blob is needed exactly as long as a record
//! references it, whichever backups are deleted, and nothing has to follow a chain.

use blobstore::BlobRef;

use crate::image::{Content, Image, ImageId};

/// How the data of an image is stored. For most images: in one unshared blob.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Whether it is a backup that was requested as incremental.
    pub is_incremental: bool,
    /// The earlier data that the previous release may share blobs with, until its own has arrived.
    pub base: Option<BaseData>,
    /// Its chunk table.
    pub table: Option<BlobRef>,
    /// The blobs with its chunks; empty if it is stored in one blob.
    pub parts: Vec<BlobRef>,
    /// The packs of a streamed backup.
    pub packs: Option<Box<PackLayout>>,
}

impl Layout {
    /// The ids of the pages with the packs of a complete streamed backup.
    pub fn page_ids(&self) -> &[String] {
        self.packs.as_ref().map(|packs| packs.pages.as_slice()).unwrap_or_default()
    }
}

/// The packs of a streamed backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackLayout {
    /// The size of the volume.
    pub volume_bytes: u64,
    /// The only node that may store its packs and complete it; empty after a cancellation.
    pub writer: String,
    /// The backup whose packs it may reference, until it is complete.
    pub parent: Option<ImageId>,
    /// The ids of the pages with all packs that it needs, once it is complete.
    pub pages: Vec<String>,
    /// The size of its disk as a qcow2 file, once it is complete; 0 if the previous release has completed it.
    pub file_bytes: u64,
}

/// The data of an earlier backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BaseData {
    /// The hash and size of the whole data.
    pub content: BlobRef,
    /// As in its [`Layout`].
    pub table: Option<BlobRef>,
    /// As in its [`Layout`].
    pub parts: Vec<BlobRef>,
}

impl Image {
    /// The blobs that this record references. `packs::blobs` adds those of its pages.
    pub fn blobs(&self) -> Vec<BlobRef> {
        let Layout { base, table, parts, .. } = &self.layout;
        let own = self.stored_content().filter(|content| !content.is_empty());
        let own = own.map(|content| BlobRef { hash: content.sha256, size_bytes: content.size_bytes });
        let own = own.map(|content| named(content, table.as_ref(), parts));
        let earlier = base.as_ref().map(|base| named(base.content, base.table.as_ref(), &base.parts));
        own.into_iter().chain(earlier).flatten().collect()
    }

    /// The layout of a streamed backup that is not complete yet.
    pub(crate) fn pending_packs(&self) -> Option<&PackLayout> {
        self.layout.packs.as_deref().filter(|_| self.content().is_none())
    }

    /// The size of its data as a client downloads it; `None` if it has none.
    pub fn file_bytes(&self) -> Option<u64> {
        let content = self.content()?;
        Some(self.layout.packs.as_ref().map_or(content.size_bytes, |packs| packs.file_bytes))
    }

    /// Its content, if that has the checksums of the download. Those of a streamed backup would need a read of all its data.
    pub fn checksums(&self) -> Option<&Content> {
        self.content().filter(|_| self.layout.packs.is_none())
    }
}

fn named(content: BlobRef, table: Option<&BlobRef>, parts: &[BlobRef]) -> Vec<BlobRef> {
    let parts = if parts.is_empty() { vec![content] } else { parts.to_vec() };
    parts.into_iter().chain(table.copied()).collect()
}

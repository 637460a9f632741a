//! Streamed volume backups: images whose data is a set of packs, which a node stores one by one.
//!
//! ```text
//!   queued ── packs stored, each replicated and recorded ── pages written ──commit──▶ active
//! ```
//! A pack is a blob like any other, and opaque to this crate. The image's content is its manifest, the pack at
//! which a restore starts. [Pages](PackPage) reference the packs, and the image references its pages. A backup references
//! every pack that it needs, so any backup can be deleted at any time.
//!
//! A pending backup [needs](crate::needed) its parent. Only the node that its record names may write it.
//!
//! After a crash, the writer lists the stored packs and continues. If the image is deleted instead, the reconciler
//! removes its pages, and then the packs that no page references.

mod complete;
mod error;
mod export;
mod garbage;
pub(crate) mod read;
pub mod rpc;
mod upload;

use disk_format::DiskFormat;
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::Wall;

pub use self::complete::Completion;
pub use self::error::PackError;
pub use self::upload::{PackChunk, Progress};
use crate::image::{Image, ImageId};
use crate::layout::PackLayout;
use crate::needed;
pub use crate::pack_page::{Pack, PackPage, blobs};

/// The packs that one service receives at a time; each needs about 2 MiB of memory. One node gets a quarter.
pub(crate) const UPLOADS_MAX: usize = 256;

/// A backup that is being accepted.
#[derive(Clone, Copy, Debug)]
pub struct NewBackup<'a> {
    /// The id of its image.
    pub id: ImageId,
    /// The size of the volume.
    pub volume_bytes: u64,
    /// The node that sends its data.
    pub writer: &'a str,
    /// Whether it was requested as incremental.
    pub is_incremental: bool,
    /// The backup whose packs it may reference. It is ignored unless it is streamed and complete.
    pub parent: Option<(&'a Image, Revision)>,
}

/// Adds the image of a pending backup to `txn`, which must also create a record that needs it.
pub fn begin(new: &NewBackup<'_>, now: Wall, txn: &mut Txn) -> Image {
    let parent = new.parent.filter(|(parent, _)| is_streamed(parent) && parent.content().is_some());
    if let Some((parent, revision)) = parent {
        needed::need(parent, revision, txn);
    }
    let mut image = needed::new_retained(new.id, DiskFormat::Qcow2, now);
    image.layout.is_incremental = new.is_incremental;
    image.layout.packs = Some(Box::new(PackLayout {
        volume_bytes: new.volume_bytes,
        writer: new.writer.to_owned(),
        parent: parent.map(|(parent, _)| parent.id),
        pages: Vec::new(),
        file_bytes: 0,
    }));
    txn.create(image.key(), image.encode());
    image
}

/// Makes `node` the only writer of a streamed backup, which fences the previous one. Returns whether `txn` has changed.
pub fn assign(image: &Image, revision: Revision, node: &str, txn: &mut Txn) -> bool {
    let mut next = image.clone();
    let Some(layout) = next.layout.packs.as_mut().filter(|layout| layout.writer != node) else { return false };
    node.clone_into(&mut layout.writer);
    txn.replace(next.key(), revision, next.encode());
    true
}

/// Leaves a pending backup without a writer. Its node stops at its next pack, which is refused.
pub fn fence(image: &Image, revision: Revision, txn: &mut Txn) {
    if image.pending_packs().is_some() {
        assign(image, revision, "", txn);
    }
}

/// Whether `image` is a streamed backup, pending or complete.
pub fn is_streamed(image: &Image) -> bool {
    image.layout.packs.is_some()
}

/// The backup whose packs a pending backup may reference.
pub fn parent(reader: &Reader<'_>, image: &Image) -> Result<Option<Image>, DecodeError> {
    let Some(parent) = image.pending_packs().and_then(|layout| layout.parent) else { return Ok(None) };
    Ok(reader.get::<Image>(&parent)?.map(|(parent, _)| parent))
}

/// The backup `id`, if `node` is its writer.
fn written_by(reader: &Reader<'_>, id: ImageId, node: &str) -> Result<(Image, Revision), PackError> {
    let is_writer = |image: &Image| image.layout.packs.as_ref().is_some_and(|layout| layout.writer == node);
    let found = reader.get::<Image>(&id)?.filter(|(image, _)| is_writer(image));
    found.ok_or_else(|| PackError::NotWriter { image: id, node: node.to_owned() })
}

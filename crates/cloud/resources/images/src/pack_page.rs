//! Pages: the records that reference packs.
//!
//! A pending backup appends the packs that it stores to its *upload* pages. A complete backup references immutable pages,
//! which are named after their content. It shares the full pages of its parent that it needs entirely, so the records
//! of an incremental backup grow with the change, not with the volume.

use blobstore::{BlobRef, Sha256};
use store::{DecodeError, Key, KeyRange, Reader, Record};

use crate::image::{Image, ImageId};

/// The index from the id of a page to the complete backups that reference it.
pub(crate) const BY_PAGE: &str = "image by page of packs";
/// The index from a node to the pending backups that it may write.
pub(crate) const BY_WRITER: &str = "image by writer";
/// The packs of a full page, and the pack numbers of an upload page.
pub(crate) const PAGE_PACKS: usize = 256;
const UPLOAD: &str = "upload-";

/// A pack in a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pack {
    /// The number that its writer chose; zero in the pages of complete backups.
    pub number: u32,
    /// Its blob.
    pub blob: BlobRef,
}

/// A list of packs. The reconciler removes it when no backup needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackPage {
    /// The backup that created it, which may have been deleted.
    pub image: ImageId,
    /// Its name among the pages of that backup.
    pub name: String,
    /// Its packs, the oldest first.
    pub packs: Vec<Pack>,
}

impl PackPage {
    /// The empty upload page for the pack `number`.
    pub(crate) fn for_upload(image: ImageId, number: u32) -> PackPage {
        PackPage { image, name: format!("{UPLOAD}{:04}", number as usize / PAGE_PACKS), packs: Vec::new() }
    }

    /// The immutable page with these packs.
    pub(crate) fn immutable(image: ImageId, blobs: &[BlobRef]) -> PackPage {
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        blobs.iter().for_each(|blob| digest.update(&blob.hash.0));
        let mut name = Sha256::of(digest).to_string();
        name.truncate(32);
        PackPage { image, name, packs: blobs.iter().map(|blob| Pack { number: 0, blob: *blob }).collect() }
    }

    /// The blobs of its packs.
    pub fn blobs(&self) -> impl Iterator<Item = BlobRef> {
        self.packs.iter().map(|pack| pack.blob)
    }
}

/// The keys of the pages that `image` has created.
pub(crate) fn created_by(image: ImageId) -> KeyRange {
    KeyRange::prefix(format!("{}{image}/", PackPage::TABLE).as_bytes())
}

/// Whether `key` is that of an upload page.
pub(crate) fn is_upload(key: &Key) -> bool {
    id_in(key).and_then(|id| id.split_once('/')).is_some_and(|(_, name)| name.starts_with(UPLOAD))
}

/// The packs that a pending backup has stored, from the number `from` on. Of those with one number, the latest is last.
pub(crate) fn uploaded(reader: &Reader<'_>, image: ImageId, from: u32) -> Result<Vec<Pack>, DecodeError> {
    let (first, mut packs) = (PackPage::for_upload(image, from).key(), Vec::new());
    for (_, entry) in reader.range(created_by(image)).filter(|(key, _)| is_upload(key) && **key >= first) {
        packs.extend(PackPage::decode_entry(entry)?.0.packs.into_iter().filter(|pack| pack.number >= from));
    }
    Ok(packs)
}

/// The id of the page with this key; `None` for a key of another table.
pub(crate) fn id_in(key: &Key) -> Option<&str> {
    str::from_utf8(key.as_bytes()).ok()?.strip_prefix(PackPage::TABLE)
}

/// The image id in the id of a page.
pub(crate) fn creator(page: &str) -> &str {
    page.split_once('/').map_or(page, |(image, _)| image)
}

/// All blobs that an image references, with the packs of a complete backup, ordered by hash.
pub fn blobs(reader: &Reader<'_>, image: &Image) -> Vec<BlobRef> {
    let mut blobs = image.blobs();
    for (page, _) in image.layout.page_ids().iter().filter_map(|id| reader.get::<PackPage>(id).ok().flatten()) {
        blobs.extend(page.blobs());
    }
    blobs.sort_unstable();
    blobs.dedup();
    blobs
}

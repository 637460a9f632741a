//! The images that entries of the recycle bin have saved. They reference blobs and pages as existing images do.

use recycle_bin::{BinEntry, EntryState};
use store::{DecodeError, Index, Key, Reader, Record};

use crate::image::{Image, ImageId};

/// The index of entries by the ids of the images that they hold.
const BY_IMAGE: &str = "bin entry by image";

pub(crate) fn index() -> Index {
    Index::of::<BinEntry>(BY_IMAGE, |entry, terms| {
        // The keys suffice, so an image that cannot be decoded is listed too, and stops the removal of blobs.
        let keys = entry.records.iter().filter(|_| holds_data(entry)).map(|saved| &saved.key);
        terms.extend(keys.filter_map(parse_id));
    })
}

/// A release is irreversible, so the space is free before the entry is removed.
fn holds_data(entry: &BinEntry) -> bool {
    !matches!(entry.state, EntryState::Releasing(_))
}

/// The id in the key of an image; `None` for a key of another table.
pub(crate) fn parse_id(key: &Key) -> Option<&str> {
    str::from_utf8(key.as_bytes()).ok()?.strip_prefix(Image::TABLE)
}

/// The images whose data `entry` holds.
pub(crate) fn list_in(entry: &BinEntry) -> impl Iterator<Item = Image> {
    entry.saved_all::<Image>().flatten().filter(|_| holds_data(entry))
}

/// The images that the whole bin holds.
pub(crate) fn list_all(reader: &Reader<'_>) -> Result<Vec<Image>, DecodeError> {
    let mut images = Vec::new();
    for stored in list_entries(reader) {
        let (entry, _) = BinEntry::decode_entry(stored)?;
        for image in entry.saved_all() {
            images.push(image?);
        }
    }
    Ok(images)
}

/// The stored entries that hold images.
pub(crate) fn list_entries<'r>(reader: &'r Reader<'_>) -> impl Iterator<Item = &'r store::Entry> {
    reader.terms_under(BY_IMAGE, "", (None, None)).filter_map(|(_, key)| reader.entry(key))
}

/// Whether the bin holds an image with this id.
pub(crate) fn contains(reader: &Reader<'_>, id: ImageId) -> bool {
    reader.keys_by(BY_IMAGE, &id.to_string()).next().is_some()
}

//! Removes the pages that no backup needs.
//!
//! A page is garbage once its creator is no longer pending and no image references it. That is final: an image only
//! begins to reference its own pages, and those that its parent still references.

use store::{DecodeError, Key, Reader, Record, Txn};

use crate::error::ImageError;
use crate::image::Image;
use crate::pack_page::{BY_PAGE, PackPage, creator, id_in};
use crate::service::Images;

/// Pages that are removed in one commit.
const REMOVED_AT_ONCE: usize = 40;

/// Adds the removal of some garbage pages of one creator to `txn`.
fn remove_garbage(reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
    if reader.has_unreadable() {
        return Ok(());
    }
    let pages = reader.range(PackPage::all()).filter_map(|(key, entry)| Some((id_in(key)?, key, entry.modified)));
    let unreferenced: Vec<_> = pages.filter(|(id, ..)| reader.keys_by(BY_PAGE, id).next().is_none()).collect();
    for group in unreferenced.chunk_by(|one, next| creator(one.0) == creator(next.0)) {
        let image = creator(group[0].0);
        match reader.get_by_text::<Image>(&image)? {
            Some((image, _)) if image.pending_packs().is_some() => continue,
            Some((image, revision)) => txn.unchanged(image.key(), revision),
            None => txn.absent(Image::key_of_text(&image)),
        };
        for (_, key, revision) in group.iter().take(REMOVED_AT_ONCE) {
            txn.remove(Key::clone(key), *revision);
        }
        break;
    }
    Ok(())
}

impl Images {
    /// Removes all garbage pages.
    pub(crate) async fn collect_pages(&self) -> Result<(), ImageError> {
        if self.view.peek_or_fetch(|reader| reader.count(PackPage::all())).await? == 0 {
            return Ok(());
        }
        loop {
            let removed = self.view.decide(|reader, txn| remove_garbage(reader, txn).map_err(ImageError::from));
            if removed.await?.revision.is_none() {
                return Ok(());
            }
        }
    }
}

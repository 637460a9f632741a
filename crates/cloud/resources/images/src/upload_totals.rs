//! The amount that each pending backup has stored, as a derived index: it is checked for each pack.

use std::collections::BTreeMap;

use store::{Derived, Entry, Index, Key, Reader, Record};

use crate::image::ImageId;
use crate::pack_page::PackPage;

const NAME: &str = "uploaded packs by backup";

/// A number of packs, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UploadTotal {
    pub(crate) packs: u64,
    pub(crate) bytes: u64,
}

/// The totals of each upload page.
#[derive(Default)]
struct PageTotals(BTreeMap<Key, UploadTotal>);

impl Derived for PageTotals {
    fn set_entry(&mut self, key: &Key, entry: Option<&Entry>) {
        self.0.remove(key);
        if let Some(Ok((page, _))) = entry.filter(|_| crate::pack_page::is_upload(key)).map(PackPage::decode_entry) {
            let bytes = page.blobs().map(|blob| blob.size_bytes).sum();
            self.0.insert(key.clone(), UploadTotal { packs: page.packs.len() as u64, bytes });
        }
    }

    fn settle(&mut self) {}
}

pub(crate) fn index() -> Index {
    Index::derived(NAME, PackPage::TABLE, || Box::new(PageTotals::default()))
}

impl UploadTotal {
    /// All packs that the backup `image` has stored, including replaced ones.
    pub(crate) fn by(reader: &Reader<'_>, image: ImageId) -> UploadTotal {
        let totals = &reader.derived::<PageTotals>(NAME).0;
        let pages = reader.range(crate::pack_page::created_by(image)).filter_map(|(key, _)| totals.get(key));
        pages.fold(UploadTotal::default(), |sum, page| UploadTotal {
            packs: sum.packs + page.packs,
            bytes: sum.bytes + page.bytes,
        })
    }
}

//! Caches the pages whose packs all have a replica, so that the status of a backup does not look up each of its packs.
//!
//! The pages of complete backups are immutable. So an entry stays valid until a record of one of its packs changes.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use store::{Derived, Entry, Index, Key, Reader, Record};

use crate::holders::{BY_BLOB, Object, Replica, has_holder};
use crate::pack_page::{PackPage, id_in};

const NAME: &str = "intact pages of packs";
/// The common prefix of the tables of [`Replica`] and [`Object`].
const HOLDER_TABLES: &str = "blob";
/// The cache is cleared when it has more pages and hashes.
const ENTRIES_MAX: usize = 1 << 16;

#[derive(Default)]
struct Cache {
    intact: BTreeSet<String>,
    /// The hashes of the blobs that may have lost a replica since the last lookup.
    changed: BTreeSet<String>,
}

#[derive(Default)]
struct IntactPages(Mutex<Cache>);

impl Derived for IntactPages {
    fn set_entry(&mut self, key: &Key, entry: Option<&Entry>) {
        let (cache, key) = (self.0.get_mut(), key.to_text());
        let removed = key.strip_prefix(Replica::TABLE).filter(|_| entry.is_none());
        let id = removed.or_else(|| key.strip_prefix(Object::TABLE)).filter(|_| !cache.intact.is_empty());
        cache.changed.extend(id.and_then(|id| id.split_once('/')).map(|(hash, _)| hash.to_owned()));
    }

    fn settle(&mut self) {
        let cache = self.0.get_mut();
        if cache.intact.len() + cache.changed.len() > ENTRIES_MAX {
            *cache = Cache::default();
        }
    }
}

pub(crate) fn index() -> Index {
    Index::derived(NAME, HOLDER_TABLES, || Box::new(IntactPages::default()))
}

/// Whether a pack of these pages has no recorded replica. `reader` is complete, and has no unreadable record.
pub(crate) fn has_lost_pack(reader: &Reader<'_>, pages: &[String]) -> bool {
    let mut cache = reader.derived::<IntactPages>(NAME).0.lock();
    for hash in std::mem::take(&mut cache.changed) {
        for page in reader.keys_by(BY_BLOB, &hash).filter_map(id_in) {
            cache.intact.remove(page);
        }
    }
    for id in pages {
        if cache.intact.contains(id) {
            continue;
        }
        let Ok(Some((page, _))) = reader.get::<PackPage>(id) else { continue };
        if page.blobs().any(|blob| !has_holder(reader, blob.hash)) {
            return true;
        }
        cache.intact.insert(id.clone());
    }
    false
}

//! Caches the condition of each page of packs, so that the status of a backup does not look up each of its packs.
//!
//! The pages of complete backups are immutable. So an entry stays valid until a record of one of its packs changes.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use store::{Derived, Entry, Index, Key, Reader, Record};

use crate::holders::{BY_BLOB, Condition, Object, Replica};
use crate::pack_page::{PackPage, id_in};

const NAME: &str = "conditions of pages of packs";
/// The common prefix of the tables of [`Replica`] and [`Object`].
const HOLDER_TABLES: &str = "blob";
/// The cache is cleared when it has more pages and hashes.
const ENTRIES_MAX: usize = 1 << 16;

#[derive(Default)]
struct Cache {
    pages: BTreeMap<String, Condition>,
    /// The hashes of the blobs whose replicas have changed since the last lookup.
    changed: BTreeSet<String>,
}

#[derive(Default)]
struct PageConditions(Mutex<Cache>);

impl Derived for PageConditions {
    fn set_entry(&mut self, key: &Key, _: Option<&Entry>) {
        let cache = self.0.get_mut();
        let key = key.to_text();
        let id = key
            .strip_prefix(Replica::TABLE)
            .or_else(|| key.strip_prefix(Object::TABLE))
            .filter(|_| !cache.pages.is_empty());
        cache.changed.extend(id.and_then(|id| id.split_once('/')).map(|(hash, _)| hash.to_owned()));
    }

    fn settle(&mut self) {
        let cache = self.0.get_mut();
        if cache.pages.len() + cache.changed.len() > ENTRIES_MAX {
            *cache = Cache::default();
        }
    }
}

pub(crate) fn index() -> Index {
    Index::derived(NAME, HOLDER_TABLES, || Box::new(PageConditions::default()))
}

/// The lowest condition among the packs of these pages. `reader` is complete, and has no unreadable record.
pub(crate) fn condition(reader: &Reader<'_>, pages: &[String]) -> Option<Condition> {
    let mut cache = reader.derived::<PageConditions>(NAME).0.lock();
    for hash in std::mem::take(&mut cache.changed) {
        for page in reader.keys_by(BY_BLOB, &hash).filter_map(id_in) {
            cache.pages.remove(page);
        }
    }
    let of_page = |id: &String| {
        if let Some(known) = cache.pages.get(id) {
            return Some(*known);
        }
        let (page, _) = reader.get::<PackPage>(id).ok()??;
        let found = page.blobs().map(|blob| Condition::of(reader, blob.hash)).min()?;
        cache.pages.insert(id.clone(), found);
        Some(found)
    };
    pages.iter().filter_map(of_page).min()
}

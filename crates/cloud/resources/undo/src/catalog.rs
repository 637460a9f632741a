//! The items that a project's entries can restore.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::ProjectId;
use importer::order::{Predecessors, Schedule};
use importer::restore::Authority;
use importer::{ImportError, Item, Key, Relations};
use recycle_bin::{BinEntry, EntryState};
use store::{DecodeError, Reader, View};

use crate::error::UndoError;

/// The plain data of an item.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) entry: Arc<BinEntry>,
    pub(crate) key: Key,
    pub(crate) relations: Relations,
}

impl Candidate {
    /// The keys by which other items refer to it.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        [&self.key].into_iter().chain(&self.relations.aliases)
    }

    /// Identifies it in a run, which has no space for thousands of ids. A later deletion of the same resource differs.
    pub(crate) fn fingerprint(&self) -> u64 {
        hash(format!("{} {}", self.entry.id, self.key).as_bytes())
    }

    /// Its kind, id and name, for messages.
    pub(crate) fn describe(&self) -> String {
        if self.entry.name.is_empty() { self.key.to_string() } else { format!("{} ({:?})", self.key, self.entry.name) }
    }
}

/// A hash that is the same in every release.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*signing::sha256(bytes).first_chunk().expect("a digest has 32 bytes"))
}

/// The items of a project, in the order of their deletion. Other modules name an item by its position.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) candidates: Vec<Candidate>,
    /// The behaviour of each candidate.
    pub(crate) items: Vec<Item>,
    /// The entries that yield no items. They must not prevent the restore of the others.
    pub(crate) damaged: Vec<(Arc<BinEntry>, ImportError)>,
}

impl Catalog {
    pub(crate) async fn read(view: &View, authority: &Authority) -> Result<Catalog, UndoError> {
        let mut entries = view.read(|reader| read_entries(reader, &authority.project)).await??;
        entries.retain(|entry| !matches!(entry.state, EntryState::Releasing(_)));
        entries.sort_by_key(|entry| entry.id.sequence);
        let mut catalog = Catalog::default();
        for entry in entries {
            match importer::list_restorable(&entry, authority) {
                Ok(items) => items.into_iter().for_each(|item| catalog.add(&entry, item)),
                Err(error) => catalog.damaged.push((entry, error)),
            }
        }
        Ok(catalog)
    }

    fn add(&mut self, entry: &Arc<BinEntry>, item: Item) {
        self.candidates.push(Candidate { entry: Arc::clone(entry), key: item.key(), relations: item.relations() });
        self.items.push(item);
    }

    /// Orders the items at `positions`. The schedule names them by their index in that slice.
    pub(crate) fn schedule(&self, positions: &[usize]) -> Schedule {
        let chosen = || positions.iter().map(|position| &self.candidates[*position]);
        let mut providers: BTreeMap<&Key, Vec<usize>> = BTreeMap::new();
        let mut leaders: BTreeMap<&Key, Vec<usize>> = BTreeMap::new();
        for (index, candidate) in chosen().enumerate() {
            candidate.keys().for_each(|key| providers.entry(key).or_default().push(index));
            candidate.relations.leads.iter().for_each(|key| leaders.entry(key).or_default().push(index));
        }
        let find = |keys: &[Key]| keys.iter().filter_map(|key| providers.get(key)).flatten().copied().collect();
        let graph = chosen().map(|Candidate { key, relations, .. }| {
            let mut optional: Vec<usize> = find(&relations.follows);
            let followed = relations.follows.iter().filter(|key| !relations.leads.contains(key));
            optional.extend(followed.filter_map(|key| leaders.get(key)).flatten());
            Predecessors { key: key.clone(), required: find(&relations.needs), optional }
        });
        Schedule::from_predecessors(graph.collect())
    }
}

fn read_entries(reader: &Reader<'_>, project: &ProjectId) -> Result<Vec<Arc<BinEntry>>, DecodeError> {
    reader.shared_by::<BinEntry>(recycle_bin::BY_PROJECT, project.as_str()).map(|found| Ok(found?.0)).collect()
}

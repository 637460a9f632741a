//! The source's resources as its APIs show them.

use std::collections::BTreeMap;
use std::fmt;

pub use importer::{ItemKind, Key};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One resource, with everything that its translation needs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    /// Its type.
    pub kind: ItemKind,
    /// Its id in the source.
    pub id: String,
    /// The project whose cutover imports it. `None`: it is shared, and `prepare` imports it.
    pub project: Option<String>,
    /// The API's object. The names of the members that a reader adds begin with `mainstay:`.
    pub body: Value,
}

impl Document {
    /// Its kind and id.
    pub fn key(&self) -> Key {
        Key::new(self.kind, &self.id)
    }

    /// Its name, which may be empty.
    pub fn name(&self) -> &str {
        self.body["name"].as_str().unwrap_or_default()
    }
}

/// Omits the body, which may contain password hashes and user data.
impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Document({})", self.key())
    }
}

/// Documents, ordered by kind and id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    kinds: BTreeMap<ItemKind, BTreeMap<String, Document>>,
}

impl Inventory {
    /// Adds a document, or replaces the one with its key.
    pub fn insert(&mut self, document: Document) {
        self.kinds.entry(document.kind).or_default().insert(document.id.clone(), document);
    }

    /// Finds a document.
    pub fn get(&self, kind: ItemKind, id: &str) -> Option<&Document> {
        self.kinds.get(&kind)?.get(id)
    }

    /// Finds a document's body, in order to add to it.
    pub fn body_mut(&mut self, kind: ItemKind, id: &str) -> Option<&mut Value> {
        Some(&mut self.kinds.get_mut(&kind)?.get_mut(id)?.body)
    }

    /// The documents of one kind.
    pub fn of_kind(&self, kind: ItemKind) -> impl Iterator<Item = &Document> {
        self.kinds.get(&kind).into_iter().flat_map(BTreeMap::values)
    }

    /// All documents.
    pub fn iter(&self) -> impl Iterator<Item = &Document> {
        self.kinds.values().flat_map(BTreeMap::values)
    }

    /// A copy with the documents that `is_wanted` accepts.
    pub fn select(&self, is_wanted: impl Fn(&Document) -> bool) -> Inventory {
        self.iter().filter(|document| is_wanted(document)).cloned().collect()
    }

    /// The number of documents.
    pub fn len(&self) -> usize {
        self.kinds.values().map(BTreeMap::len).sum()
    }

    /// Whether it has no documents.
    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }
}

impl Extend<Document> for Inventory {
    fn extend<I: IntoIterator<Item = Document>>(&mut self, documents: I) {
        documents.into_iter().for_each(|document| self.insert(document));
    }
}

impl FromIterator<Document> for Inventory {
    fn from_iter<I: IntoIterator<Item = Document>>(documents: I) -> Inventory {
        let mut inventory = Inventory::default();
        inventory.extend(documents);
        inventory
    }
}

/// The projects whose resources are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Projects<'a> {
    /// Every project, including deleted ones that still own resources.
    All,
    /// The projects with these ids.
    Only(&'a [String]),
}

impl Projects<'_> {
    /// Whether `project` is among them.
    pub fn contains(self, project: &str) -> bool {
        match self {
            Projects::All => true,
            Projects::Only(ids) => ids.iter().any(|id| id == project),
        }
    }
}

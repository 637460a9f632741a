//! Metadata definitions: a catalogue of the properties that images, flavors and other resources can have, for programs that let people
//! choose among them. Nothing in the cloud depends on it.
//!
//! A namespace is one record with all its parts. Administrators write; a project sees public namespaces and its own. A
//! part's definition is a JSON object, which this crate stores without parsing. [`built_in`]: the namespaces that every
//! cell has.

pub mod built_in;

use std::collections::BTreeMap;

use store::port::LIMITS;
use store::{Reader, Record, Revision};
use world::Wall;

use crate::error::ImageError;
use crate::image::Project;
use crate::rules::Viewer;
use crate::service::Images;

/// The maximum length of a namespace's name and display name.
pub const NAME_CHARS_MAX: usize = 80;

/// A namespace of metadata definitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// Its name.
    pub name: String,
    /// Its display name.
    pub display_name: Option<String>,
    /// Its description.
    pub description: Option<String>,
    /// The project that owns it.
    pub owner: Project,
    /// Whether every project sees it.
    pub public: bool,
    /// Whether it and its parts are protected from deletion.
    pub protected: bool,
    /// When it was created.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
    /// Its parts.
    pub parts: BTreeMap<(PartKind, String), Part>,
}

/// The kind of a namespace part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartKind {
    /// The definition of a single property.
    Property,
    /// The definition of a group of properties.
    Object,
    /// A tag.
    Tag,
    /// The type of resources that the namespace is for.
    ResourceType,
}

impl PartKind {
    /// A human-readable name.
    pub fn name(self) -> &'static str {
        match self {
            PartKind::Property => "property",
            PartKind::Object => "object",
            PartKind::Tag => "tag",
            PartKind::ResourceType => "resource type",
        }
    }
}

/// A named part of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its definition, as a JSON object.
    pub definition: String,
    /// When it was created.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
}

/// An error of a metadata definition request.
#[derive(Debug, thiserror::Error)]
pub enum MetadefError {
    /// Only administrators write.
    #[error("only administrators may change metadata definitions")]
    Forbidden,
    /// It does not exist, or is not visible to the viewer.
    #[error("there is no {what} {name}")]
    Missing {
        /// The kind of item.
        what: &'static str,
        /// Its name.
        name: String,
    },
    /// The name is taken.
    #[error("{what} {name} already exists")]
    Exists {
        /// The kind of item.
        what: &'static str,
        /// The name.
        name: String,
    },
    /// It must be unprotected first.
    #[error("the namespace {name} is protected: neither it nor its parts can be deleted")]
    Protected {
        /// Its name.
        name: String,
    },
    /// It is built in, and has no record.
    #[error("the namespace {name} is built in: it cannot be changed or deleted")]
    BuiltIn {
        /// Its name.
        name: String,
    },
    /// It is too large.
    #[error(
        "the namespace would have {bytes} bytes with all its parts, and the maximum is {}: create another \
         namespace for some of them",
        LIMITS.value_bytes
    )]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The store.
    #[error(transparent)]
    Store(#[from] ImageError),
}

impl From<store::DecideError> for MetadefError {
    fn from(undecided: store::DecideError) -> MetadefError {
        MetadefError::Store(undecided.into())
    }
}

const NAMESPACE: &str = "namespace";

impl Namespace {
    /// The parts of one kind, by name.
    pub fn of(&self, kind: PartKind) -> impl Iterator<Item = (&str, &Part)> {
        let of = self.parts.range((kind, String::new())..).take_while(move |((other, _), _)| *other == kind);
        of.map(|((_, name), part)| (name.as_str(), part))
    }

    /// One part.
    pub fn part(&self, kind: PartKind, name: &str) -> Result<&Part, MetadefError> {
        let missing = || MetadefError::Missing { what: kind.name(), name: name.to_owned() };
        self.parts.get(&(kind, name.to_owned())).ok_or_else(missing)
    }

    /// Adds a part with a new name.
    pub fn add(&mut self, kind: PartKind, name: &str, definition: &str, now: Wall) -> Result<(), MetadefError> {
        if self.part(kind, name).is_ok() {
            return Err(MetadefError::Exists { what: kind.name(), name: name.to_owned() });
        }
        let part = Part { definition: definition.to_owned(), created: now, updated: now };
        self.parts.insert((kind, name.to_owned()), part);
        Ok(())
    }

    /// Replaces a part's definition, and optionally its name.
    pub fn replace(
        &mut self,
        kind: PartKind,
        (name, next): (&str, &str),
        definition: &str,
        now: Wall,
    ) -> Result<(), MetadefError> {
        let created = self.part(kind, name)?.created;
        if name != next && self.part(kind, next).is_ok() {
            return Err(MetadefError::Exists { what: kind.name(), name: next.to_owned() });
        }
        self.parts.remove(&(kind, name.to_owned()));
        let part = Part { definition: definition.to_owned(), created, updated: now };
        self.parts.insert((kind, next.to_owned()), part);
        Ok(())
    }

    /// Removes a part.
    pub fn remove(&mut self, kind: PartKind, name: &str) -> Result<(), MetadefError> {
        self.part(kind, name)?;
        self.require_unprotected()?;
        self.parts.remove(&(kind, name.to_owned()));
        Ok(())
    }

    /// Removes all parts of a kind.
    pub fn clear(&mut self, kind: PartKind) -> Result<(), MetadefError> {
        self.require_unprotected()?;
        self.parts.retain(|(other, _), _| *other != kind);
        Ok(())
    }

    fn require_unprotected(&self) -> Result<(), MetadefError> {
        if self.protected { Err(MetadefError::Protected { name: self.name.clone() }) } else { Ok(()) }
    }

    fn is_visible_to(&self, viewer: &Viewer) -> bool {
        self.public || viewer.admin || viewer.project.as_ref() == Some(&self.owner)
    }

    /// A namespace is one record, so the store's value limit applies.
    fn check_size(&self) -> Result<(), MetadefError> {
        let bytes = self.encode().len();
        if bytes > LIMITS.value_bytes { Err(MetadefError::TooLarge { bytes }) } else { Ok(()) }
    }
}

impl Images {
    /// All namespaces visible to a viewer. Only administrators create them, so there are few.
    pub async fn namespaces(&self, viewer: &Viewer) -> Result<Vec<Namespace>, MetadefError> {
        let all = self.view.read(|reader| reader.all::<Namespace>().collect::<Result<Vec<_>, _>>()).await;
        let all = all.map_err(ImageError::from)?.map_err(ImageError::from)?;
        let mut all: Vec<Namespace> = all.into_iter().map(|(namespace, _)| namespace).collect();
        let is_free = |name: &str| all.iter().all(|namespace| namespace.name != name);
        let built_in: Vec<_> = built_in::all().iter().filter(|namespace| is_free(&namespace.name)).cloned().collect();
        all.extend(built_in);
        all.retain(|namespace| namespace.is_visible_to(viewer));
        Ok(all)
    }

    /// One namespace.
    pub async fn namespace(&self, viewer: &Viewer, name: &str) -> Result<Namespace, MetadefError> {
        let found = self.view.read(|reader| reader.get::<Namespace>(name)).await.map_err(ImageError::from)?;
        match (found.map_err(ImageError::from)?, built_in::find(name)) {
            (None, Some(built_in)) => Ok(built_in.clone()),
            (found, _) => visible(found, viewer, name).map(|(namespace, _)| namespace),
        }
    }

    /// Creates a namespace.
    pub async fn create_namespace(&self, viewer: &Viewer, namespace: &Namespace) -> Result<(), MetadefError> {
        may_write(viewer)?;
        namespace.check_size()?;
        let created = self.view.decide(|reader, txn| {
            if is_taken(reader, namespace) {
                return Err(MetadefError::Exists { what: NAMESPACE, name: namespace.name.clone() });
            }
            txn.create(namespace.key(), namespace.encode());
            Ok(())
        });
        created.await?;
        Ok(())
    }

    /// Changes a namespace or its parts. `change` may be called more than once.
    pub async fn change_namespace(
        &self,
        viewer: &Viewer,
        name: &str,
        change: &(dyn Fn(&mut Namespace, Wall) -> Result<(), MetadefError> + Sync),
    ) -> Result<Namespace, MetadefError> {
        let now = self.world.wall();
        let changed = self.view.decide(|reader, txn| {
            let found = reader.get::<Namespace>(name).map_err(ImageError::from)?;
            let (before, revision) = changeable(found, viewer, name)?;
            let mut next = Namespace { updated: now, ..before.clone() };
            change(&mut next, now)?;
            next.check_size()?;
            if next.name == before.name {
                txn.replace(next.key(), revision, next.encode());
            } else if is_taken(reader, &next) {
                return Err(MetadefError::Exists { what: NAMESPACE, name: next.name });
            } else {
                txn.remove(before.key(), revision);
                txn.create(next.key(), next.encode());
            }
            Ok(next)
        });
        Ok(changed.await?.value)
    }

    /// Deletes a namespace with all its parts.
    pub async fn delete_namespace(&self, viewer: &Viewer, name: &str) -> Result<(), MetadefError> {
        let deleted = self.view.decide(|reader, txn| {
            let found = reader.get::<Namespace>(name).map_err(ImageError::from)?;
            let (namespace, revision) = changeable(found, viewer, name)?;
            namespace.require_unprotected()?;
            txn.remove(namespace.key(), revision);
            Ok::<_, MetadefError>(())
        });
        deleted.await?;
        Ok(())
    }
}

fn may_write(viewer: &Viewer) -> Result<(), MetadefError> {
    if viewer.admin { Ok(()) } else { Err(MetadefError::Forbidden) }
}

/// Whether the name of a new namespace is already in use.
fn is_taken(reader: &Reader<'_>, namespace: &Namespace) -> bool {
    reader.entry(&namespace.key()).is_some() || built_in::find(&namespace.name).is_some()
}

/// Checks that a viewer may change a namespace.
fn changeable(
    found: Option<(Namespace, Revision)>,
    viewer: &Viewer,
    name: &str,
) -> Result<(Namespace, Revision), MetadefError> {
    if found.is_none() && built_in::find(name).is_some() {
        may_write(viewer)?;
        return Err(MetadefError::BuiltIn { name: name.to_owned() });
    }
    let found = visible(found, viewer, name)?;
    may_write(viewer)?;
    Ok(found)
}

/// A namespace that a viewer does not see does not exist for them.
fn visible<T>(found: Option<(Namespace, T)>, viewer: &Viewer, name: &str) -> Result<(Namespace, T), MetadefError> {
    let found = found.filter(|(namespace, _)| namespace.is_visible_to(viewer));
    found.ok_or_else(|| MetadefError::Missing { what: NAMESPACE, name: name.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespace() -> Namespace {
        let now = Wall::from_micros(7);
        let mut namespace = Namespace {
            name: "OS::Compute::Example".into(),
            display_name: Some("Example".into()),
            description: None,
            owner: Project::new("p1"),
            public: false,
            protected: false,
            created: now,
            updated: now,
            parts: BTreeMap::new(),
        };
        for (kind, name) in
            [(PartKind::Property, "a"), (PartKind::Object, "a"), (PartKind::Tag, "b"), (PartKind::Tag, "a")]
        {
            namespace.add(kind, name, "{}", now).unwrap();
        }
        namespace
    }

    #[test]
    fn a_namespace_is_read_as_it_was_written() {
        let namespace = namespace();
        assert_eq!(Namespace::decode(&namespace.encode()).unwrap(), namespace);
    }

    #[test]
    fn parts_have_names_of_their_own() {
        let (mut namespace, later) = (namespace(), Wall::from_micros(8));
        let names =
            |namespace: &Namespace| namespace.of(PartKind::Tag).map(|(name, _)| name.to_owned()).collect::<Vec<_>>();
        assert_eq!(names(&namespace), ["a", "b"]);
        assert!(matches!(namespace.add(PartKind::Tag, "a", "", later), Err(MetadefError::Exists { .. })));
        assert!(matches!(namespace.replace(PartKind::Tag, ("a", "b"), "", later), Err(MetadefError::Exists { .. })));
        namespace.replace(PartKind::Tag, ("a", "c"), "", later).unwrap();
        let renamed = namespace.part(PartKind::Tag, "c").unwrap();
        assert_eq!((renamed.created.as_micros(), renamed.updated), (7, later));
        namespace.protected = true;
        assert!(matches!(namespace.remove(PartKind::Tag, "c"), Err(MetadefError::Protected { .. })));
        assert!(matches!(namespace.remove(PartKind::Tag, "a"), Err(MetadefError::Missing { .. })));
        namespace.protected = false;
        namespace.remove(PartKind::Tag, "c").unwrap();
        namespace.clear(PartKind::Tag).unwrap();
        assert!(names(&namespace).is_empty() && namespace.part(PartKind::Property, "a").is_ok());
    }

    #[test]
    fn oversized_namespace_is_rejected() {
        let (mut namespace, now) = (namespace(), Wall::from_micros(1_767_225_600_000_000));
        for number in 0..12_000 {
            namespace.add(PartKind::Tag, &format!("{number}"), "{}", now).unwrap();
        }
        let refused = namespace.check_size();
        let text: usize = namespace.parts.iter().map(|((_, name), part)| name.len() + part.definition.len()).sum();
        assert!(matches!(refused, Err(MetadefError::TooLarge { .. })) && text < LIMITS.value_bytes, "{refused:?}");
        namespace.clear(PartKind::Tag).unwrap();
        namespace.check_size().unwrap();
    }
}

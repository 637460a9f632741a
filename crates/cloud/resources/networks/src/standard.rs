//! The standard attributes of all resources, and storage helpers: ids as 16 bytes, addresses as text.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use proto::network::state::v1 as pb;
pub(crate) use store::fields::{parsed, uuid};
use store::{Events, OwnerField, Reader, Record, RecordLimit};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::kind::{NetResourceKind, Resource};
use crate::name::ProjectId;

/// The placeholder project of resources without one. No real project has this id.
pub const NO_PROJECT: &str = "-";

/// The owner of the cloud's own ports, which only administrators see.
pub(crate) fn no_project() -> ProjectId {
    NO_PROJECT.parse().expect("a hyphen is a valid id")
}

/// The tag by which an operator declares that the other cloud no longer uses a [shared](ImportState::Shared) resource.
pub const FINISHED_TAG: &str = "takeover-finished";

/// The progress of a resource's import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportState {
    /// No node answers for its addresses.
    Staged,
    /// It is live, and can still be withdrawn.
    Active,
    /// It is described to nodes as if it were staged, which they have not confirmed yet.
    Releasing,
    /// Another cloud has it too, and may allocate from it.
    Shared,
}

/// The standard attributes of every resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standard {
    /// Display name. Need not be unique.
    pub name: String,
    /// Description.
    pub description: String,
    /// The owning project.
    pub project: ProjectId,
    /// Creation time.
    pub created: Wall,
    /// Time of the last change.
    pub updated: Wall,
    /// Incremented with each change.
    pub revision: u64,
    /// Tags.
    pub tags: BTreeSet<String>,
    /// The progress of its import. `None` if it was created here, or its import is committed.
    pub import: Option<ImportState>,
}

impl Standard {
    /// The attributes of a resource created at `now`.
    pub fn new(name: String, description: String, project: ProjectId, now: Wall) -> Standard {
        Standard {
            name,
            description,
            project,
            created: now,
            updated: now,
            revision: 1,
            tags: BTreeSet::new(),
            import: None,
        }
    }

    /// Its project as clients see it. Empty if it has none.
    pub fn owner(&self) -> &str {
        Some(self.project.as_str()).filter(|project| *project != NO_PROJECT).unwrap_or_default()
    }

    /// Whether its addresses belong to another cloud, so that no node may answer for them.
    pub fn is_staged(&self) -> bool {
        matches!(self.import, Some(ImportState::Staged | ImportState::Releasing))
    }

    /// Whether another cloud still uses it.
    pub fn is_shared_with_source(&self) -> bool {
        self.import == Some(ImportState::Shared) && !self.tags.contains(FINISHED_TAG)
    }

    /// Records a change.
    pub fn touch(&mut self, now: Wall) {
        self.updated = now;
        self.revision += 1;
    }
}

pub(crate) fn standard_out(standard: &Standard) -> Option<pb::Standard> {
    let import_state = match standard.import {
        None => pb::ImportState::Unspecified,
        Some(ImportState::Staged) => pb::ImportState::Staged,
        Some(ImportState::Active) => pb::ImportState::Active,
        Some(ImportState::Releasing) => pb::ImportState::Releasing,
        Some(ImportState::Shared) => pb::ImportState::Shared,
    };
    Some(pb::Standard {
        name: standard.name.clone(),
        description: standard.description.clone(),
        project: standard.project.to_string(),
        created_us: standard.created.as_micros(),
        updated_us: standard.updated.as_micros(),
        revision: standard.revision,
        tags: standard.tags.iter().cloned().collect(),
        import_state: import_state.into(),
    })
}

pub(crate) fn standard_in(stored: Option<pb::Standard>) -> Result<Standard, String> {
    let stored = stored.ok_or("it has no standard attributes")?;
    let import = match pb::ImportState::try_from(stored.import_state) {
        Ok(pb::ImportState::Unspecified) => None,
        Ok(pb::ImportState::Staged) => Some(ImportState::Staged),
        Ok(pb::ImportState::Active) => Some(ImportState::Active),
        Ok(pb::ImportState::Releasing) => Some(ImportState::Releasing),
        Ok(pb::ImportState::Shared) => Some(ImportState::Shared),
        Err(_) => return Err(format!("its import state is {}", stored.import_state)),
    };
    Ok(Standard {
        name: stored.name,
        description: stored.description,
        project: parsed(&stored.project)?,
        created: Wall::from_micros(stored.created_us),
        updated: Wall::from_micros(stored.updated_us),
        revision: stored.revision,
        tags: stored.tags.into_iter().collect(),
        import,
    })
}

/// The project in the standard attributes of a stored resource.
pub(crate) const OWNER: OwnerField = OwnerField::project(&[2, 3]);

/// The limit of a resource whose quota has a finite default.
pub(crate) const fn quota_limit(resource: Resource) -> RecordLimit {
    RecordLimit::Quota { name: resource.name(), owner: OWNER, free_bytes: 1024 }
}

/// Neutron's notification events for a `kind`.
pub(crate) const fn events<R: OwnedResource>(kind: &'static str) -> Events<R> {
    Events {
        kind,
        suffixes: ["create.end", "update.end", "delete.end"],
        data: &[
            ("project_id", |it| Some(it.standard().owner().to_owned())),
            ("name", |it| Some(it.standard().name.clone())),
        ],
    }
}

pub(crate) fn bits(id: &Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

/// An optional id.
pub(crate) fn optional_id(bytes: &[u8]) -> Result<Option<Uuid>, String> {
    if bytes.is_empty() { Ok(None) } else { uuid(bytes).map(Some) }
}

pub(crate) fn optional<T: FromStr>(text: &str) -> Result<Option<T>, String>
where
    T::Err: Display,
{
    if text.is_empty() { Ok(None) } else { parsed(text).map(Some) }
}

pub(crate) fn text<T: Display>(value: Option<T>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

/// A right over a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// To change or attach it.
    Change,
    /// To delete it, or its tags.
    Delete,
}

/// A resource with an owner and the standard attributes.
pub trait OwnedResource: Record {
    /// Its resource type.
    const KIND: NetResourceKind;
    /// Name, owner, times.
    fn standard(&self) -> &Standard;
    /// Mutable access to name, owner and times.
    fn standard_mut(&mut self) -> &mut Standard;
    /// Whether `project` may see it without owning it.
    fn is_shared_with(&self, _reader: &Reader<'_>, _project: &ProjectId) -> bool {
        false
    }
    /// Whether `project` has `right` without owning it.
    fn grants(&self, _reader: &Reader<'_>, _project: &ProjectId, _right: Right) -> bool {
        false
    }
    /// The owning project.
    fn owner(&self) -> &ProjectId {
        &self.standard().project
    }
}

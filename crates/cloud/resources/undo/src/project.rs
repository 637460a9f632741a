//! Retains the record of a deleted project, and creates it again for an operator's undo.
//!
//! Out of scope: its role assignments, credentials, secrets and quotas, which never return.

use audit_archive::json::timestamp;
use auth::{DomainId, ProjectId};
use identity::record::{Domain, NameOf, Project};
use importer::Services;
use importer::registry::{KINDS, ResourceKind};
use proto::release::Format;
use proto::undo::v1 as wire;
use recycle_bin::{BinEntry, Deletion, EntryId, EntryKind};
use store::{DecodeError, Reader, Record, Txn};
use world::World;

use crate::error::UndoError;

/// The domain of projects whose own is gone or unknown. In any other, inherited roles would give other users their data.
const FALLBACK_DOMAIN: &str = "restored-projects";
/// The part of an id that fits into a project's name.
const ID_CHARS_MAX: usize = 48;

/// Adds the entry of `project` to the transaction that deletes it, unless it has nothing that could need it.
pub fn retain_project(world: &World, reader: &Reader<'_>, project: &Project, txn: &mut Txn) {
    // The previous release cannot read such an entry.
    if !store_format::mark::has_format(reader, Format::V5) || !has_resources(reader, &project.id) {
        return;
    }
    let deletion = Deletion {
        project: &project.id,
        kind: EntryKind::Project,
        resource: &project.id,
        name: &project.name,
        created: world::Wall::from_micros(0),
    };
    if let Some(mut entry) = recycle_bin::new_entry(world, reader, deletion) {
        recycle_bin::retain(reader, txn, entry.save(project));
    }
}

/// Whether it has deleted or existing resources.
pub(crate) fn has_resources(reader: &Reader<'_>, id: &ProjectId) -> bool {
    let has_any = |kind: &ResourceKind| !(kind.list)(reader, id).is_ok_and(|listed| listed.is_empty());
    reader.count_by(recycle_bin::BY_PROJECT, id.as_str()) > 0 || KINDS.iter().any(has_any)
}

/// The deleted projects with this name.
pub(crate) fn find_deleted(reader: &Reader<'_>, name: &str) -> Result<Vec<Project>, DecodeError> {
    let mut found = Vec::new();
    for (key, stored) in reader.range(BinEntry::all()) {
        if EntryId::from_key(key).is_some_and(|id| id.kind == EntryKind::Project) {
            let project: Project = BinEntry::decode_entry(stored)?.0.saved()?;
            found.extend(project.name.eq_ignore_ascii_case(name).then_some(project));
        }
    }
    Ok(found)
}

/// A deleted project, as it can return now.
pub(crate) struct ProjectRestore {
    project: Project,
    item: wire::PlanItem,
}

impl ProjectRestore {
    /// `None` if the project exists.
    pub(crate) fn plan(reader: &Reader<'_>, id: &ProjectId) -> Result<Option<ProjectRestore>, UndoError> {
        if let Some((project, _)) = reader.get::<Project>(id)? {
            let unfinished =
                format!("the deletion of project {id} has not finished. Delete it again, and repeat the undo");
            return if project.deleting { Err(UndoError::Conflict(unfinished)) } else { Ok(None) };
        }
        let entry = recycle_bin::find_latest(reader, EntryKind::Project, id)?.map(|(entry, _)| entry);
        let mut project = entry.as_ref().map_or_else(|| Ok(describe_unknown(id)), BinEntry::saved)?;
        let mut notes = vec!["it returns without role assignments, credentials, secrets and quotas".to_owned()];
        if entry.is_none() || reader.get::<Domain>(&project.domain)?.is_none_or(|(domain, _)| domain.deleting) {
            project.domain = fallback_domain();
            notes.push(format!("its domain is gone or unknown, so it returns in the domain {FALLBACK_DOMAIN}"));
        }
        let is_usable = |parent: &Project| parent.enabled && !parent.deleting && parent.domain == project.domain;
        if let Some(parent) = &project.parent
            && reader.get::<Project>(parent)?.is_none_or(|(parent, _)| !is_usable(&parent))
        {
            notes.push(format!("its parent {parent} is deleted or disabled, so it returns without one"));
            project.parent = None;
        }
        if NameOf::Project.find_record::<Project>(reader, project.domain.as_str(), &project.name)?.is_some() {
            notes.push(format!("another project is named {:?} now", project.name));
            project.name = describe_unknown(id).name;
        }
        let item = wire::PlanItem {
            kind: EntryKind::Project.to_string(),
            id: id.to_string(),
            name: project.name.clone(),
            deleted_at: entry.map(|entry| timestamp(entry.deleted.as_micros())).unwrap_or_default(),
            status: "restore".to_owned(),
            notes,
            ..wire::PlanItem::default()
        };
        Ok(Some(ProjectRestore { project, item }))
    }

    pub(crate) fn into_item(self) -> wire::PlanItem {
        self.item
    }

    /// Creates the project. After an interruption, the repeated undo finds that it exists, and its entry expires.
    pub(crate) async fn create(&self, services: &Services) -> Result<(), UndoError> {
        let id = &self.project.id;
        let refused = |error| UndoError::Conflict(format!("project {id} cannot be restored: {error}"));
        let domain = fallback_domain();
        if self.project.domain == domain && services.view.read(|reader| reader.get::<Domain>(&domain)).await??.is_none()
        {
            let fallback = Domain {
                id: domain,
                name: FALLBACK_DOMAIN.to_owned(),
                description: "Restored projects whose domain is gone or unknown".to_owned(),
                enabled: true,
                deleting: false,
                tags: Vec::new(),
                extra: <_>::default(),
                immutable: None,
            };
            services.identity.create_domain(fallback).await.map_err(refused)?;
        }
        services.identity.create_project(self.project.clone()).await.map_err(refused)?;
        let consumed = services.view.decide(|reader, txn| {
            if let Some((entry, revision)) = recycle_bin::find_latest(reader, EntryKind::Project, id)? {
                let _is_being_released = recycle_bin::consume(txn, &entry, revision);
            }
            Ok(())
        });
        consumed.await.map(drop)
    }
}

fn fallback_domain() -> DomainId {
    FALLBACK_DOMAIN.parse().expect("plain words are an id")
}

/// A project whose entry has expired, or that the previous release has deleted.
fn describe_unknown(id: &ProjectId) -> Project {
    Project::minimal(id.clone(), fallback_domain(), format!("restored-{:.ID_CHARS_MAX$}", id.as_str()))
}

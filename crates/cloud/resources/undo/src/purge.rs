//! Lists the resources of a project, and moves them into the recycle bin.
//!
//! A purge stores nothing of its own. It sends ordinary deletions in the registry's order, so a repetition continues it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use auth::ProjectId;
use identity::record::Project;
use importer::registry::{KINDS, ResourceKind, Target};
use importer::restore::Authority;
use importer::{ImportError, Services};
use proto::undo::v1 as wire;
use store::Reader;
use telemetry::Cx;

use crate::error::UndoError;

/// The time after which a call returns its progress. It exceeds the shutdown of a guest.
const CALL_TIME_MAX: Duration = Duration::from_secs(90);

/// The project with all of its resources.
pub(crate) fn describe(reader: &Reader<'_>, project: &ProjectId) -> Result<wire::ShowProjectResponse, UndoError> {
    let mut resources = Vec::new();
    for declared in KINDS {
        let listed = (declared.list)(reader, project).map_err(|error| UndoError::Conflict(error.to_string()))?;
        resources.extend(listed.into_iter().map(|resource| wire::ProjectResource {
            kind: declared.kind.to_string(),
            id: resource.id,
            name: resource.name,
            has_undo: declared.deletion.is_some(),
            error: String::new(),
        }));
    }
    Ok(wire::ShowProjectResponse {
        project_id: project.to_string(),
        is_deleted: reader.entry_of::<Project>(project).is_none(),
        retention_seconds: recycle_bin::retention(reader, project).unwrap_or_default().as_secs(),
        resources,
        kinds: KINDS.iter().map(|declared| declared.kind.to_string()).collect(),
    })
}

/// One call's share of a purge.
pub(crate) struct Purge<'a> {
    pub(crate) services: &'a Services,
    pub(crate) cx: &'a Cx,
    pub(crate) authority: Authority,
    /// The confirmed resources. Those that the project creates meanwhile stay.
    pub(crate) ids: BTreeSet<String>,
}

impl Purge<'_> {
    /// Returns the confirmed resources that still exist.
    pub(crate) async fn run(&self) -> Result<Vec<wire::ProjectResource>, UndoError> {
        let mut errors = BTreeMap::new();
        let deletions = async {
            for declared in KINDS {
                self.delete_kind(declared, &mut errors).await?;
            }
            Ok::<_, ImportError>(())
        };
        let ended = self.services.world.timeout(CALL_TIME_MAX, Box::pin(deletions)).await;
        ended.unwrap_or(Ok(())).map_err(|error| UndoError::Conflict(error.to_string()))?;
        let mut remaining =
            self.services.view.read(|reader| describe(reader, &self.authority.project)).await??.resources;
        remaining.retain(|resource| self.ids.contains(&resource.id));
        for resource in &mut remaining {
            let pending = || "it awaits a deletion: see `mainstay operation list`".to_owned();
            resource.error = errors.get(&resource.id).map_or_else(pending, ImportError::to_string);
        }
        Ok(remaining)
    }

    async fn delete_kind(
        &self,
        declared: &'static ResourceKind,
        errors: &mut BTreeMap<String, ImportError>,
    ) -> Result<(), ImportError> {
        let Some(deletion) = &declared.deletion else { return Ok(()) };
        let project = &self.authority.project;
        let caller = self.authority.to_caller();
        let list = |reader: &Reader<'_>| (declared.list)(reader, project);
        let mut accepted = BTreeSet::new();
        for resource in self.services.view.read(list).await?? {
            if !self.ids.contains(&resource.id) {
                continue;
            }
            if self.services.view.read(|reader| recycle_bin::retention(reader, project)).await?.is_none() {
                let text =
                    "the project's deletions are final. Enable the recycle bin with `mainstay bin retention 24h`";
                return Err(ImportError::Refused(text.to_owned()));
            }
            let target = Target { services: self.services, cx: self.cx, caller: &caller, project, id: &resource.id };
            match (deletion.request)(target).await {
                Ok(()) => drop(accepted.insert(resource.id)),
                Err(error) => drop(errors.insert(resource.id, error)),
            }
        }
        // The later kinds are in use until these deletions have ended.
        let probe = |reader: &Reader<'_>| Ok(list(reader)?.iter().all(|it| !accepted.contains(&it.id)).then_some(()));
        self.services.wait_for(declared.tables, probe).await
    }
}

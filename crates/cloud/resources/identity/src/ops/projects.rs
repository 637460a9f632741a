//! Projects.

use store::{Reader, Record, Txn};

use super::{claim, depend_on, link, rename, require_no_link, set};
use crate::check;
use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::index::{CREDENTIALS_BY_PROJECT, GRANTS_BY_TARGET, PROJECTS, SECRETS_BY_PROJECT, TRUSTS, Term, TrustTerm};
use crate::record::extra::Members;
use crate::record::import_mark::is_staged;
use crate::record::{ApplicationCredential, Domain, NameOf, Project, ProjectEndpoint, Target};
use crate::service::Identity;

pub(crate) const KIND: (NameOf, &str) = (NameOf::Project, "project");
/// Maximum number of ancestors of a project.
const DEPTH_MAX: usize = 5;

/// Changes to a project; `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct ProjectPatch {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// Whether it is enabled.
    pub enabled: Option<bool>,
    /// The tags.
    pub tags: Option<Vec<String>>,
    /// Changes to the extra attributes.
    pub extra: Members,
    /// The `immutable` option; `Some(None)` unsets it.
    pub immutable: Option<Option<bool>>,
}

impl Identity {
    /// A new project.
    pub async fn create_project(&self, project: Project) -> Result<Project, Error> {
        check_project(&project)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            insert_project(reader, &mut txn, &project, DisabledParent::Refused)?;
            Decision::plain(txn, project.clone())
        })
        .await
    }

    /// Changes a project.
    pub async fn update_project(&self, id: &str, patch: &ProjectPatch) -> Result<Project, Error> {
        self.change(|reader| {
            let (mut project, revision) = require_by_text::<Project>(reader, "project", id)?;
            let before = project.clone();
            set(&mut project.name, &patch.name);
            set(&mut project.description, &patch.description);
            set(&mut project.enabled, &patch.enabled);
            set(&mut project.tags, &patch.tags);
            project.extra.apply(&patch.extra);
            if project != before {
                check::mutable(before.immutable, "project", id)?;
            }
            set(&mut project.immutable, &patch.immutable);
            check_project(&project)?;
            let mut txn = Txn::new();
            match (before.enabled, project.enabled) {
                (false, true) if is_staged(reader, &project.id)? => {
                    return Err(Error::Refused(format!(
                        "Project {id} still runs in the cloud that it is imported from. Its cutover enables it."
                    )));
                }
                (false, true) => check_enabled_above(reader, &mut txn, &project)?,
                (true, false) => check_disabled_below(reader, &mut txn, &project)?,
                (true, true) | (false, false) => {}
            }
            rename(reader, &mut txn, KIND, project.domain.as_str(), (&before.name, &project.name), id)?;
            txn.replace(project.key(), revision, project.encode());
            Decision::rights("a project was changed", txn, project)
        })
        .await
    }

    /// Deletes a project with its assignments, credentials and trusts. Fails if it has child projects.
    pub async fn delete_project(&self, id: &str) -> Result<(), Error> {
        self.remove_project(id, true).await
    }

    pub(crate) async fn remove_project(&self, id: &str, leaves_only: bool) -> Result<(), Error> {
        let prepare = |reader: &Reader<'_>, project: &Project, txn: &mut Txn| {
            if leaves_only {
                check::mutable(project.immutable, "project", id)?;
            }
            let below = Term::Parent(project.id.as_str()).text();
            for found in reader.by::<Project>(PROJECTS, &below) {
                // A domain may have the same id.
                if leaves_only && found?.0.parent.as_ref() == Some(&project.id) {
                    let text =
                        format!("Cannot delete the project {} since it is not a leaf in the hierarchy.", project.id);
                    return Err(Error::Refused(text));
                }
            }
            (self.retain_project)(&self.world, reader, project, txn);
            Ok(())
        };
        let dependents = |reader: &Reader<'_>, project: &Project| {
            let at = Target::Project(project.id.clone());
            let at = [at.part(), at.inherited().part()];
            let mut keys: Vec<_> = at.iter().flat_map(|at| reader.keys_by(GRANTS_BY_TARGET, at)).cloned().collect();
            for found in reader.by::<ApplicationCredential>(CREDENTIALS_BY_PROJECT, project.id.as_str()) {
                keys.extend(super::credentials::keys_of(&found?.0));
            }
            keys.extend(reader.keys_by(TRUSTS, &TrustTerm::Project(&project.id).text()).cloned());
            keys.extend(self.project_limit_keys(reader, &project.id));
            keys.extend(reader.range(ProjectEndpoint::of(&project.id)).map(|(key, _)| key.clone()));
            keys.extend(reader.keys_by(SECRETS_BY_PROJECT, project.id.as_str()).cloned());
            for table in self.project_tables {
                let own = format!("{table}{}", project.id);
                let of_project = reader.range(store::KeyRange::prefix(own.as_bytes())).map(|(key, _)| key);
                let is_own = |key: &&store::Key| key.as_bytes().get(own.len()).is_none_or(|next| *next == b'/');
                keys.extend(of_project.filter(is_own).cloned());
            }
            Ok(keys)
        };
        let names = |project: &Project| vec![NameOf::Project.key(project.domain.as_str(), &project.name)];
        self.begin_deletion_with(id, prepare).await?;
        self.finish_deletion(id, dependents, names).await
    }
}

/// Whether a new project may be below a disabled one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DisabledParent {
    Refused,
    Accepted,
}

/// Adds a new project and its name to `txn`.
pub(crate) fn insert_project(
    reader: &Reader<'_>,
    txn: &mut Txn,
    project: &Project,
    disabled: DisabledParent,
) -> Result<(), Error> {
    depend_on::<Domain>(reader, txn, &project.domain)?;
    check_parents(reader, txn, project, disabled)?;
    if project.parent.is_some() {
        link(txn);
    }
    claim(reader, txn, KIND, (project.domain.as_str(), &project.name), project.id.as_str())?;
    txn.create(project.key(), project.encode());
    Ok(())
}

pub(crate) fn check_project(project: &Project) -> Result<(), Error> {
    check::name(&project.name, check::NAME_CHARS_MAX)?;
    check::text("description", &project.description)?;
    project.extra.check()?;
    check::tags(&project.tags)
}

fn check_parents(reader: &Reader<'_>, txn: &mut Txn, project: &Project, disabled: DisabledParent) -> Result<(), Error> {
    let mut parent = project.parent.clone();
    for _ in 0..=DEPTH_MAX {
        let Some(id) = parent else { return Ok(()) };
        let above = depend_on::<Project>(reader, txn, &id)?;
        if above.domain != project.domain {
            return Err(Error::Invalid("the parent is in another domain".to_owned()));
        }
        if !above.enabled && disabled == DisabledParent::Refused {
            return Err(Error::Refused(format!("cannot create a project below {id}, which is disabled")));
        }
        parent = above.parent;
    }
    Err(Error::Refused(format!("projects are at most {DEPTH_MAX} deep")))
}

/// Rejects enabling a project below a disabled one. Its ancestors cannot be disabled concurrently: see
/// [`check_disabled_below`].
fn check_enabled_above(reader: &Reader<'_>, txn: &mut Txn, project: &Project) -> Result<(), Error> {
    let mut parent = project.parent.clone();
    while let Some(id) = parent {
        let above = depend_on::<Project>(reader, txn, &id)?;
        if !above.enabled {
            let text = format!("Cannot enable project {}: {id} above it is disabled. Enable that first.", project.id);
            return Err(Error::Refused(text));
        }
        parent = above.parent;
    }
    if project.parent.is_some() {
        link(txn);
    }
    Ok(())
}

/// Refuses to disable a project while one below it is enabled.
fn check_disabled_below(reader: &Reader<'_>, txn: &mut Txn, project: &Project) -> Result<(), Error> {
    let mut above = vec![project.id.clone()];
    while let Some(id) = above.pop() {
        for found in reader.by::<Project>(PROJECTS, &Term::Parent(id.as_str()).text()) {
            let (below, _) = found?;
            // A domain may have the same id.
            if below.parent.is_none() {
                continue;
            }
            if below.enabled && !below.deleting {
                let text = format!(
                    "Cannot disable project {}: {} below it is enabled. Disable that first.",
                    project.id, below.id
                );
                return Err(Error::Refused(text));
            }
            above.push(below.id);
        }
    }
    // No descendant may be created or enabled concurrently.
    require_no_link(reader, txn);
    Ok(())
}

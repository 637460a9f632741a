//! [`Volumes`]: volume requests that need no node. Each change is one commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::{Caller, ProjectId};
use config::pools::LOCAL;
use identity::record::Project;
use node_spec::VolumeId;
use placement::quota;
use store::{CommitHook, DecodeError, Hookable, ReadError, Reader, Record, Txn, View, Writer};
use world::World;

use crate::access::{permit, visible_in};
use crate::change::Change;
use crate::create::{NewVolume, new_volume};
use crate::error::VolumeError;
use crate::volume::{ResourceKind, Volume};

/// Volume records and their quotas. Cloning is cheap.
#[derive(Clone)]
pub struct Volumes {
    world: World,
    view: Writer,
}

impl Volumes {
    /// Over `view`.
    pub fn new(world: &World, view: &Arc<View>) -> Volumes {
        Volumes { world: world.clone(), view: Writer::new(view) }
    }

    /// The source of random ids.
    pub fn world(&self) -> &World {
        &self.world
    }

    pub(crate) fn view(&self) -> &Writer {
        &self.view
    }

    /// Reads a state that is at least as new as this call.
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        self.view.read(read).await
    }

    /// Creates a volume in the project that the caller's token is scoped to.
    pub async fn create(&self, caller: &Caller, new: &NewVolume) -> Result<Volume, VolumeError> {
        let made = (VolumeId::random(&self.world), self.world.wall());
        Ok(self.view.decide(|reader, txn| new_volume(reader, txn, caller, new, made)).await?.value)
    }

    /// Applies the change that `mutate` derives from a volume or snapshot; it may run several times.
    pub async fn update(
        &self,
        caller: &Caller,
        (resource_kind, id): (ResourceKind, &str),
        mutate: impl Fn(&Volume) -> Result<Change, VolumeError>,
    ) -> Result<Volume, VolumeError> {
        let now = self.world.wall();
        let changed = self.view.decide(|reader, txn| {
            let found = visible_in(reader, caller, (resource_kind, id))?;
            let (volume, revision) = found.ok_or_else(|| missing(resource_kind, id))?;
            permit(caller, &volume.project)?;
            let mut next = mutate(&volume)?.apply(&volume)?;
            if next != volume {
                next.updated = now;
                txn.replace(next.key(), revision, next.encode());
            }
            Ok::<_, VolumeError>(next)
        });
        Ok(changed.await?.value)
    }

    /// Sets a project's quotas: negative means unlimited, `None` the default. Without a project, sets the defaults.
    pub async fn set_limits(
        &self,
        project: Option<&ProjectId>,
        limits: &BTreeMap<String, Option<i64>>,
    ) -> Result<(), VolumeError> {
        let set = self.view.decide(|reader, txn| {
            match project {
                Some(project) => {
                    let key = Project::key_of(project);
                    if reader.entry(&key).is_none() {
                        return Err(VolumeError::Invalid(format!("Project ID {project} is not a valid project.")));
                    }
                    txn.exists(key);
                    quota::change_project_limits(reader, project.as_str(), limits, txn)?;
                }
                None => quota::change_defaults(reader, limits, txn).map(drop)?,
            }
            Ok::<_, VolumeError>(())
        });
        set.await?;
        Ok(())
    }
}

/// Adds to `txn` the change in quota charges between two versions of a volume.
pub fn recharge(reader: &Reader<'_>, txn: &mut Txn, before: &Volume, next: &Volume) -> Result<(), DecodeError> {
    let (had, wanted) = (before.charges(), next.charges());
    let limits = quota::effective_limits(reader, next.project.as_str())?;
    for (resource, amount) in wanted.iter().filter(|charge| !had.contains(charge)) {
        limits.charge(resource, *amount, txn);
    }
    for (resource, amount) in had.iter().filter(|charge| !wanted.contains(charge)) {
        quota::refund(next.project.as_str(), resource, *amount, txn);
    }
    Ok(())
}

/// The error for giving a volume with data, or its copy, a type that uses another backend.
pub fn backend_mismatch(volume: &Volume, pool: Option<&str>) -> String {
    let (here, there) = (volume.pool.as_deref().unwrap_or(LOCAL), pool.unwrap_or(LOCAL));
    format!(
        "The data of {} is in the storage {here}, and this type has its volumes in {there}. Create a backup, \
         and restore it to a volume of this type.",
        volume.id
    )
}

/// There is no volume or snapshot with this id, as far as the caller can tell.
pub fn missing(resource_kind: ResourceKind, id: &str) -> VolumeError {
    let id = id.chars().take(64).collect();
    match resource_kind {
        ResourceKind::Volumes => VolumeError::NotFound(id),
        ResourceKind::Snapshots => VolumeError::Missing { resource: "Snapshot", id },
        ResourceKind::Backups => VolumeError::Missing { resource: "Backup", id },
    }
}

impl Hookable for Volumes {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Volumes {
        Volumes { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}

//! [`Volumes`]: the entry point for requests, and those requests that need no node. Each change is one commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::{Caller, ProjectId};
use dispatch::Owners;
use identity::record::Project;
use node_spec::VolumeId;
use placement::quota;
use store::{CommitHook, Hookable, ReadError, Reader, Record, Txn, View, Writer};
use telemetry::Cx;
use world::World;

use crate::access::changeable;
use crate::change::{Change, check_policy};
use crate::create::{NewVolume, new_volume};
use crate::error::VolumeError;
use crate::resource::ResourceKind;
use crate::server::ServerLookup;
use crate::volume::VolumeRecord;

/// Accepts requests about volumes, snapshots and backups. Cloning is cheap.
#[derive(Clone)]
pub struct Volumes {
    world: World,
    view: Writer,
    pub(crate) owners: Owners,
    pub(crate) servers: Arc<dyn ServerLookup>,
}

impl Volumes {
    /// Requests are accepted against `view`; operations are assigned to `owners`.
    pub fn new(world: &World, view: &Arc<View>, owners: &Owners, servers: Arc<dyn ServerLookup>) -> Volumes {
        Volumes { world: world.clone(), view: Writer::new(view), owners: owners.clone(), servers }
    }

    /// The source of random ids.
    pub fn world(&self) -> &World {
        &self.world
    }

    pub(crate) fn view(&self) -> &Writer {
        &self.view
    }

    /// Plans on the latest state and commits, retrying if that state has changed.
    pub(crate) async fn decide<T>(
        &self,
        cx: &Cx,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, VolumeError>,
    ) -> Result<T, VolumeError> {
        Ok(self.view.decide_until(cx.deadline(), decide).await?.value)
    }

    /// Reads a state that is at least as new as this call.
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        self.view.read(read).await
    }

    /// Creates a volume in the project that the caller's token is scoped to.
    pub async fn create(&self, caller: &Caller, new: &NewVolume) -> Result<VolumeRecord, VolumeError> {
        let made = (VolumeId::random(&self.world), self.world.wall());
        Ok(self.view.decide(|reader, txn| new_volume(reader, txn, caller, new, made)).await?.value)
    }

    /// Applies the change that `mutate` derives from a volume or snapshot; it may run several times.
    pub async fn update(
        &self,
        caller: &Caller,
        (resource_kind, id): (ResourceKind, &str),
        mutate: impl Fn(&VolumeRecord) -> Result<Change, VolumeError>,
    ) -> Result<VolumeRecord, VolumeError> {
        let now = self.world.wall();
        let changed = self.view.decide(|reader, txn| {
            let (volume, revision) = changeable(reader, caller, (resource_kind, id))?;
            let mut next = mutate(&volume)?.apply(&volume)?;
            if resource_kind == ResourceKind::Volumes {
                check_policy(reader, &volume.metadata, &next.metadata)?;
            }
            if next != volume {
                next.updated = now;
                txn.replace(next.key(), revision, next.encode());
            }
            Ok::<_, VolumeError>(next)
        });
        Ok(changed.await?.value)
    }

    /// Deletes a user message.
    pub async fn delete_message(&self, caller: &Caller, id: &str) -> Result<(), VolumeError> {
        let now = self.world.wall();
        self.view.decide(|reader, txn| crate::message::delete(reader, txn, caller, id, now)).await.map(drop)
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

impl Hookable for Volumes {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Volumes {
        Volumes { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}

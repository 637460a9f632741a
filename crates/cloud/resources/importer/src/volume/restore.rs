//! Deleted volumes, snapshots and backups. Each returns in one commit, detached.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use placement::quota;
use recycle_bin::{BinEntry, EntryKind};
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::{VolumeError, VolumeRecord, deleted, volume_type};

use super::key_of;
use crate::action::Presence;
use crate::error::ImportError;
use crate::item::{ManifestItem, Relations};
use crate::key::{ItemKind, Key};
use crate::restore::{Authority, Demand, Effects};
use crate::services::Services;

/// The item of `entry`, if that is a volume, a snapshot or a backup.
pub(crate) fn list_restorable(
    entry: &BinEntry,
    authority: &Authority,
) -> Result<Vec<Arc<dyn ManifestItem>>, ImportError> {
    if !matches!(entry.id.kind, EntryKind::Volume | EntryKind::Snapshot | EntryKind::Backup) {
        return Ok(Vec::new());
    }
    Ok(vec![Arc::new(DeletedVolume { record: entry.saved()?, entry: entry.clone(), authority: authority.clone() })])
}

#[derive(Debug)]
struct DeletedVolume {
    record: VolumeRecord,
    entry: BinEntry,
    authority: Authority,
}

impl DeletedVolume {
    fn is_restored(&self, reader: &Reader<'_>) -> bool {
        reader.entry(&self.entry.key()).is_none() && reader.entry(&self.record.key()).is_some()
    }

    /// The volume of a snapshot.
    fn find_original(&self) -> Option<Key> {
        self.record.required_original().map(|id| Key::new(ItemKind::Volume, id))
    }

    /// The snapshot that has the data of a volume.
    fn find_source(&self) -> Option<Key> {
        self.record.awaited_snapshot().map(|id| Key::new(ItemKind::Snapshot, id))
    }
}

#[async_trait]
impl ManifestItem for DeletedVolume {
    fn key(&self) -> Key {
        key_of(&self.record)
    }

    fn relations(&self) -> Relations {
        Relations {
            needs: self.find_original().into_iter().chain(self.find_source()).collect(),
            // A cascade deletes the snapshots with their volume.
            part_of: self.find_original().into_iter().collect(),
            ..Relations::default()
        }
    }

    fn check(
        &self,
        services: &Services,
        reader: &Reader<'_>,
        planned: &BTreeSet<Key>,
    ) -> Result<Presence, ImportError> {
        if self.is_restored(reader) {
            return Ok(Presence::Present);
        }
        let mut trial = Txn::new();
        let mut checked = deleted::restore(reader, &mut trial, &self.authority.to_caller(), &self.entry.id);
        if checked.is_ok() && self.find_original().is_some_and(|volume| !planned.contains(&volume)) {
            checked = deleted::require_original(reader, &mut trial, &services.volumes, &self.record);
        }
        if checked.is_ok() && self.find_source().is_some_and(|snapshot| !planned.contains(&snapshot)) {
            checked = deleted::require_awaited_snapshot(reader, &mut trial, &self.record);
        }
        match checked {
            Ok(()) | Err(VolumeError::Busy(_)) => Ok(Presence::Absent),
            Err(VolumeError::Conflict(cause)) => Ok(Presence::Conflict(cause)),
            Err(error) => Err(error.into()),
        }
    }

    fn describe(&self, _services: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError> {
        let restored = deleted::read_restored(reader, &self.entry)?;
        let project = restored.project.as_str();
        let limits = quota::effective_limits(reader, project)?;
        let volume_type = volume_type::of(reader, restored.volume_type)?;
        let mut effects = Effects::default();
        for (resource, amount) in restored.charges() {
            effects.demands.push(Demand {
                // The counters have the type's id, and the API has its name.
                quota: resource.replace(&volume_type.id.to_string(), &volume_type.name),
                amount,
                used: reader.counter(&quota::used_key(project, &resource)),
                limit: limits.limit(&resource),
            });
        }
        if restored.volume_type != self.record.volume_type {
            effects.notes.push(format!("its volume type no longer exists, so it gets the type {}", volume_type.name));
        }
        effects.notes.extend(self.entry.describe_trimming());
        Ok(effects)
    }

    async fn create(&self, services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        let caller = self.authority.to_caller();
        let restored = services.view.decide(|reader, txn| {
            if self.is_restored(reader) {
                return Ok(());
            }
            deleted::restore(reader, txn, &caller, &self.entry.id)?;
            deleted::require_awaited_snapshot(reader, txn, &self.record)?;
            deleted::require_original(reader, txn, &services.volumes, &self.record)
        });
        restored.await?;
        Ok(())
    }
}

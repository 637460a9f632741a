//! A tenant's operations on volumes, snapshots and backups.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::tenant::{Skip, Tenant, VolumeCopy};
use crate::integrity::api::Refusal;
use crate::integrity::disk::{Content, Disk, Geometry};
use crate::integrity::site::Backend;

/// Limits for each tenant, which bound the cost of migrations and drains.
const VOLUMES_MAX: usize = 3;
const SNAPSHOTS_MAX: usize = 4;
const BACKUPS_MAX: usize = 3;

impl Tenant<'_> {
    fn copy(&mut self, kind: &str, disk: &Disk, mut fields: Value) -> anyhow::Result<VolumeCopy> {
        fields["volume_id"] = json!(disk.id);
        fields["force"] = json!(true);
        disk.begin_copy();
        let id = self.api.create(kind, fields)?;
        Ok(VolumeCopy { id, volume: disk.id.clone(), content: disk.end_copy(), placement: self.locate(disk)? })
    }

    fn adopt_copy(&mut self, operation: &str, id: &str, content: &Content) -> anyhow::Result<()> {
        let disk = Disk::empty(id, Geometry::SMALL);
        disk.restore(content);
        self.adopt(operation, &disk)
    }

    pub(super) fn take_snapshot(&mut self, disk: &Disk) -> anyhow::Result<VolumeCopy> {
        let snapshot = self.copy("snapshot", disk, json!({}))?;
        self.count_operation(&format!("snapshot: {}", snapshot.placement.describe()), &disk.id);
        self.snapshots.push(snapshot.clone());
        Ok(snapshot)
    }

    pub(super) fn choose_snapshot(&mut self) -> anyhow::Result<VolumeCopy> {
        let disk = self.choose_volume();
        if self.snapshots.is_empty() { self.take_snapshot(&disk) } else { Ok(self.choose(&self.snapshots.clone())) }
    }

    pub(super) fn delete_snapshot(&mut self, snapshot: &VolumeCopy) -> anyhow::Result<()> {
        self.api.delete("snapshot", &snapshot.id)?;
        self.snapshots.retain(|other| other.id != snapshot.id);
        self.count_operation(&format!("delete snapshot: {}", snapshot.placement.describe()), &snapshot.id);
        Ok(())
    }

    pub(super) fn clone_volume(&mut self, disk: &Disk) -> anyhow::Result<()> {
        disk.begin_copy();
        let id = self.api.create("volume", json!({ "source_volid": disk.id }))?;
        self.adopt_copy("clone volume", &id, &disk.end_copy())
    }

    pub(super) fn clone_snapshot(&mut self, snapshot: &VolumeCopy) -> anyhow::Result<()> {
        let fields = json!({ "snapshot_id": snapshot.id, "volume_type": snapshot.placement.backend.name() });
        self.adopt_copy("clone snapshot", &self.api.create("volume", fields)?, &snapshot.content)
    }

    pub(super) fn revert(&mut self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        let placement = self.locate(disk)?;
        // A volume reverts only to a snapshot in its own location.
        let snapshot = match self.snapshots.iter().rfind(|snapshot| snapshot.volume == disk.id) {
            Some(latest) if latest.placement == placement => latest.clone(),
            _ => self.take_snapshot(disk)?,
        };
        // Otherwise a revert without effect could pass.
        self.guest.lock().mark(disk)?;
        self.while_detached(disk, |tenant| {
            if let Err(error) = tenant.api.change_volume(&disk.id, json!({ "revert": { "snapshot_id": snapshot.id } }))
            {
                // A drain may have migrated the snapshot to another node.
                let Refusal(reason) = error.downcast()?;
                tenant.delete_snapshot(&snapshot)?;
                bail!(Skip(reason));
            }
            disk.restore(&snapshot.content);
            Ok(())
        })?;
        self.count_on_volume("revert", disk)
    }

    pub(super) fn extend(&mut self, disk: &Disk) -> anyhow::Result<()> {
        let gib = self.locate(disk)?.gib + 1;
        let volume = self.api.change_volume(&disk.id, json!({ "os-extend": { "new_size": gib } }))?;
        ensure!(volume["size"] == gib, "volume {} was not extended: {}", disk.id, self.api.explain(&disk.id)?);
        self.count_on_volume("extend", disk)
    }

    pub(super) fn back_up(&mut self, disk: &Disk, is_incremental: bool) -> anyhow::Result<VolumeCopy> {
        let backup = self.copy("backup", disk, json!({ "incremental": is_incremental }))?;
        // Without a usable parent, the cell takes a full backup.
        let kind =
            if self.api.settle("backup", &backup.id)?["is_incremental"] == true { "incremental" } else { "full" };
        self.count_operation(&format!("{kind} backup: {}", backup.placement.describe()), &backup.id);
        self.backups.push(backup.clone());
        Ok(backup)
    }

    pub(super) fn extend_backup_chain(&mut self, disk: &Disk) -> anyhow::Result<()> {
        if !self.backups.iter().any(|backup| backup.volume == disk.id) {
            self.back_up(disk, false)?;
        }
        self.guest.lock().mark(disk)?;
        self.back_up(disk, true).map(drop)
    }

    pub(super) fn restore_any(&mut self, disk: &Disk) -> anyhow::Result<()> {
        let backup =
            if self.backups.is_empty() { self.back_up(disk, false)? } else { self.choose(&self.backups.clone()) };
        self.restore(&backup)
    }

    /// Restores a backup into an existing or a new volume, and verifies that.
    pub(super) fn restore(&mut self, backup: &VolumeCopy) -> anyhow::Result<()> {
        let disk = self.choose_volume();
        let is_in_place = self.rng.below(2) == 0 && self.locate(&disk)?.gib >= backup.placement.gib;
        let result = if is_in_place { self.restore_into(backup, &disk) } else { self.restore_as_new(backup) };
        result.with_context(|| format!("backup {} was available, and does not restore", backup.id))
    }

    fn restore_into(&mut self, backup: &VolumeCopy, disk: &Arc<Disk>) -> anyhow::Result<()> {
        self.while_detached(disk, |tenant| {
            let body = json!({ "restore": { "volume_id": disk.id } });
            tenant.api.post(&format!("/volume/v3/backups/{}/restore", backup.id), body)?;
            disk.restore(&backup.content);
            tenant.api.expect_status("volume", &disk.id, "available").map(drop)
        })?;
        self.count_on_volume("restore in place", disk)
    }

    fn restore_as_new(&mut self, backup: &VolumeCopy) -> anyhow::Result<()> {
        let backend = self.choose(&Backend::ALL);
        let fields = json!({ "backup_id": backup.id, "size": backup.placement.gib, "volume_type": backend.name() });
        self.adopt_copy("restore as new volume", &self.api.create("volume", fields)?, &backup.content)
    }

    pub(super) fn delete_backup(&mut self, backup: &VolumeCopy) -> anyhow::Result<()> {
        self.api.delete("backup", &backup.id)?;
        self.backups.retain(|other| other.id != backup.id);
        self.count_operation("delete backup", &backup.id);
        Ok(())
    }

    pub(super) fn choose_other_backend(&mut self, disk: &Disk, candidates: &[Backend]) -> anyhow::Result<Backend> {
        let own = self.locate(disk)?.backend;
        let others: Vec<Backend> = candidates.iter().copied().filter(|backend| *backend != own).collect();
        Ok(self.choose(&others))
    }

    /// Returns the volume after the retype's success or failure.
    pub(super) fn try_retype(&self, disk: &Disk, backend: Backend) -> anyhow::Result<Value> {
        let action = json!({ "os-retype": { "new_type": backend.name(), "migration_policy": "on-demand" } });
        let volume = self.api.change_volume(&disk.id, action)?;
        ensure!(volume["status"] != "error", "a failed retype has left the intact volume {} in error", disk.id);
        Ok(volume)
    }

    pub(super) fn retype(&mut self, disk: &Disk) -> anyhow::Result<()> {
        let backend = self.choose_other_backend(disk, &Backend::ALL)?;
        self.retype_to(disk, backend)
    }

    pub(super) fn retype_to(&mut self, disk: &Disk, backend: Backend) -> anyhow::Result<()> {
        let source = self.locate(disk)?.describe();
        let volume = self.try_retype(disk, backend)?;
        let route = format!("{source} to {}", backend.name());
        let has_migrated = volume["volume_type"] == backend.name();
        ensure!(has_migrated, "volume {} was not retyped from {route}: {}", disk.id, self.api.explain(&disk.id)?);
        let state = if volume["status"] == "in-use" { "attached" } else { "detached" };
        self.count_operation(&format!("retype {state}: {route}"), &disk.id);
        Ok(())
    }

    pub(super) fn delete_snapshots_of(&mut self, disk: &Disk) -> anyhow::Result<()> {
        for snapshot in self.snapshots.clone().iter().filter(|snapshot| snapshot.volume == disk.id) {
            self.delete_snapshot(snapshot)?;
        }
        Ok(())
    }

    pub(super) fn delete_volume(&mut self, disk: &Disk) -> anyhow::Result<()> {
        self.delete_snapshots_of(disk)?;
        self.guest.lock().verify(disk)?;
        self.detach(disk)?;
        self.api.delete("volume", &disk.id)?;
        self.volumes.retain(|other| other.id != disk.id);
        self.count_operation("delete volume", &disk.id);
        Ok(())
    }

    /// Deletes random resources beyond the limits. A backup is restored first.
    pub(super) fn prune(&mut self) -> anyhow::Result<()> {
        while self.backups.len() > BACKUPS_MAX {
            let backup = self.choose(&self.backups.clone());
            self.restore(&backup)?;
            self.delete_backup(&backup)?;
        }
        while self.volumes.len() > VOLUMES_MAX {
            let disk = self.choose_volume();
            self.delete_volume(&disk)?;
        }
        while self.snapshots.len() > SNAPSHOTS_MAX {
            let snapshot = self.choose_snapshot()?;
            self.delete_snapshot(&snapshot)?;
        }
        Ok(())
    }

    /// Reads every remaining snapshot, backup and volume.
    pub(super) fn verify_everything(&mut self) -> anyhow::Result<()> {
        for snapshot in self.snapshots.clone() {
            self.clone_snapshot(&snapshot)?;
        }
        for backup in self.backups.clone() {
            self.restore_as_new(&backup)?;
        }
        let mut session = self.guest.lock();
        session.verify_all()?;
        session.disks.clear();
        Ok(())
    }
}

//! Copies images, and the disks that are not adopted, from the source's Glance to the cell.
//!
//! A disk is first [`export`]ed to a temporary image. That image and the cell's copy both carry the disk's [`version`], so
//! a repeated run continues with them only if the disk cannot have changed.

mod disk;
mod export;
#[cfg(test)]
mod tests;
mod transfer;
mod version;

use std::collections::BTreeSet;

use images::disk_copy;
use images::original::OriginalData;
use importer::{Action, Presence};
use serde_json::json;

pub use self::disk::{CopyError, Disk};
use self::export::Export;

use self::transfer::Transfer;
use crate::cell::{Cell, Run};
use crate::document::{Document, Inventory, ItemKind};
use crate::manifest::Manifest;
use crate::options::Options;
use crate::source::{Call, Source, THREADS_MAX, parallel_map};
use crate::translate::image::has_data;

/// The copies of one run. Each method can be repeated.
#[derive(Clone, Copy)]
pub struct Copier<'a> {
    /// The source.
    pub source: &'a Source,
    /// The cell.
    pub cell: &'a dyn Cell,
    /// The run.
    pub run: &'a Run,
    /// Receives lines of progress.
    pub report: &'a (dyn Fn(&str) + Sync),
}

impl Copier<'_> {
    /// Copies the missing data of the imported images. Returns the failures that concern only one image.
    pub fn copy_images(&self, inventory: &Inventory) -> Result<Vec<CopyError>, CopyError> {
        let complete = inventory.select(|document| document.kind == ItemKind::Image && has_data(&document.body));
        let options = Options::default();
        let manifest = Manifest::new(&complete, &options);
        let queued =
            manifest.check(self.cell)?.into_iter().filter(|(_, presence)| matches!(presence, Presence::Changed(_)));
        let queued: Vec<&Document> = queued.map(|(entry, _)| entry.document).collect();
        let failures = parallel_map(&queued, |image| {
            let label = format!("{} {:?}", image.key(), image.name());
            let transfer =
                Transfer { label: &label, image: &image.body, target: &image.id, expected: OriginalData::default() };
            match transfer.run(self) {
                Err(error @ CopyError::Failed { .. }) => Ok(Some(error)),
                result => result.map(|()| None),
            }
        })?;
        Ok(failures.into_iter().flatten().collect())
    }

    /// Fails if the cell would refuse a copy, or the source a temporary volume. It only reads. Returns a warning if the copies
    /// may not fit: no API shows how much of a disk is in use.
    pub fn check(&self, disks: &[Disk]) -> Result<Option<String>, CopyError> {
        let sizes = parallel_map(disks, |disk| disk.read_gib(self.source))?;
        let total_gib: i64 = sizes.iter().sum();
        let mut planned = Inventory::default();
        let mut clone_sizes = Vec::new();
        for (disk, gib) in disks.iter().zip(sizes) {
            let mut copy = describe_copy(disk, "", "");
            copy.body["name"] = disk.to_string().into();
            copy.body["planned_gib"] = gib.into();
            copy.body["total_gib"] = total_gib.into();
            planned.insert(copy);
            clone_sizes.extend((!disk.is_root()).then_some(gib));
        }
        let options = Options::default();
        let manifest = Manifest::new(&planned, &options);
        let mut may_overflow = false;
        for (entry, presence) in manifest.check(self.cell)? {
            may_overflow |= matches!(presence, Presence::Changed(_));
            if let Presence::Conflict(cause) = presence {
                return Err(CopyError::failed(entry.document.name(), cause));
            }
        }
        self.check_quota(clone_sizes)?;
        Ok(may_overflow
            .then(|| format!("the copies need up to {total_gib} GiB, and the cell's image storage has less")))
    }

    /// Exports an empty volume of each type among `disks`, so that a source that cannot do so fails before the downtime.
    pub fn rehearse(&self, disks: &[Disk]) -> Result<(), CopyError> {
        let mut types = BTreeSet::new();
        for disk in disks.iter().filter(|disk| matches!(disk, Disk::Volume { .. })) {
            let volume_type = disk.read(self.source)?.unwrap_or_default()["volume_type"].take();
            if types.insert(volume_type.to_string()) {
                (self.report)(&format!("{disk}: exporting an empty volume of its type"));
                export::rehearse(self.source, disk, &volume_type)?;
            }
        }
        Ok(())
    }

    /// Fails if the quota of the administrator's project is too small for clones of these sizes.
    fn check_quota(&self, mut sizes: Vec<i64>) -> Result<(), CopyError> {
        if sizes.is_empty() {
            return Ok(());
        }
        sizes.sort_unstable();
        let concurrent = sizes.into_iter().rev().take(THREADS_MAX);
        let project = self.source.project_id();
        let quota = self.source.get(Call::volume("os-quota-sets").segment(project).query("usage", true))?;
        for (name, needed) in
            [("volumes", concurrent.clone().map(|_| 1).sum::<i64>()), ("gigabytes", concurrent.sum::<i64>())]
        {
            let entry = &quota["quota_set"][name];
            let total = needed + entry["in_use"].as_i64().unwrap_or_default();
            if entry["limit"].as_i64().is_some_and(|limit| (0..total).contains(&limit)) {
                let cause = format!(
                    "their clones exceed a quota. In the source, run `openstack quota set --{name} {total} {project}`"
                );
                return Err(CopyError::failed("the volumes", cause));
            }
        }
        Ok(())
    }

    /// Copies the disks, whose servers must be stopped. `attempt` identifies the cutover, and changes with a rollback.
    pub fn copy_disks(&self, disks: &[Disk], attempt: &str) -> Result<(), CopyError> {
        let distinct = Vec::from_iter(disks.iter().collect::<BTreeSet<_>>());
        parallel_map(&distinct, |disk| self.copy_disk(disk, attempt)).map(drop)
    }

    /// Deletes the temporary images and volumes that a killed run has left in the source.
    pub fn clean_source(&self, disks: &[Disk]) -> Result<(), CopyError> {
        parallel_map(disks, |disk| export::clean(self.source, disk, None)).map(drop)
    }

    /// Releases the cell's copies that no server or volume has claimed.
    pub fn discard(&self, disks: &[Disk]) -> Result<(), CopyError> {
        self.apply(Action::Withdraw, &disks.iter().map(|disk| describe_copy(disk, "", "")).collect())
    }

    fn copy_disk(&self, disk: &Disk, attempt: &str) -> Result<(), CopyError> {
        let state = version::read(self.source, disk, attempt)?;
        // Of a disk that was deleted in the source, this cutover's copy is all that remains.
        let wanted = state.as_ref().map_or_else(|| version::derive_prefix(attempt), |state| state.version.clone());
        if !self.has_copy(disk, &wanted)? {
            let state =
                state.ok_or_else(|| CopyError::failed(disk, "it was deleted in the source. Roll the cutover back"))?;
            let export = Export { source: self.source, disk, state: &state };
            export::clean(self.source, disk, Some(&state.version))?;
            match self.export_and_transfer(&export, "qcow2") {
                // qcow2 omits unused blocks. But Cinder probes the format of a volume that it converts, and so fails on one
                // that its guest has encrypted. Nova chooses the format itself, and just gets a second attempt.
                Err(error @ CopyError::Failed { .. }) => {
                    (self.report)(&format!("{error}. Trying once more"));
                    export::clean(self.source, disk, None)?;
                    self.export_and_transfer(&export, "raw")?;
                }
                result => result?,
            }
            if version::read(self.source, disk, attempt)?.is_some_and(|after| after.version != state.version) {
                return Err(CopyError::failed(disk, "it was used in the source during the copy. Repeat the cutover"));
            }
        }
        export::clean(self.source, disk, None)
    }

    fn export_and_transfer(&self, export: &Export<'_>, format: &str) -> Result<(), CopyError> {
        let Export { disk, state, .. } = *export;
        let id = disk.id().parse().map_err(|_| CopyError::failed(disk, "its id is not a UUID"))?;
        (self.report)(&format!("{disk}: the source writes it to a temporary image"));
        let image = export.produce(format)?;
        if image["size"] == 0 {
            return Err(CopyError::failed(
                disk,
                "the source has written an empty image. Check that its driver supports snapshots, or roll back",
            ));
        }
        let copy = describe_copy(disk, &state.version, image["disk_format"].as_str().unwrap_or_default());
        self.apply(Action::Create, &Inventory::from_iter([copy]))?;
        let expected = OriginalData {
            // Cinder would also unpack a disk image that the guest has written to its volume.
            virtual_bytes: state.gib.map(|gib| gib << 30),
            disk_version: Some(state.version.clone()),
            ..OriginalData::default()
        };
        Transfer { label: &disk.to_string(), image: &image, target: &disk_copy::image_id(id).to_string(), expected }
            .run(self)
    }

    fn has_copy(&self, disk: &Disk, version: &str) -> Result<bool, CopyError> {
        let copy = Inventory::from_iter([describe_copy(disk, version, "")]);
        let options = Options::default();
        let manifest = Manifest::new(&copy, &options);
        Ok(matches!(manifest.check(self.cell)?[..], [(_, Presence::Present)]))
    }

    fn apply(&self, action: Action, copies: &Inventory) -> Result<(), CopyError> {
        let options = Options::default();
        let manifest = Manifest::new(copies, &options);
        if let Some(refusal) = manifest.findings.refusals().next() {
            return Err(CopyError::failed(&refusal.key.id, &refusal.text));
        }
        match manifest.apply(self.cell, self.run, action, &|_, _| {})?.first() {
            Some(failure) => Err(CopyError::failed(&failure.key.id, &failure.error)),
            None => Ok(()),
        }
    }
}

fn describe_copy(disk: &Disk, version: &str, format: &str) -> Document {
    let body = json!({"disk": disk.id(), "version": version, "disk_format": format});
    Document { kind: ItemKind::DiskCopy, id: disk.id().to_owned(), project: None, body }
}

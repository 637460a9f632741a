//! Disk changes when a guest is reconfigured: rebuild, grow, or revert to the pre-resize disk.

use std::sync::Arc;

use driver::{DiskChange, GuestId, GuestSpec, ImageSource, Volume};
use node_storage::{commit_file, overlay_bytes};
use qemu::files::{remove_synced, rename_synced};
use qemu::{Context, Result};

use crate::guest::guests::Guests;
use crate::guest::local_disks::LocalDisks;
use crate::guest::{disk_header, retained};

impl Guests {
    pub(crate) async fn reconfigure(
        self: &Arc<Self>,
        spec: &GuestSpec,
        change: &DiskChange,
        retain_as: Option<GuestId>,
        images: &dyn ImageSource,
    ) -> Result<()> {
        let dir = self.layout.guest(spec.id);
        // The guest is stopped, and may have another claim now.
        remove_synced(&dir.join(super::pinning::RECORD))?;
        // A resize changes its devices, even if it stays stopped.
        self.reserve_devices(spec.id, &spec.assignment).await?;
        // Each rescue begins with a fresh disk.
        remove_synced(&dir.rescue_disk())?;
        let local = LocalDisks { storage: &self.storage, dir: &dir };
        match change {
            DiskChange::Unchanged => self.firmware.roll_back_variables(spec),
            DiskChange::Rebuild(root) => self.rebuild(spec, root.as_deref(), retain_as, images).await,
            DiskChange::RecreateLocal => {
                if let Some(owner) = retain_as {
                    retained::set_aside(self, spec.id, owner)?;
                }
                local.remove()?;
                self.firmware.roll_back_variables(spec)
            }
            DiskChange::Grow => {
                local.resize(spec).await?;
                for volume in spec.volumes.iter().filter(|volume| volume.is_server_disk) {
                    if volume.is_local() {
                        self.storage.layers.retain_pre_resize(volume.id, volume.gib << 30).await?;
                    }
                    self.grow(None, &volume.location(), volume.gib).await?;
                }
                if spec.has_disk() { self.grow_disk(spec).await } else { Ok(()) }
            }
            DiskChange::Revert => {
                local.revert(spec).await?;
                for volume in spec.volumes.iter().filter(|volume| volume.is_server_disk && volume.is_local()) {
                    self.storage.layers.revert_resize(volume.id, volume.gib << 30).await?;
                }
                if !dir.pre_resize_disk().exists() {
                    return Ok(());
                }
                rename_synced(&dir.pre_resize_disk(), &dir.disk()).context("cannot restore the guest's pre-resize disk")
            }
        }
    }

    async fn rebuild(
        self: &Arc<Self>,
        spec: &GuestSpec,
        root: Option<&Volume>,
        retain_as: Option<GuestId>,
        images: &dyn ImageSource,
    ) -> Result<()> {
        // Remove nothing before its replacement is on this node.
        let image = root.and_then(|root| root.image.as_ref()).or(spec.has_disk().then_some(&spec.image));
        if let Some(image) = image {
            self.storage.ensure_image(image, images).await?;
        }
        self.firmware.stage_variables(spec).await?;
        if let Some(root) = root {
            self.storage.at(&root.location()).remove(root.id).await?;
            self.storage.backend(root).ensure(root, images).await?;
        }
        if let Some(owner) = retain_as {
            retained::set_aside(self, spec.id, owner)?;
        }
        let dir = self.layout.guest(spec.id);
        LocalDisks { storage: &self.storage, dir: &dir }.remove()?;
        // Another OS may need different hardware.
        for file in [dir.disk(), dir.pre_resize_disk(), dir.nvram(), dir.hardware()] {
            remove_synced(&file)?;
        }
        // Without a record, it would get its previous machine from the cell.
        self.fresh_hardware(spec, &super::hardware::wanted(spec)?).await?.write(&dir)?;
        self.firmware.commit_variables(spec)
    }

    async fn grow_disk(&self, spec: &GuestSpec) -> Result<()> {
        let dir = self.layout.guest(spec.id);
        let bytes = overlay_bytes(&spec.image, spec.disk_gib)?;
        let img = self.storage.img.reading(disk_header::check_root(&dir, &dir.disk())?);
        if img.virtual_bytes(&dir.disk()).await? >= bytes {
            return Ok(());
        }
        let fresh = dir.join("earlier.new");
        self.storage.copy_idle_file(&dir.disk(), &fresh).await?;
        commit_file(&fresh, &dir.pre_resize_disk())?;
        img.grow_volume(&dir.disk(), bytes).await
    }
}

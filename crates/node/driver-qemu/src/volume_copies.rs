//! Copies of volumes: other volumes of this node, and files for images.
//!
//! A copy is point-in-time. If a guest is writing to the volume, its QEMU makes the copy with copy-before-write.
//! Otherwise the file is copied, and the agent ensures that nothing else touches the volume meanwhile. File systems
//! with reflinks share the blocks.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use driver::{DriverError, GuestId, ImageFormat, ImageSource, Volume, VolumeId, VolumeLocation};

use crate::disk::{commit_file, spawn_error};
use crate::drive::Drive;
use crate::guests::Guests;
use crate::layout::io_error;
use crate::plug::AttachState;
use crate::space::check_exported;
use crate::volume_data::{bytes_of, lost};

/// The program that copies files.
const COPY: &str = "cp";

impl Guests {
    pub(crate) async fn copy_volume(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        from: &VolumeLocation,
        to: &Volume,
    ) -> Result<(), DriverError> {
        if let Some(source) = &to.exporter {
            return self.receive_volume(to.id, source).await;
        }
        match (&from.pool, &to.pool) {
            (Some(source_pool), Some(pool)) => return self.copy_in_pool((source_pool, from.volume), to, pool).await,
            (None, Some(pool)) => return self.copy_to_pool(from.volume, to, pool).await,
            (Some(_) | None, None) => {}
        }
        let path = self.layout.volume_disk(to.id);
        if !to.fresh {
            self.reclaim(to.id, u64::MAX).await?;
        } else if path.exists() {
            return Ok(());
        }
        let cannot = |error: std::io::Error| io_error("cannot copy the volume", &error);
        let (fresh, bytes) = (path.with_extension("new"), bytes_of(to.gib)?);
        std::fs::create_dir_all(self.layout.volume(to.id)).map_err(cannot)?;
        match &from.pool {
            Some(pool) => self.copy_from_pool(from.volume, pool, &fresh).await?,
            None => self.write_volume(guest, from.volume, &fresh).await?,
        }
        if self.tools.volume_bytes(&fresh).await? < bytes {
            self.tools.grow_volume(&fresh, bytes).await?;
        }
        commit_file(&fresh, &path)?;
        File::open(self.layout.volumes()).and_then(|dir| dir.sync_all()).map_err(cannot)
    }

    pub(crate) async fn export_volume(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        data: &VolumeLocation,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        let volume = data.volume;
        if let Some(pool) = &data.pool {
            let _space = self.reserve_export(self.extent_in_pool(volume, pool).await?, (format, 1))?;
            self.export_from_pool(volume, pool, format, into).await?;
        } else {
            let disk =
                Some(self.layout.volume_disk(volume)).filter(|disk| disk.exists()).ok_or_else(|| lost(volume))?;
            let copies = 1 + u64::from(conversion(format).is_some());
            let _space = self.reserve_export(self.tools.extent(&disk).await?, (format, copies))?;
            self.export_as(format, into, async |copy| self.write_volume(guest, volume, copy).await).await?;
        }
        check_exported(into)
    }

    pub(crate) async fn export_unallocated(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        let bytes = bytes_of(volume.gib)?;
        let write = async |copy: &Path| {
            let Some(image) = &volume.image else { return self.tools.create_empty(copy, bytes).await };
            self.copy(image, images, copy).await?;
            self.tools.grow_volume(copy, bytes).await
        };
        self.export_as(format, into, write).await
    }

    /// Creates a file of this format at `into`, from the qcow2 file that `write` writes to the path passed to it.
    async fn export_as(
        &self,
        format: ImageFormat,
        into: &Path,
        write: impl AsyncFnOnce(&Path) -> Result<(), DriverError>,
    ) -> Result<(), DriverError> {
        let Some(arguments) = conversion(format) else { return write(into).await };
        let copy = into.with_extension("qcow2");
        let written = async {
            write(&copy).await?;
            let arguments = ["convert", "-q", "-f", "qcow2"].iter().chain(arguments).map(|word| (*word).to_owned());
            self.tools.image_tool("cannot export the volume", arguments.collect(), &[&copy, into]).await.map(drop)
        };
        let written = written.await;
        let _may_not_exist = std::fs::remove_file(&copy);
        written
    }

    /// Writes a point-in-time copy of a volume to `into`, as a qcow2 file without a backing file.
    async fn write_volume(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        volume: VolumeId,
        into: &Path,
    ) -> Result<(), DriverError> {
        let running = match guest {
            Some(guest) => self.find_running(guest).await?,
            None => None,
        };
        if let Some(running) = running
            && let AttachState::Attached(_) = running.attach_state(Drive(volume)).await?
        {
            self.check_space_for_copy(volume)?;
            let (node, bytes) = running.stored(Drive(volume)).await?;
            self.tools.create_empty(into, bytes).await?;
            return running.export(&node, into).await;
        }
        if let Some(exporter) = self.exporter(volume).await? {
            self.check_space_for_copy(volume)?;
            let (top, bytes) = exporter.size(Drive(volume)).await?;
            self.tools.create_empty(into, bytes).await?;
            return exporter.export(&top, into).await;
        }
        self.copy_file(volume, into).await
    }

    fn check_space_for_copy(&self, volume: VolumeId) -> Result<(), DriverError> {
        let file = std::fs::metadata(self.layout.volume_disk(volume)).map_err(|_| lost(volume))?;
        self.check_space_for_volume(file.blocks() * 512)
    }

    /// Writes an unattached volume to `into`.
    pub(crate) async fn copy_file(&self, volume: VolumeId, into: &Path) -> Result<(), DriverError> {
        self.check_space_for_copy(volume)?;
        let path = self.layout.volume_disk(volume);
        // Refuses a volume that is open elsewhere or damaged.
        self.tools.volume_bytes(&path).await?;
        self.tools.check_volume(&path).await?;
        self.copy_idle_file(&path, into).await
    }

    /// Copies a file that has no writer.
    pub(crate) async fn copy_idle_file(&self, from: &Path, into: &Path) -> Result<(), DriverError> {
        let mut command = tokio::process::Command::new(COPY);
        command.args(["--reflink=auto", "--sparse=auto", "--"]).args([from, into]);
        command.env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.map_err(|error| spawn_error(Path::new(COPY), &error))?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if stderr.contains("No space left on device") {
            return Err(DriverError::Refused("cannot copy the disk: no space left on the node's disk".into()));
        }
        Err(DriverError::Failed(format!("cannot copy the disk: {stderr}")))
    }
}

/// The `qemu-img convert` options for a format; `None`: volumes are already stored in it.
pub(crate) fn conversion(format: ImageFormat) -> Option<&'static [&'static str]> {
    match format {
        ImageFormat::Qcow2 => None,
        ImageFormat::Raw | ImageFormat::Iso => Some(&["-O", "raw"]),
        ImageFormat::Vmdk => Some(&["-O", "vmdk", "-o", "subformat=streamOptimized"]),
        // Otherwise the size is rounded to a CHS geometry.
        ImageFormat::Vhd => Some(&["-O", "vpc", "-o", "force_size=on"]),
        ImageFormat::Vhdx => Some(&["-O", "vhdx"]),
        ImageFormat::Vdi => Some(&["-O", "vdi"]),
    }
}

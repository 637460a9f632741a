//! Copies of volumes: other volumes of this node, and files for images.
//!
//! A copy is of one moment. Where a guest writes to the volume, its QEMU makes the copy and keeps aside what is overwritten meanwhile.
//! Else the file is copied: nothing else is done to the volume then, which the agent sees to. File systems that can share the
//! blocks of both do.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use driver::{Data, DriverError, GuestId, ImageFormat, ImageSource, Volume, VolumeId};

use crate::disk::{keep, missing};
use crate::drive::Drive;
use crate::guests::Guests;
use crate::layout::failed;
use crate::plug::Plugged;
use crate::space::check_exported;
use crate::volume_data::{bytes_of, lost};

/// The program that copies files.
const COPY: &str = "cp";

impl Guests {
    pub(crate) async fn copy_volume(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        from: &Data,
        to: &Volume,
    ) -> Result<(), DriverError> {
        if let Some(source) = &to.lender {
            return self.receive_volume(to.id, source).await;
        }
        match (&from.pool, &to.pool) {
            (Some(there), Some(pool)) => return self.copy_in_pool((there, from.volume), to, pool).await,
            (None, Some(pool)) => return self.bring_to_pool(from.volume, to, pool).await,
            (Some(_) | None, None) => {}
        }
        let path = self.layout.volume_disk(to.id);
        if !to.fresh {
            self.reclaim(to.id, u64::MAX).await?;
        } else if path.exists() {
            return Ok(());
        }
        let cannot = |error: std::io::Error| failed("cannot copy the volume", &error);
        let (fresh, bytes) = (path.with_extension("new"), bytes_of(to.gib)?);
        std::fs::create_dir_all(self.layout.volume(to.id)).map_err(cannot)?;
        match &from.pool {
            Some(pool) => self.bring_from_pool(from.volume, pool, &fresh).await?,
            None => self.write_volume(guest, from.volume, &fresh).await?,
        }
        if self.tools.volume_bytes(&fresh).await? < bytes {
            self.tools.grow_volume(&fresh, bytes).await?;
        }
        keep(&fresh, &path)?;
        File::open(self.layout.volumes()).and_then(|dir| dir.sync_all()).map_err(cannot)
    }

    pub(crate) async fn export_volume(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        data: &Data,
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

    pub(crate) async fn export_unmade(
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

    /// Makes a file of this format at `into`, of the qcow2 file that `write` writes where it is told to.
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

    /// Writes a volume as it is at one moment to `into`, as a qcow2 file that stands alone.
    async fn write_volume(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        volume: VolumeId,
        into: &Path,
    ) -> Result<(), DriverError> {
        let running = match guest {
            Some(guest) => self.look(guest).await?,
            None => None,
        };
        if let Some(running) = running
            && let Plugged::Yes(_) = running.plugged(Drive(volume)).await?
        {
            self.room_for_copy(volume)?;
            let (node, bytes) = running.stored(Drive(volume)).await?;
            self.tools.create_empty(into, bytes).await?;
            return running.export(&node, into).await;
        }
        if let Some(lender) = self.lender(volume).await? {
            self.room_for_copy(volume)?;
            let (top, bytes) = lender.size(Drive(volume)).await?;
            self.tools.create_empty(into, bytes).await?;
            return lender.export(&top, into).await;
        }
        self.copy_file(volume, into).await
    }

    fn room_for_copy(&self, volume: VolumeId) -> Result<(), DriverError> {
        let file = std::fs::metadata(self.layout.volume_disk(volume)).map_err(|_| lost(volume))?;
        self.room_for_volume(file.blocks() * 512)
    }

    /// Writes a volume that no guest has to `into`.
    pub(crate) async fn copy_file(&self, volume: VolumeId, into: &Path) -> Result<(), DriverError> {
        self.room_for_copy(volume)?;
        let path = self.layout.volume_disk(volume);
        // Refuses a volume that is open elsewhere or damaged.
        self.tools.volume_bytes(&path).await?;
        self.tools.check_volume(&path).await?;
        self.copy_whole(&path, into).await
    }

    /// Copies a file that nobody writes to.
    pub(crate) async fn copy_whole(&self, from: &Path, into: &Path) -> Result<(), DriverError> {
        let mut command = tokio::process::Command::new(COPY);
        command.args(["--reflink=auto", "--sparse=auto", "--"]).args([from, into]);
        command.env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.map_err(|error| missing(Path::new(COPY), &error))?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if said.contains("No space left on device") {
            return Err(DriverError::Refused("cannot copy the disk: no space left on the node's disk".into()));
        }
        Err(DriverError::Failed(format!("cannot copy the disk: {said}")))
    }
}

/// What tells `qemu-img convert` of a format; `None`: volumes are kept in it.
pub(crate) fn conversion(format: ImageFormat) -> Option<&'static [&'static str]> {
    match format {
        ImageFormat::Qcow2 => None,
        ImageFormat::Raw | ImageFormat::Iso => Some(&["-O", "raw"]),
        ImageFormat::Vmdk => Some(&["-O", "vmdk", "-o", "subformat=streamOptimized"]),
        // Else the size is rounded to what old disks can have.
        ImageFormat::Vhd => Some(&["-O", "vpc", "-o", "force_size=on"]),
        ImageFormat::Vhdx => Some(&["-O", "vhdx"]),
        ImageFormat::Vdi => Some(&["-O", "vdi"]),
    }
}

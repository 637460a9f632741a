//! The data of volumes: one qcow2 file each, which appears atomically, by a rename.
//!
//! A volume created from an image has a full copy of it, unlike a guest's root disk, which is an overlay on the cached
//! image. A volume outlives its guests, and often the image's record in the cloud: a damaged or lost cache file could
//! then not be fetched again, and the volume would be lost with it. The copy runs in the same confinement as
//! conversions.
//!
//! Data is never created a second time. Before a volume is attached, its file is checked: QEMU would read zeros from a
//! truncated file, and the guest would overwrite data that could still be recovered. QEMU locks a file that a guest has
//! open, and the tools here refuse to touch it.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use driver::{DriverError, ImageRef, ImageSource, Volume, VolumeId, VolumeLocation};
use serde::Deserialize;

use crate::argv::format_name;
use crate::convert::convert;
use crate::disk::{Info, Tools, commit_file, spawn_error};
use crate::guests::Guests;
use crate::host::free_bytes;
use crate::images::FREE_BYTES_MIN;
use crate::layout::io_error;
use crate::pools::too_small;

/// The exit code of `qemu-img check` for harmless leaked clusters, which a killed QEMU leaves.
const ONLY_LEAKS: i32 = 3;
/// The qcow2 cluster size of volumes.
const CLUSTER_BYTES: u64 = 64 << 10;

impl Guests {
    /// Creates the data of a fresh volume, and refuses a volume whose data is missing.
    pub(crate) async fn ensure_data(&self, volume: &Volume, images: &dyn ImageSource) -> Result<(), DriverError> {
        if volume.exporter.is_some() {
            self.enable_fast_keepalive();
            return self.layout.write_remote_volume(volume);
        }
        if let Some(pool) = &volume.pool {
            return self.ensure_in_pool(volume, pool, images).await;
        }
        let path = self.layout.volume_disk(volume.id);
        if path.exists() {
            return Ok(());
        }
        if !volume.fresh {
            return Err(lost(volume.id));
        }
        let cannot = |error: std::io::Error| io_error("cannot create the volume", &error);
        let fresh = path.with_extension("new");
        let bytes = bytes_of(volume.gib)?;
        let image = volume.image.as_ref().filter(|_| volume.copy_of.is_none());
        self.check_space_for_volume(image.map_or(0, |image| image.size_bytes))?;
        std::fs::create_dir_all(self.layout.volume(volume.id)).map_err(cannot)?;
        match image {
            None if let Some(source) = volume.copy_of => self.copy_file(source, &fresh).await?,
            None => self.tools.create_empty(&fresh, bytes).await?,
            Some(image) if image.virtual_size_bytes > bytes => {
                return Err(too_small(volume, image.virtual_size_bytes));
            }
            Some(image) => self.copy(image, images, &fresh).await?,
        }
        self.encrypt(volume, &fresh, image.is_none()).await?;
        if self.tools.volume_bytes(&fresh).await? < bytes {
            self.tools.grow_volume(&fresh, bytes).await?;
        }
        commit_file(&fresh, &path)?;
        File::open(self.layout.volumes()).and_then(|dir| dir.sync_all()).map_err(cannot)
    }

    /// Called before an NBD connection is opened. Only a node with its own networks manages its host's network settings.
    pub(crate) fn enable_fast_keepalive(&self) {
        if self.net.serves_metadata() {
            crate::keepalive::shorten_idle_time();
        }
    }

    /// Encrypts a new volume's initial content in the qcow2 file `path`, if required.
    pub(crate) async fn encrypt(&self, volume: &Volume, path: &Path, is_empty: bool) -> Result<(), DriverError> {
        let Some(encryption) = volume.encryption.filter(|encryption| encryption.encrypts_source) else { return Ok(()) };
        self.tools.encrypt(path, bytes_of(volume.gib)?, (encryption, &self.keys.get(volume.id)?), is_empty).await
    }

    /// Ensures that an unattached volume's data is intact and has the described size, and stores its limits.
    pub(crate) async fn check_data(&self, volume: &Volume) -> Result<(), DriverError> {
        if volume.exporter.is_some() {
            self.enable_fast_keepalive();
            self.layout.write_remote_volume(volume)?;
            return self.layout.write_volume_limits(volume);
        }
        if let Some(pool) = &volume.pool {
            return self.check_in_pool(volume, pool).await;
        }
        let path = self.layout.volume_disk(volume.id);
        let (found, wanted) = (self.check_file(volume.id).await?, bytes_of(volume.gib)?);
        self.layout.write_volume_limits(volume)?;
        if found < wanted { self.tools.grow_volume(&path, wanted).await } else { Ok(()) }
    }

    /// Returns the size of an unattached local volume, or refuses it if it is damaged or missing.
    pub(crate) async fn check_file(&self, volume: VolumeId) -> Result<u64, DriverError> {
        let path = self.layout.volume_disk(volume);
        if !path.exists() {
            return Err(lost(volume));
        }
        let bytes = self.tools.volume_bytes(&path).await?;
        self.tools.check_volume(&path).await.map(|()| bytes)
    }

    /// Extends a volume that no local guest uses to at least this size.
    pub(crate) async fn grow_data(self: &Arc<Self>, data: &VolumeLocation, gib: u64) -> Result<(), DriverError> {
        if let Some(pool) = &data.pool {
            return self.grow_in_pool(data.volume, pool, gib).await;
        }
        let (path, bytes) = (self.layout.volume_disk(data.volume), bytes_of(gib)?);
        if !path.exists() {
            return Err(lost(data.volume));
        }
        if let Some(exporter) = self.exporter(data.volume).await? {
            return self.grow_exported(&exporter, data.volume, bytes).await;
        }
        if self.tools.volume_bytes(&path).await? >= bytes {
            return Ok(());
        }
        self.tools.grow_volume(&path, bytes).await
    }

    /// Removes a volume, damaged or not, unless a guest has it open.
    pub(crate) async fn remove_data(self: &Arc<Self>, data: &VolumeLocation) -> Result<(), DriverError> {
        let volume = data.volume;
        if let Some(pool) = &data.pool {
            return self.remove_from_pool(volume, pool).await;
        }
        self.reclaim(volume, u64::MAX).await?;
        let path = self.layout.volume_disk(volume);
        if path.exists()
            && let Err(error @ DriverError::Failed(_)) = self.tools.volume_bytes(&path).await
        {
            return Err(error);
        }
        let cannot = |error: std::io::Error| io_error("cannot remove the volume", &error);
        match std::fs::remove_dir_all(self.layout.volume(volume)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(cannot(error)),
            Ok(()) | Err(_) => {}
        }
        File::open(self.layout.volumes()).and_then(|dir| dir.sync_all()).map_err(cannot)
    }

    /// Writes the image's disk to `fresh`.
    pub(crate) async fn copy(
        &self,
        image: &ImageRef,
        images: &dyn ImageSource,
        fresh: &Path,
    ) -> Result<(), DriverError> {
        let cannot = |error: std::io::Error| io_error("cannot copy the image", &error);
        let base = self.images.ensure(image, images, &self.tools).await?;
        // The cache may evict the image once it is open, but must not evict it earlier to make space for this copy.
        let lock = self.images.try_lock(&image.sha256);
        let open = File::open(&base).map_err(cannot)?;
        self.check_space_for_volume(open.metadata().map_err(cannot)?.blocks() * 512)?;
        drop(lock);
        let from = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
        let free = free_bytes(self.layout.root()).map_err(cannot)?.saturating_sub(FREE_BYTES_MIN);
        let format = format_name(image.format);
        convert(&self.tools.qemu_img, format, image.virtual_size_bytes, &from, fresh, free).await
    }

    /// Refuses a volume with this many bytes of content if it would fill the node's disk. Like guests' disks, volumes
    /// are thin-provisioned.
    pub(crate) fn check_space_for_volume(&self, bytes: u64) -> Result<(), DriverError> {
        if self.ensure_free_space(bytes.saturating_add(FREE_BYTES_MIN))? {
            return Ok(());
        }
        Err(DriverError::Refused(format!(
            "no space left on the node's disk: the volume takes {} MiB at first, and {} MiB must stay free",
            bytes >> 20,
            FREE_BYTES_MIN >> 20
        )))
    }
}

impl Tools {
    /// The virtual size of a volume. Refuses an invalid file; a file that a guest has open is a retryable failure.
    pub(crate) async fn volume_bytes(&self, path: &Path) -> Result<u64, DriverError> {
        let arguments = ["info", "-f", "qcow2", "--output=json"].map(String::from);
        let info = match self.image_tool("the volume is damaged", arguments.into(), &[path]).await {
            Err(DriverError::Refused(text)) if text.contains(" lock") => {
                return Err(DriverError::Failed("a guest still has the volume open".into()));
            }
            info => Info::read(&info?)?,
        };
        if info.has_external_files() {
            return Err(DriverError::Refused("the volume is damaged: it refers to another file".into()));
        }
        Ok(info.virtual_size)
    }

    pub(crate) async fn grow_volume(&self, path: &Path, bytes: u64) -> Result<(), DriverError> {
        let arguments = ["resize", "-q", "-f", "qcow2"].map(String::from).to_vec();
        let size = bytes.to_string();
        self.image_tool("cannot extend the volume", arguments, &[path, Path::new(&size)]).await.map(drop)
    }

    /// Refuses a volume with missing clusters. Takes about half a second per 100 GiB written.
    pub(crate) async fn check_volume(&self, path: &Path) -> Result<(), DriverError> {
        let mut command = tokio::process::Command::new(&self.qemu_img);
        command.args(["check", "-f", "qcow2", "--output=json"]).arg(path);
        // It would list each damaged cluster on stderr, and there may be millions.
        command.stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.map_err(|error| spawn_error(&self.qemu_img, &error))?;
        let length = std::fs::metadata(path).map_err(|error| io_error("cannot inspect the volume", &error))?.len();
        let is_sound = output.status.success() || output.status.code() == Some(ONLY_LEAKS);
        let end = serde_json::from_slice(&output.stdout).map_or(u64::MAX, |CheckReport { end }| end);
        // `qemu-img` reads zeros past the end of a file, so it finds nothing wrong if the cluster tables are truncated.
        // The last cluster may be partly written.
        if is_sound && end < length.saturating_add(CLUSTER_BYTES) {
            return Ok(());
        }
        let path = path.display();
        Err(DriverError::Refused(format!("the volume is damaged: `qemu-img check {path}` says more, on its node")))
    }
}

/// The output of `qemu-img check` for a volume.
#[derive(Deserialize)]
struct CheckReport {
    /// The end offset of its last cluster.
    #[serde(rename = "image-end-offset")]
    end: u64,
}

pub(crate) fn bytes_of(gib: u64) -> Result<u64, DriverError> {
    let bytes = gib.checked_mul(1 << 30).filter(|bytes| *bytes > 0 && i64::try_from(*bytes).is_ok());
    bytes.ok_or_else(|| DriverError::Refused(format!("a volume cannot have {gib} GiB")))
}

pub(crate) fn lost(volume: VolumeId) -> DriverError {
    DriverError::Refused(format!("the data of the volume {volume} is not on this node"))
}

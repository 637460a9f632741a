//! The data of volumes: one qcow2 file each, which comes into being whole, by a rename.
//!
//! A volume that starts from an image has a copy of it, unlike a guest's root disk, which lies over the image in the cache. A
//! volume outlives its guests, and often the image's record in the cloud: a damaged or lost file of the cache could then not be
//! fetched again, and the volume would be lost with it. The copy is made in the same confinement as conversions.
//!
//! Data is never made a second time. Before a guest gets a volume, its file is checked: QEMU would read zeros where one was cut
//! off, and the guest would write over what can still be saved. A file that a guest has open is locked by QEMU, and the tools here
//! refuse to touch it.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use driver::{Data, DriverError, ImageRef, ImageSource, Volume, VolumeId};
use serde::Deserialize;

use crate::argv::format_name;
use crate::convert::convert;
use crate::disk::{Info, Tools, keep, missing};
use crate::guests::Guests;
use crate::host::free_bytes;
use crate::images::FREE_BYTES_MIN;
use crate::layout::failed;
use crate::pools::too_small;

/// What `qemu-img check` answers if clusters are lost to nobody's harm: a QEMU that was killed leaves some.
const ONLY_LEAKS: i32 = 3;
/// Volumes consist of parts of this size.
const CLUSTER_BYTES: u64 = 64 << 10;

impl Guests {
    /// Makes the data of a volume that has none yet, and refuses one that should have some and has not.
    pub(crate) async fn ensure_data(&self, volume: &Volume, images: &dyn ImageSource) -> Result<(), DriverError> {
        if volume.lender.is_some() {
            self.expect_silent_peers();
            return self.layout.keep_elsewhere(volume);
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
        let cannot = |error: std::io::Error| failed("cannot make the volume", &error);
        let fresh = path.with_extension("new");
        let bytes = bytes_of(volume.gib)?;
        let image = volume.image.as_ref().filter(|_| volume.copy_of.is_none());
        self.room_for_volume(image.map_or(0, |image| image.size_bytes))?;
        std::fs::create_dir_all(self.layout.volume(volume.id)).map_err(cannot)?;
        match image {
            None if let Some(source) = volume.copy_of => self.copy_file(source, &fresh).await?,
            None => self.tools.create_empty(&fresh, bytes).await?,
            Some(image) if image.virtual_size_bytes > bytes => {
                return Err(too_small(volume, image.virtual_size_bytes));
            }
            Some(image) => self.copy(image, images, &fresh).await?,
        }
        self.seal(volume, &fresh, image.is_none()).await?;
        if self.tools.volume_bytes(&fresh).await? < bytes {
            self.tools.grow_volume(&fresh, bytes).await?;
        }
        keep(&fresh, &path)?;
        File::open(self.layout.volumes()).and_then(|dir| dir.sync_all()).map_err(cannot)
    }

    /// Called before an NBD connection is opened. Only a node with its own networks manages its host's network settings.
    pub(crate) fn expect_silent_peers(&self) {
        if self.net.serves_metadata() {
            crate::keepalive::shorten_idle_time();
        }
    }

    /// Encrypts what a new volume starts with, which is in the qcow2 file `path`, if it is to be.
    pub(crate) async fn seal(&self, volume: &Volume, path: &Path, is_empty: bool) -> Result<(), DriverError> {
        let Some(how) = volume.encryption.filter(|how| how.seals) else { return Ok(()) };
        self.tools.seal(path, bytes_of(volume.gib)?, (how, &self.keys.get(volume.id)?), is_empty).await
    }

    /// Makes sure that the data of a volume is whole, as large as described, and has its limits beside it. No guest has it.
    pub(crate) async fn check_data(&self, volume: &Volume) -> Result<(), DriverError> {
        if volume.lender.is_some() {
            self.expect_silent_peers();
            self.layout.keep_elsewhere(volume)?;
            return self.layout.keep_volume_limits(volume);
        }
        if let Some(pool) = &volume.pool {
            return self.check_in_pool(volume, pool).await;
        }
        let path = self.layout.volume_disk(volume.id);
        let (found, wanted) = (self.check_file(volume.id).await?, bytes_of(volume.gib)?);
        self.layout.keep_volume_limits(volume)?;
        if found < wanted { self.tools.grow_volume(&path, wanted).await } else { Ok(()) }
    }

    /// Refuses a volume of this node that is damaged or missing; its size. No guest has it.
    pub(crate) async fn check_file(&self, volume: VolumeId) -> Result<u64, DriverError> {
        let path = self.layout.volume_disk(volume);
        if !path.exists() {
            return Err(lost(volume));
        }
        let bytes = self.tools.volume_bytes(&path).await?;
        self.tools.check_volume(&path).await.map(|()| bytes)
    }

    /// Makes a volume that no guest of this node has at least as large as this.
    pub(crate) async fn grow_data(self: &Arc<Self>, data: &Data, gib: u64) -> Result<(), DriverError> {
        if let Some(pool) = &data.pool {
            return self.grow_in_pool(data.volume, pool, gib).await;
        }
        let (path, bytes) = (self.layout.volume_disk(data.volume), bytes_of(gib)?);
        if !path.exists() {
            return Err(lost(data.volume));
        }
        if let Some(lender) = self.lender(data.volume).await? {
            return self.grow_lent(&lender, data.volume, bytes).await;
        }
        if self.tools.volume_bytes(&path).await? >= bytes {
            return Ok(());
        }
        self.tools.grow_volume(&path, bytes).await
    }

    /// Removes a volume, damaged or not, unless a guest has it open.
    pub(crate) async fn remove_data(self: &Arc<Self>, data: &Data) -> Result<(), DriverError> {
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
        let cannot = |error: std::io::Error| failed("cannot remove the volume", &error);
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
        let cannot = |error: std::io::Error| failed("cannot copy the image", &error);
        let base = self.images.ensure(image, images, &self.tools).await?;
        // Once it is open, the cache may remove it; until then it must not, for this very copy.
        let turn = self.images.turn_of(&image.sha256);
        let open = File::open(&base).map_err(cannot)?;
        self.room_for_volume(open.metadata().map_err(cannot)?.blocks() * 512)?;
        drop(turn);
        let from = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
        let free = free_bytes(self.layout.root()).map_err(cannot)?.saturating_sub(FREE_BYTES_MIN);
        let format = format_name(image.format);
        convert(&self.tools.qemu_img, format, image.virtual_size_bytes, &from, fresh, free).await
    }

    /// Refuses a volume of so many bytes of content if the node's disk would be full then. Like guests' disks, volumes take room
    /// as they are written to.
    pub(crate) fn room_for_volume(&self, bytes: u64) -> Result<(), DriverError> {
        if self.make_room(bytes.saturating_add(FREE_BYTES_MIN))? {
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
    /// The size of a volume's disk. Refuses what is no such disk; one that a guest has open is a matter of time.
    pub(crate) async fn volume_bytes(&self, path: &Path) -> Result<u64, DriverError> {
        let arguments = ["info", "-f", "qcow2", "--output=json"].map(String::from);
        let info = match self.image_tool("the volume is damaged", arguments.into(), &[path]).await {
            Err(DriverError::Refused(text)) if text.contains(" lock") => {
                return Err(DriverError::Failed("a guest still has the volume open".into()));
            }
            info => Info::read(&info?)?,
        };
        if info.leans_on_others() {
            return Err(DriverError::Refused("the volume is damaged: it refers to another file".into()));
        }
        Ok(info.virtual_size)
    }

    pub(crate) async fn grow_volume(&self, path: &Path, bytes: u64) -> Result<(), DriverError> {
        let arguments = ["resize", "-q", "-f", "qcow2"].map(String::from).to_vec();
        let size = bytes.to_string();
        self.image_tool("cannot make the volume larger", arguments, &[path, Path::new(&size)]).await.map(drop)
    }

    /// Refuses a volume of which a part is missing. Takes about half a second for each 100 GiB that were written to.
    pub(crate) async fn check_volume(&self, path: &Path) -> Result<(), DriverError> {
        let mut command = tokio::process::Command::new(&self.qemu_img);
        command.args(["check", "-f", "qcow2", "--output=json"]).arg(path);
        // It would name each damaged cluster there: there may be millions.
        command.stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.map_err(|error| missing(&self.qemu_img, &error))?;
        let length = std::fs::metadata(path).map_err(|error| failed("cannot look at the volume", &error))?.len();
        let is_sound = output.status.success() || output.status.code() == Some(ONLY_LEAKS);
        let end = serde_json::from_slice(&output.stdout).map_or(u64::MAX, |Checked { end }| end);
        // The program takes what lies behind the end of a file for zeros, so it finds nothing wrong if the list of all parts is
        // cut off. The last part may be written in part.
        if is_sound && end < length.saturating_add(CLUSTER_BYTES) {
            return Ok(());
        }
        let path = path.display();
        Err(DriverError::Refused(format!("the volume is damaged: `qemu-img check {path}` says more, on its node")))
    }
}

/// What `qemu-img check` says of a volume.
#[derive(Deserialize)]
struct Checked {
    /// Where its last part ends.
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

//! Disk files, through `qemu-img`: overlays, checks of images and volumes, and export.
//!
//! Formats are always stated. An overlay refers to its image by a relative path, so the state directory may be
//! relocated; QEMU itself never follows that path (it inherits both files).

use std::path::{Path, PathBuf};

use driver::{DriverError, FailureCode, ImageFormat, ImageRef, Volume, VolumeId};
use qemu::files::rename_synced;
use qemu::tools::{Tools, run_tool};
use qemu::{Context, Result, failed, format_name, path_not_utf8, refused};
use serde::Deserialize;

use crate::verify::{DiskName, reports_failed_flush};

/// QEMU's disk image tool. It runs [confined](crate::confinement) to the files that its arguments name.
#[derive(Clone)]
pub struct QemuImg {
    pub(crate) qemu_img: PathBuf,
    /// Further files that it may read.
    pub(crate) readable: Vec<PathBuf>,
    /// The key with which it opens RBD images.
    pub(crate) ceph_key: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Info {
    #[serde(rename = "virtual-size")]
    pub(crate) virtual_size: u64,
    #[serde(rename = "backing-filename")]
    backing: Option<String>,
    #[serde(rename = "format-specific")]
    specific: Option<Specific>,
}

#[derive(Deserialize)]
struct Specific {
    #[serde(default)]
    data: serde_json::Value,
}

impl Info {
    pub(crate) fn read(text: &str) -> Result<Info> {
        serde_json::from_str(text).map_err(|error| failed!(StorageBackendFailed, "qemu-img info: {error}"))
    }

    /// Whether the disk has a backing file or an external data file.
    pub(crate) fn has_external_files(&self) -> bool {
        let outside = self.specific.as_ref().is_some_and(|specific| specific.data.get("data-file").is_some());
        self.backing.is_some() || outside
    }
}

impl QemuImg {
    pub(crate) fn of(tools: &Tools) -> QemuImg {
        QemuImg { qemu_img: tools.qemu_img.clone(), readable: Vec::new(), ceph_key: None }
    }

    /// Refuses an image that does not match its description, or that refers to other files.
    pub(crate) async fn check_image(&self, path: &Path, image: &ImageRef) -> Result<()> {
        let arguments = ["info", "-f", format_name(image.format), "--output=json"];
        let text = self.image_tool("the image is corrupt", &arguments, &[path]).await;
        let text = text.map_err(|error| error.with_code(FailureCode::ImageDataDamaged))?;
        let info = Info::read(&text)?;
        if info.has_external_files() {
            return Err(refused!(ImageNotStandalone, "the image refers to another file; it must stand alone"));
        }
        // A raw image is rounded up to whole sectors.
        let rounded = image.virtual_size_bytes.next_multiple_of(512);
        if info.virtual_size != image.virtual_size_bytes && info.virtual_size != rounded {
            return Err(refused!(
                ImageSizeMismatch(info.virtual_size, image.virtual_size_bytes),
                "the image describes a disk of {} bytes, not of {} as registered",
                info.virtual_size,
                image.virtual_size_bytes
            ));
        }
        Ok(())
    }

    /// The size of a disk that may be in use.
    pub async fn virtual_bytes(&self, disk: &Path) -> Result<u64> {
        let arguments = ["info", "-U", "-f", "qcow2", "--output=json"];
        let text = self.image_tool("cannot inspect the guest's disk", &arguments, &[disk]).await?;
        Ok(Info::read(&text)?.virtual_size)
    }

    /// Creates the guest's overlay on `base`, unless it exists. It appears atomically, by a rename.
    pub async fn ensure_overlay(&self, disk: &Path, base: &Path, image: &ImageRef, disk_gib: u64) -> Result<()> {
        let bytes = overlay_bytes(image, disk_gib)?;
        if disk.exists() {
            return Ok(());
        }
        let fresh = disk.with_extension("new");
        if image.format == ImageFormat::Iso {
            self.create_empty(&fresh, bytes).await?;
            return commit_file(&fresh, disk);
        }
        let name = base.file_name().and_then(|name| name.to_str()).expect("images are named by their hash");
        let (backing, size) = (format!("../../images/{name}"), bytes.to_string());
        let file = fresh.to_str().ok_or_else(path_not_utf8)?;
        let arguments = ["create", "-q", "-f", "qcow2", "-F", format_name(image.format), "-b", &backing, file, &size];
        self.reading([base.to_owned()]).image_tool("cannot create the guest's disk", &arguments, &[]).await?;
        commit_file(&fresh, disk)
    }

    /// The same for a disk without a backing file.
    pub async fn ensure_flat(&self, disk: &Path, image: &ImageRef, disk_gib: u64) -> Result<()> {
        if disk.exists() {
            return Ok(());
        }
        let fresh = disk.with_extension("new");
        self.create_empty(&fresh, overlay_bytes(image, disk_gib)?).await?;
        commit_file(&fresh, disk)
    }

    /// Creates an empty qcow2 file for a disk of `bytes`.
    pub async fn create_empty(&self, into: &Path, bytes: u64) -> Result<()> {
        let arguments = ["create", "-q", "-f", "qcow2", into.to_str().ok_or_else(path_not_utf8)?, &bytes.to_string()];
        self.image_tool("cannot create an empty disk", &arguments, &[]).await.map(drop)
    }

    /// Writes an unused disk, together with its backing file, as one qcow2 file. See [`QemuImg::reading`].
    pub async fn flatten(&self, disk: &Path, into: &Path) -> Result<()> {
        self.copy("cannot export the guest's disk", DiskName::qcow2(disk), &["-O", "qcow2"], into).await
    }

    /// The virtual size of a volume. Refuses an invalid file; a file that a guest has open is a retryable failure.
    pub(crate) async fn volume_bytes(&self, path: &Path) -> Result<u64> {
        let arguments = ["info", "-f", "qcow2", "--output=json"];
        let info = self.image_tool("the volume is damaged", &arguments, &[path]).await;
        let info = match info.map_err(|error| error.with_code(FailureCode::DataMissing)) {
            Err(DriverError::Refused(text)) if text.contains(" lock") => {
                return Err(failed!("a guest still has the volume open"));
            }
            info => Info::read(&info?)?,
        };
        if info.has_external_files() {
            return Err(refused!(DataMissing, "the volume is damaged: it refers to another file"));
        }
        Ok(info.virtual_size)
    }

    /// Extends a qcow2 file that no process has open.
    pub async fn grow_volume(&self, path: &Path, bytes: u64) -> Result<()> {
        let arguments = ["resize", "-q", "-f", "qcow2"];
        let size = bytes.to_string();
        self.image_tool("cannot extend the volume", &arguments, &[path, Path::new(&size)]).await.map(drop)
    }

    /// Runs `qemu-img` and returns its output; `context` prefixes its errors.
    pub async fn image_tool(&self, context: &str, arguments: &[&str], files: &[&Path]) -> Result<String> {
        let output = run_tool(&mut self.command(context, arguments, files).await?).await?;
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if output.status.success() && !reports_failed_flush(&stderr) {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }

        if stderr.contains("No space left on device") {
            return Err(refused!(NoSpace, "{context}: no space left on the node's disk"));
        }
        Err(DriverError::Refused(qemu::tool_failure(context, &stderr)))
    }
}

pub(crate) fn bytes_of(gib: u64) -> Result<u64> {
    let bytes = gib.checked_mul(1 << 30).filter(|bytes| *bytes > 0 && i64::try_from(*bytes).is_ok());
    bytes.ok_or_else(|| refused!("a volume cannot have {gib} GiB"))
}

pub(crate) fn lost(volume: VolumeId) -> DriverError {
    refused!(DataMissing, "the data of the volume {volume} is not on this node")
}

pub(crate) fn too_small(volume: &Volume, image_bytes: u64) -> DriverError {
    refused!(
        VolumeTooSmall(volume.gib, image_bytes),
        "the volume of {} GiB is smaller than the image's disk of {image_bytes} bytes",
        volume.gib
    )
}

/// Syncs `fresh`, and durably renames it to `disk`.
pub fn commit_file(fresh: &Path, disk: &Path) -> Result<()> {
    let durable = std::fs::File::open(fresh).and_then(|file| file.sync_all()).and_then(|()| rename_synced(fresh, disk));
    durable.context("cannot create the disk")
}

/// The size of a guest's disk; `disk_gib` 0 means the image's size.
pub fn overlay_bytes(image: &ImageRef, disk_gib: u64) -> Result<u64> {
    let flavor = disk_gib << 30;
    match disk_gib {
        // A CD is attached next to the disk, not copied onto it.
        1.. if image.format == ImageFormat::Iso => Ok(flavor),
        0 => Ok(image.virtual_size_bytes),
        _ if flavor < image.virtual_size_bytes => Err(refused!(
            FlavorDiskTooSmall(disk_gib, image.virtual_size_bytes),
            "the flavor's disk of {disk_gib} GiB is smaller than the image's disk of {} bytes",
            image.virtual_size_bytes
        )),
        _ => Ok(flavor),
    }
}

/// Whether the guest's disk stores only the differences from its image.
pub fn is_overlay(spec: &driver::GuestSpec) -> bool {
    spec.has_disk() && !spec.is_flat && spec.image.format != ImageFormat::Iso
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_never_smaller_than_its_image() {
        let (sha256, virtual_size_bytes) = ("ab".repeat(32), (1 << 30) + 1);
        let image = ImageRef { sha256, format: ImageFormat::Qcow2, size_bytes: 1, virtual_size_bytes, packed: false };
        assert_eq!(overlay_bytes(&image, 0), Ok((1 << 30) + 1));
        assert_eq!(overlay_bytes(&image, 2), Ok(2 << 30));
        assert!(matches!(overlay_bytes(&image, 1), Err(DriverError::Refused(text)) if text.contains("1 GiB")));
    }
}

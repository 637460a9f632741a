//! The content of new volumes and of exported files, staged on this node's disk for any backend.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use driver::{ImageFormat, ImageRef, ImageSource, Volume};
use qemu::host::free_bytes;
use qemu::tools::run_tool;
use qemu::{Context, Result, failed, format_name, io_error, refused};
use tokio::process::Command;

use crate::convert::convert;
use crate::images::{FREE_BYTES_MIN, is_unchanged, space_needed};
use crate::layers::Chain;
use crate::qemu_img::bytes_of;
use crate::storage::NodeStorage;
use crate::verify::{DiskName, compare_files};

/// A qcow2 file on this node's disk, which is removed when this is dropped.
pub(crate) struct StagedFile {
    pub(crate) path: PathBuf,
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        let _may_not_exist = std::fs::remove_file(&self.path);
    }
}

impl NodeStorage {
    /// Writes the initial content of a volume in a pool to this node's disk. So the process that reads a tenant's image
    /// needs no access to the pool, and the plaintext of an encrypted volume never reaches it.
    pub(crate) async fn stage(&self, volume: &Volume, images: &dyn ImageSource) -> Result<StagedFile> {
        let (dir, source) = (self.layout.volume(volume.id), volume.image.as_ref());
        std::fs::create_dir_all(&dir).context("cannot create the volume")?;
        self.check_space_for_volume(source.map_or(0, |source| source.size_bytes))?;
        let staged = StagedFile { path: dir.join("image.new") };
        match source {
            Some(source) => self.copy_image(source, images, &staged.path).await?,
            None => self.img.create_empty(&staged.path, bytes_of(volume.gib)?).await?,
        }
        self.encrypt(volume, &staged.path, source.is_none()).await?;
        Ok(staged)
    }

    /// The verified file of `image` in the cache, which fetches or restores it if it is not there.
    pub async fn ensure_image(&self, image: &ImageRef, images: &dyn ImageSource) -> Result<PathBuf> {
        if !image.is_streamed_backup() {
            return self.images.ensure(image, images).await;
        }
        // A restore ends with a flush.
        Box::pin(self.images.ensure_with(image, async |part| self.restore_to_file(image, images, part).await)).await
    }

    /// The cached image for a new volume.
    async fn fetch_image(&self, image: &ImageRef, images: &dyn ImageSource) -> Result<PathBuf> {
        if !self.layout.base(image).exists() {
            // If this does not free enough, the fetch is refused.
            self.ensure_free_space(space_needed(image).saturating_add(FREE_BYTES_MIN))?;
        }
        self.ensure_image(image, images).await
    }

    /// Writes the image's disk to `fresh`.
    pub(crate) async fn copy_image(&self, image: &ImageRef, images: &dyn ImageSource, fresh: &Path) -> Result<()> {
        // The cache may have the only copy of a backup that a server was restored from.
        if image.is_streamed_backup() && !is_unchanged(&self.layout.base(image)) {
            return Box::pin(self.restore_to_file(image, images, fresh)).await;
        }
        let cannot = |error: std::io::Error| io_error("cannot copy the image", &error);
        let base = self.fetch_image(image, images).await?;
        // The cache may evict the image once it is open, but must not evict it earlier to make space for this copy.
        let lock = self.images.try_lock(&image.sha256);
        let open = File::open(&base).map_err(cannot)?;
        self.check_space_for_volume(open.metadata().map_err(cannot)?.blocks() * 512)?;
        drop(lock);
        let from = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
        let free = free_bytes(self.layout.root()).map_err(cannot)?.saturating_sub(FREE_BYTES_MIN);
        let format = format_name(image.format);
        convert(&self.img.qemu_img, format, image.virtual_size_bytes, &from, fresh, free).await
    }

    /// Encrypts a new volume's initial content in the qcow2 file `path`, if required.
    pub(crate) async fn encrypt(&self, volume: &Volume, path: &Path, is_empty: bool) -> Result<()> {
        let Some(encryption) = volume.encryption.filter(|encryption| encryption.encrypts_source) else { return Ok(()) };
        self.img.encrypt(path, bytes_of(volume.gib)?, (encryption, &self.keys.get(volume.id)?), is_empty).await
    }

    /// Writes the content that a volume without data would have to the file `into`.
    pub async fn export_unallocated(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<()> {
        let bytes = bytes_of(volume.gib)?;
        let write = async |copy: &Path| {
            let Some(image) = &volume.image else { return self.img.create_empty(copy, bytes).await };
            self.copy_image(image, images, copy).await?;
            self.img.grow_volume(copy, bytes).await
        };
        self.export_as(format, into, write).await
    }

    /// Creates a file of this format at `into`, from the qcow2 file that `write` writes to the path passed to it.
    pub(crate) async fn export_as(
        &self,
        format: ImageFormat,
        into: &Path,
        write: impl AsyncFnOnce(&Path) -> Result<()>,
    ) -> Result<()> {
        let Some(arguments) = conversion(format) else { return write(into).await };
        let copy = into.with_extension("qcow2");
        let written = async {
            write(&copy).await?;
            self.img.copy("cannot export the volume", DiskName::qcow2(&copy), arguments, into).await
        };
        let written = written.await;
        let _may_not_exist = std::fs::remove_file(&copy);
        written
    }

    /// Writes the content of `chain` to one file, with these options of `qemu-img convert`.
    pub(crate) async fn convert_chain(&self, chain: &Chain, options: &[&str], into: &Path) -> Result<()> {
        self.img.copy("cannot copy the volume", DiskName::qcow2(&chain.source()), options, into).await
    }

    /// Copies a file that has no writer. File systems with reflinks share the blocks.
    pub async fn copy_idle_file(&self, from: &Path, into: &Path) -> Result<()> {
        let arguments = ["--reflink=auto", "--sparse=auto", "--"];
        let output = run_tool(Command::new("cp").args(arguments).args([from, into]).env("LC_ALL", "C")).await?;
        if output.status.success() {
            return compare_files(from, into).await;
        }
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if qemu::classify_output(&stderr).code() == driver::FailureCode::NoSpace {
            return Err(refused!(NoSpace, "cannot copy the disk: no space left on the node's disk"));
        }
        Err(failed!("cannot copy the disk: {stderr}"))
    }
}

/// The `qemu-img convert` options for a format; `None`: volumes are already stored in it.
pub(crate) fn conversion(format: ImageFormat) -> Option<&'static [&'static str]> {
    match format {
        ImageFormat::Qcow2 | ImageFormat::Backup => None,
        ImageFormat::Raw | ImageFormat::Iso => Some(&["-O", "raw"]),
        ImageFormat::Vmdk => Some(&["-O", "vmdk", "-o", "subformat=streamOptimized"]),
        // Otherwise the size is rounded to a CHS geometry.
        ImageFormat::Vhd => Some(&["-O", "vpc", "-o", "force_size=on"]),
        ImageFormat::Vhdx => Some(&["-O", "vhdx"]),
        ImageFormat::Vdi => Some(&["-O", "vdi"]),
    }
}

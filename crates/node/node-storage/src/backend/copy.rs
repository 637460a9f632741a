//! Copies of volumes. Between two locations there is one way: the destination provides an empty disk, and the source writes
//! and verifies it. So no backend knows another.

use std::path::Path;

use driver::{Volume, VolumeLocation};
use qemu::Result;

use super::Writer;
use crate::qemu_img::QemuImg;
use crate::storage::NodeStorage;
use crate::verify::DiskName;

/// A volume in another location.
pub struct CopySource<'a> {
    storage: &'a NodeStorage,
    writer: Writer<'a>,
    location: &'a VolumeLocation,
}

/// A disk that does not exist yet.
pub enum CopyTarget<'a> {
    /// A qcow2 file without a backing file.
    File(&'a Path),
    /// A raw disk that `qemu-img` reaches over the network.
    Remote {
        /// Its name for that tool.
        address: &'a Path,
        /// The tool, with the credentials.
        img: &'a QemuImg,
    },
}

impl NodeStorage {
    /// Creates `to` as a point-in-time copy of `from`. If `to` is not fresh, the copy replaces its data, and ends its
    /// attachment unless `to` has the epoch of one.
    pub async fn copy(&self, writer: Writer<'_>, from: &VolumeLocation, to: &Volume) -> Result<()> {
        let destination = self.backend(to);
        if from.pool == to.pool {
            return destination.copy_within(writer, from.volume, to).await;
        }
        destination.copy_from(CopySource { storage: self, writer, location: from }, to).await
    }
}

impl CopySource<'_> {
    /// Writes the volume's present content to `target`.
    pub(super) async fn write_to(self, target: CopyTarget<'_>) -> Result<()> {
        let volume = self.location.volume;
        if self.location.pool.is_none() {
            // Any remote guest has already detached it.
            self.storage.exports.reclaim(volume, u64::MAX).await?;
        }
        self.storage.at(self.location).write_to(self.writer, volume, target).await
    }
}

impl CopyTarget<'_> {
    /// Its name for `qemu-img`, and the options with which that tool creates it.
    pub(super) fn describe(&self) -> (&Path, &'static [&'static str]) {
        match self {
            CopyTarget::File(path) => (path, &["-O", "qcow2"]),
            CopyTarget::Remote { address, .. } => (address, &["-O", "raw"]),
        }
    }

    /// Writes a disk that does not change to it, and verifies the copy.
    pub(super) async fn fill(&self, storage: &NodeStorage, content: DiskName<'_>) -> Result<()> {
        let img = match self {
            CopyTarget::File(_) => &storage.img,
            CopyTarget::Remote { img, .. } => img,
        };
        let (name, options) = self.describe();
        img.copy("cannot copy the volume", content, options, name).await
    }
}

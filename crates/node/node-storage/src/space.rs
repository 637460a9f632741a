//! Disk space for large files that are written in one go: suspended memory, exports and copies.
//!
//! A full disk pauses every guest of the node that needs a new block. So such a file is refused beforehand, and its space stays
//! reserved while it is written.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use qemu::{Result, failed, refused};
use serde::Deserialize;

use crate::images::FREE_BYTES_MIN;
use crate::qemu_img::QemuImg;
use crate::storage::NodeStorage;

/// Space that is reserved until this is dropped.
pub struct Reservation<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The data of a disk that is about to be exported.
#[derive(Clone, Copy)]
pub struct Extent {
    /// The bytes that have been written to it.
    pub(crate) used_bytes: u64,
    /// Its size.
    pub virtual_bytes: u64,
}

#[derive(Deserialize)]
pub(crate) struct Measurement {
    pub(crate) required: u64,
}

impl NodeStorage {
    /// Reserves `bytes` for `purpose`, or refuses.
    pub fn reserve(&self, purpose: &str, bytes: u64) -> Result<Reservation<'_>> {
        let others = self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
        let reservation = Reservation { total: &self.reserved_bytes, bytes };
        if self.ensure_free_space(others.saturating_add(bytes).saturating_add(FREE_BYTES_MIN))? {
            return Ok(reservation);
        }
        let (mib, free) = (bytes >> 20, FREE_BYTES_MIN >> 20);
        Err(refused!(
            NoSpace,
            "no space left on the node's disk: {purpose} needs {mib} MiB, and {free} MiB must stay free"
        ))
    }

    /// Refuses a volume with this many bytes of content if it would fill the node's disk. Like guests' disks, volumes
    /// are thin-provisioned.
    pub fn check_space_for_volume(&self, bytes: u64) -> Result<()> {
        if self.ensure_free_space(bytes.saturating_add(FREE_BYTES_MIN))? {
            return Ok(());
        }
        Err(refused!(
            NoSpace,
            "no space left on the node's disk: the volume takes {} MiB at first, and {} MiB must stay free",
            bytes >> 20,
            FREE_BYTES_MIN >> 20
        ))
    }

    /// Reserves the space for an export in `copies` files, or refuses.
    pub fn reserve_export(&self, extent: Extent, copies: u64) -> Result<Reservation<'_>> {
        self.reserve("the export", extent.used_bytes.saturating_mul(copies))
    }
}

impl QemuImg {
    /// The extent of a qcow2 disk, with its backing file. The disk may be in use.
    pub async fn extent(&self, disk: &Path) -> Result<Extent> {
        let words = ["measure", "-U", "-f", "qcow2", "-O", "qcow2", "--output=json"];
        let text = self.image_tool("cannot measure the disk", &words, &[disk]).await?;
        let measured: Measurement =
            serde_json::from_str(&text).map_err(|error| failed!(StorageBackendFailed, "qemu-img measure: {error}"))?;
        Ok(Extent { used_bytes: measured.required, virtual_bytes: self.virtual_bytes(disk).await? })
    }
}

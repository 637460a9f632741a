//! The fast I/O paths of guests.
//!
//! - `support`: the paths that the node has, as probed when the agent starts
//! - `profile`: the guest-visible choices, which are recorded at each boot
//! - `limits`: the threads and memory that the devices need
//!
//! A guest without a profile was booted at format 2, and runs exactly as under release 0.1.0.

pub(crate) mod limits;
pub(crate) mod profile;
pub(crate) mod support;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::os::fd::OwnedFd;

pub(crate) use node_storage::NFS_IO;
use qemu::DiskIo;

use crate::guest::hardware::HardwareRecord;
use support::{IoSupport, VHOST_NET};

/// The I/O paths of this node.
#[derive(Default)]
pub(crate) struct NodeIo(parking_lot::Mutex<Option<IoSupport>>);

impl NodeIo {
    /// The results of the probes; `None` until QEMU has run.
    pub(crate) fn support(&self) -> Option<IoSupport> {
        *self.0.lock()
    }

    pub(crate) fn set(&self, support: IoSupport) {
        *self.0.lock() = Some(support);
    }

    /// The access to a guest's disk files; `None`: QEMU's defaults.
    pub(crate) fn disk_io(&self, recorded: &HardwareRecord) -> Option<DiskIo> {
        recorded.io.map(|_| self.support().unwrap_or_default().disk_io)
    }

    /// One vhost-net descriptor for each queue of a virtio NIC, or none if QEMU must copy the packets. A guest without a
    /// profile may use virtio features that vhost-net lacks.
    pub(crate) fn open_vhost(&self, recorded: &HardwareRecord, is_virtio: bool, queues: usize) -> Vec<OwnedFd> {
        if recorded.io.is_none() || !is_virtio || !self.support().is_some_and(|support| support.vhost_net) {
            return Vec::new();
        }
        let open = |_| File::options().read(true).write(true).open(VHOST_NET).map(OwnedFd::from);
        (0..queues).map(open).collect::<std::io::Result<_>>().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot open {VHOST_NET}: a NIC runs without vhost-net");
            Vec::new()
        })
    }
}

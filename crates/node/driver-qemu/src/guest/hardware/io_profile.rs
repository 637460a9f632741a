//! The I/O devices and features that a guest can see. They are chosen at each boot, and stay fixed while it runs.

use qemu::IO_THREAD;
use qemu::accel::Accel;
use serde::{Deserialize, Serialize};

use super::HardwareRecord;

/// The most queue pairs of a NIC. Each costs a thread and a dozen descriptors.
pub(crate) const NIC_QUEUES_MAX: u8 = 8;
/// The Hyper-V enlightenments that Windows gets in addition to those of release 0.1.0.
pub(crate) const HYPER_V_EXTENDED: &str = ",hv-tlbflush,hv-ipi,hv-frequencies,hv-reset";

/// The bus of a tablet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TabletBus {
    /// Needs no driver on Windows.
    Usb,
    /// Costs nothing while it is idle.
    Virtio,
}

/// The choices of a guest's last boot. Format 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IoProfile {
    /// The queue pairs of each virtio NIC. Read it with [`HardwareRecord::nic_queues`].
    pub(crate) nic_queues: u8,
    /// Whether it has a balloon, which reports free pages.
    pub(crate) balloon: bool,
    pub(crate) tablet: Option<TabletBus>,
    /// Whether it has [`HYPER_V_EXTENDED`].
    pub(crate) hyper_v: bool,
    /// Whether volumes and SCSI controllers use the I/O thread. A guest cannot see that, so each node sets it for itself.
    #[serde(default)]
    pub(crate) threaded_volumes: bool,
}

impl HardwareRecord {
    /// The queue pairs of its virtio NICs. Bounded here, because the record may come from another node.
    pub(crate) fn nic_queues(&self) -> u8 {
        self.io.map_or(1, |io| io.nic_queues.clamp(1, NIC_QUEUES_MAX))
    }

    /// The suffix of `-device` that runs a local virtio disk in the I/O thread; empty if it has none.
    pub(crate) fn io_thread(&self) -> String {
        self.io.map_or_else(String::new, |_| format!(",iothread={IO_THREAD}"))
    }

    /// The same for a volume or a SCSI controller.
    pub(crate) fn volume_thread(&self) -> String {
        if self.io.is_some_and(|io| io.threaded_volumes) { self.io_thread() } else { String::new() }
    }

    /// The suffix of `-cpu` with the further enlightenments; empty if it has none.
    pub(crate) fn extended_hyper_v(&self, accel: Accel) -> &'static str {
        if accel == Accel::Kvm && self.io.is_some_and(|io| io.hyper_v) { HYPER_V_EXTENDED } else { "" }
    }
}

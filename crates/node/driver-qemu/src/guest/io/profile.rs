//! Chooses the I/O profile of a guest that boots.

use driver::GuestSpec;
use driver::hardware::{Hardware, Pointer, Screen};
use qemu::{Result, refused};

use super::support::IoSupport;
use crate::guest::hardware::HardwareRecord;
use crate::guest::hardware::io_profile::{IoProfile, NIC_QUEUES_MAX, TabletBus};

/// The properties of a node that a profile depends on.
#[derive(Clone, Copy)]
pub(crate) struct BootNode {
    /// Whether NICs are backed by taps, as opposed to user-mode networking.
    pub(crate) has_taps: bool,
    pub(crate) support: IoSupport,
}

/// Sets the profile of a guest that boots.
pub(crate) fn assign(recorded: &mut HardwareRecord, spec: &GuestSpec, wanted: &Hardware, node: BootNode) -> Result<()> {
    if wanted.io.multiqueue == Some(true) && !node.has_taps {
        return Err(refused!("hw_vif_multiqueue_enabled needs taps, and this node has user-mode networking"));
    }
    let is_multiqueue = node.has_taps && wanted.io.multiqueue != Some(false);
    let nic_queues = if is_multiqueue { u8::try_from(spec.vcpus).unwrap_or(u8::MAX).min(NIC_QUEUES_MAX) } else { 1 };
    let tablet = match wanted.io.pointer {
        Some(Pointer::Ps2Mouse) => None,
        None if wanted.screen == Screen::None => None,
        Some(Pointer::UsbTablet) => Some(TabletBus::Usb),
        None if wanted.windows => Some(TabletBus::Usb),
        Some(Pointer::VirtioTablet) | None => Some(TabletBus::Virtio),
    };
    // Huge pages and memory that is pinned for DMA cannot be returned, and dedicated memory should not be.
    let balloon = spec.assignment.parts.is_empty();
    let hyper_v = wanted.windows && node.support.hyper_v == Some(true);
    recorded.io = Some(IoProfile { nic_queues, balloon, tablet, hyper_v, threaded_volumes: false });
    adapt(recorded, node);
    Ok(())
}

/// Sets the part of a profile that depends on the node, also for a guest that continues from its memory.
pub(crate) fn adapt(recorded: &mut HardwareRecord, node: BootNode) {
    if let Some(profile) = &mut recorded.io {
        profile.threaded_volumes = node.support.threaded_volumes;
    }
}

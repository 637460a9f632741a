//! The arguments for the I/O thread, the balloon and the tablet.

use qemu::IO_THREAD;

use super::CommandLine;
use crate::guest::hardware::HardwareRecord;
use crate::guest::hardware::io_profile::TabletBus;

/// The PCI slot whose functions are the balloon and the tablet. Both machine types leave it free, and it is not among
/// the slots for disks and NICs: no other device moves, and none loses a slot.
const SLOT: u8 = 0x1e;

pub(super) fn io(recorded: &HardwareRecord, line: &mut CommandLine) {
    let Some(profile) = recorded.io else { return };
    line.pair("-object", format!("iothread,id={IO_THREAD}"));
    let balloon = profile.balloon.then_some("virtio-balloon-pci,id=balloon,free-page-reporting=on");
    let tablet = profile.tablet.map(|bus| match bus {
        TabletBus::Usb => "qemu-xhci,id=input",
        TabletBus::Virtio => "virtio-tablet-pci,id=tablet",
    });
    let bus = if recorded.is_q35() { "pcie.0" } else { "pci.0" };
    for (function, device) in balloon.into_iter().chain(tablet).enumerate() {
        line.pair("-device", format!("{device},bus={bus},addr={SLOT:#x}.{function},multifunction=on"));
    }
    if profile.tablet == Some(TabletBus::Usb) {
        line.pair("-device", "usb-tablet,id=tablet,bus=input.0");
    }
}

//! The arguments for the RNG, the screen and the watchdog.

use driver::hardware::{Hardware, Screen, WatchdogAction};

use super::CommandLine;
use crate::guest::hardware::HardwareRecord;
use crate::guest::watchdog;

/// Both machine types leave this slot free, and it is not among those for disks and NICs.
const WATCHDOG_SLOT: u8 = 0x1d;

pub(super) fn add_rng(wanted: &Hardware, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    // The slot is always reserved, because a resize may add the device.
    let address = recorded.address("rng");
    if !wanted.devices.omits_rng {
        let rate = wanted.limits.rng().map(|rate| format!(",max-bytes={},period={}", rate.bytes, rate.period_ms));
        line.pair("-device", format!("virtio-rng-pci,{address}{}", rate.unwrap_or_default()));
    }
}

pub(super) fn add_screen(wanted: &Hardware, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    let device = match wanted.screen {
        Screen::Vga => "VGA",
        Screen::Cirrus => "cirrus-vga",
        Screen::Virtio => "virtio-vga",
        Screen::Vmvga => "vmware-svga",
        Screen::Bochs => "bochs-display",
        Screen::None => return,
    };
    let memory = match (wanted.screen, wanted.devices.video_mib) {
        // A virtio GPU draws in the guest's memory.
        (_, 0) | (Screen::Virtio | Screen::None, _) => String::new(),
        (Screen::Vga | Screen::Vmvga, mib) => format!(",vgamem_mb={mib}"),
        // QEMU refuses other sizes for these two.
        (Screen::Cirrus, mib) => format!(",vgamem_mb={}", mib.clamp(4, 16)),
        (Screen::Bochs, mib) => format!(",vgamem={}M", mib.max(4)),
    };
    line.pair("-device", format!("{device},id=screen,{}{memory}", recorded.address("screen")));
}

pub(super) fn add_watchdog(wanted: &Hardware, recorded: &HardwareRecord, line: &mut CommandLine) {
    let Some(action) = wanted.devices.watchdog else { return };
    let bus = if recorded.is_q35() { "pcie.0" } else { "pci.0" };
    line.pair("-device", format!("i6300esb,id={},bus={bus},addr={WATCHDOG_SLOT:#x}", watchdog::device_id(action)));
    // The agent completes a power-off.
    let in_qemu = if action == WatchdogAction::PowerOff { WatchdogAction::Pause } else { action };
    line.pair("-action", format!("watchdog={}", in_qemu.word()));
}

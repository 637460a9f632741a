//! The arguments for the RNG, the screen and the optional devices.

use driver::hardware::{Hardware, IommuModel, Screen, SoundModel, UsbModel, WatchdogAction};

use super::CommandLine;
use crate::guest::hardware::HardwareRecord;
use crate::guest::watchdog;

/// The slot whose functions are the optional devices. Both machine types leave it free, and it is not among those for
/// disks and NICs.
const OPTIONAL_SLOT: u8 = 0x1d;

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

/// Adds the IOMMU, the watchdog, USB and sound. An IOMMU must precede all other PCI devices.
pub(super) fn add_optional(wanted: &Hardware, recorded: &HardwareRecord, line: &mut CommandLine) {
    let bus = if recorded.is_q35() { "pcie.0" } else { "pci.0" };
    let mut function = 0;
    let mut place = |device: &str| {
        let placed = format!("{device},bus={bus},addr={OPTIONAL_SLOT:#x}.{function},multifunction=on");
        function += 1;
        placed
    };
    match wanted.devices.iommu {
        IommuModel::None => {}
        // Such a guest has an IOMMU for its interrupts, and QEMU allows only one.
        IommuModel::Intel | IommuModel::Virtio if recorded.cpu_layout.needs_x2apic() => {}
        IommuModel::Intel if recorded.is_q35() => {
            // Interrupt remapping needs the I/O APIC in QEMU, and VFIO needs the caching mode.
            line.pair("-machine", "kernel-irqchip=split");
            line.pair("-device", "intel-iommu,intremap=on,caching-mode=on,aw-bits=48");
        }
        IommuModel::Intel | IommuModel::Virtio => line.pair("-device", place("virtio-iommu-pci")),
    }
    if let Some(action) = wanted.devices.watchdog {
        line.pair("-device", place(&format!("i6300esb,id={}", watchdog::device_id(action))));
        // The agent completes a power-off.
        let in_qemu = if action == WatchdogAction::PowerOff { WatchdogAction::Pause } else { action };
        line.pair("-action", format!("watchdog={}", in_qemu.word()));
    }
    match wanted.devices.usb {
        UsbModel::None => {}
        UsbModel::QemuXhci => line.pair("-device", place("qemu-xhci,id=extra-usb")),
        UsbModel::NecXhci => line.pair("-device", place("nec-usb-xhci,id=extra-usb")),
    }
    let sound = match wanted.devices.sound {
        SoundModel::Speaker => return,
        SoundModel::Sb16 => "sb16".to_owned(),
        SoundModel::Es1370 => place("ES1370"),
        SoundModel::Ac97 => place("AC97"),
        model @ (SoundModel::Ich6 | SoundModel::Ich9) => {
            line.pair("-device", place(if model == SoundModel::Ich6 { "intel-hda" } else { "ich9-intel-hda" }));
            "hda-duplex".to_owned()
        }
    };
    line.pair("-audiodev", "none,id=sound");
    line.pair("-device", format!("{sound},audiodev=sound"));
}

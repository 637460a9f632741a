//! The arguments for volumes.

use std::collections::BTreeSet;

use driver::Volume;
use driver::hardware::Bus;
use qemu::{BUS_SLOTS, Drive, Filters, PAUSE_ON_WRITE_ERROR, Source, tls};

use super::{CommandLine, Plan, VolumeBackend};
use crate::guest::controllers::{self, PortRequest};
use crate::guest::hardware::cd_drive;
use crate::guest::hardware::{BRIDGE, HardwareRecord};
use crate::guest::scsi;

/// The fd set of the first volume; lower sets are for the guest's own files.
const VOLUMES_SET: u64 = 16;
/// The number of disks that SeaBIOS can offer to a boot loader.
const BIOS_DISKS_MAX: usize = 16;

/// Its volumes, each configured as if it were hot-plugged.
pub(super) fn volumes(plan: &Plan<'_>, own_ide_drives: u8, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    if recorded.is_q35() {
        line.pair("-device", format!("pcie-pci-bridge,id={BRIDGE},{}", recorded.address(BRIDGE)));
    }
    let mut has_virtio_scsi = scsi::has_controller(recorded);
    for volume in plan.spec.volumes.iter().filter(|volume| is_pluggable(volume)) {
        let request = PortRequest { volume: volume.id, bus: volume.bus, scsi: plan.wanted.scsi, own_ide_drives };
        has_virtio_scsi |= controllers::assign_port(recorded, request).is_none() && volume.bus == Bus::Scsi;
    }
    for controller in controllers::list_controllers(recorded) {
        line.pair("-device", controller);
    }
    if has_virtio_scsi {
        line.pair("-device", scsi::controller(recorded, &BTreeSet::new()));
    }
    if has_virtio_scsi || plan.spec.volumes.len() > BIOS_DISKS_MAX {
        // This makes SeaBIOS skip virtio controllers without a boot device, which would exhaust its memory.
        line.pair("-boot", "strict=on");
    }
    for at in volumes_of(plan).filter(|at| is_pluggable(at.0)) {
        volume(plan, at, recorded, line);
    }
    for device in cd_drive::list_hotplugged(recorded) {
        line.pair("-device", device);
    }
}

/// Whether a volume is attached as if it were hot-plugged, and not among the guest's own disks.
fn is_pluggable(volume: &Volume) -> bool {
    !volume.is_root && !volume.is_cdrom && volume.own_disk.is_none()
}

/// The option with a volume's place in the boot order. 0 is the rescue disk, and 1 the root disk by default.
pub(super) fn boot_option(volume: &Volume) -> String {
    if volume.is_root && volume.boot_index.is_none() {
        ",bootindex=1".to_owned()
    } else {
        format_boot_index(volume.boot_index)
    }
}

/// The same for a position that a mapping names.
pub(super) fn format_boot_index(position: Option<u16>) -> String {
    position.map(|position| format!(",bootindex={}", u32::from(position) + 2)).unwrap_or_default()
}

/// The option with a volume's response to failed writes.
pub(super) fn error_option(volume: &Volume) -> &'static str {
    if volume.is_read_only { "" } else { PAUSE_ON_WRITE_ERROR }
}

/// Its volumes, each with its backend, key descriptor and fd set.
pub(super) fn volumes_of<'a>(
    plan: &'a Plan<'_>,
) -> impl Iterator<Item = (&'a Volume, &'a VolumeBackend, Option<i32>, u64)> {
    let secrets = plan.secrets.iter().copied().chain(std::iter::repeat(None));
    let all = plan.spec.volumes.iter().zip(&plan.volumes).zip(secrets).zip(VOLUMES_SET..);
    all.map(|(((volume, stored), secret), set)| (volume, stored, secret, set))
}

/// The block nodes of a volume, and its disk unless that is among the guest's own.
pub(super) fn volume(
    plan: &Plan<'_>,
    (volume, stored, secret, set): (&Volume, &VolumeBackend, Option<i32>, u64),
    recorded: &mut HardwareRecord,
    line: &mut CommandLine,
) {
    let drive = Drive(volume.id);
    let source = match stored {
        VolumeBackend::File(fd) => {
            line.pair("-add-fd", format!("fd={fd},set={set},opaque={}", drive.device()));
            Source::Set(set)
        }
        VolumeBackend::Layers(fd, lower) => {
            lower.options.iter().for_each(|(name, value)| line.pair(name, value.clone()));
            line.pair("-add-fd", format!("fd={fd},set={set},opaque={}", drive.device()));
            Source::Layers(set, lower.node.clone())
        }
        VolumeBackend::Pool(image) => Source::Pool(image.clone()),
        VolumeBackend::Nbd(exporter, keys) => {
            line.json("-object", tls::credentials(&drive.credentials(), tls::End::Client, (*keys).into()));
            Source::Nbd(exporter.clone())
        }
    };
    let limits = drive.limits(&volume.limits);
    let is_limited = limits.is_some();
    if let Some(limits) = limits {
        line.json("-object", limits);
    }
    if let Some(secret) = secret {
        line.pair("-object", format!("secret,id={},file=/proc/self/fd/{secret}", drive.secret()));
    }
    let file_io =
        if let VolumeBackend::File(fd) | VolumeBackend::Layers(fd, _) = stored { plan.file_io.get(fd) } else { None };
    for layer in
        drive.layers(&source, Filters { is_encrypted: secret.is_some(), is_limited, is_read_only: volume.is_read_only })
    {
        line.blockdev(layer, file_io);
    }
    if volume.bus != Bus::Virtio || volume.own_disk.is_some() {
        if !is_pluggable(volume) {
            return scsi::record_boot_volume(recorded, volume.id);
        }
        let disk = match recorded.ports.get(&volume.id.to_string()) {
            Some(port) => controllers::format_disk(drive, *port),
            None => scsi::disk(recorded, volume.id),
        };
        return line.pair("-device", disk + &boot_option(volume) + error_option(volume));
    }
    // Passthrough devices get their slots after the volumes, and need those of the root bus.
    let avoids_root_bus = recorded.has_expansion_bridges && !plan.passthrough.is_empty();
    let reserved = if avoids_root_bus { (0..BUS_SLOTS).collect() } else { BTreeSet::new() };
    let disk = match volume.is_root {
        true => drive.disk(&recorded.root_volume_address(volume.id)),
        false => drive.disk(&recorded.volume_address(volume.id, &reserved)),
    };
    line.pair("-device", disk + &boot_option(volume) + &recorded.volume_thread() + error_option(volume));
}

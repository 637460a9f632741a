//! The arguments for volumes.

use std::collections::BTreeSet;

use driver::Volume;
use driver::hardware::Bus;
use qemu::{Drive, Filters, Source, tls};

use super::{CommandLine, Plan, VolumeBackend};
use crate::guest::hardware::{BRIDGE, HardwareRecord};
use crate::guest::scsi;

/// The fd set of the first volume; lower sets are for the guest's own files.
const VOLUMES_SET: u64 = 16;

/// Its volumes, each configured as if it were hot-plugged.
pub(super) fn volumes(plan: &Plan<'_>, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    if recorded.is_q35() {
        line.pair("-device", format!("pcie-pci-bridge,id={BRIDGE},{}", recorded.address(BRIDGE)));
    }
    if scsi::has_controller(recorded) || plan.spec.volumes.iter().any(|it| it.bus == Bus::Scsi && !it.is_root) {
        line.pair("-device", scsi::controller(recorded, &BTreeSet::new()));
        // SeaBIOS has memory for about 16 disks. This makes it skip controllers without a boot device.
        line.pair("-boot", "strict=on");
    }
    for at in volumes_of(plan).filter(|at| !at.0.is_root) {
        volume(plan, at, recorded, line);
    }
}

/// Its volumes, each with its backend, key descriptor and fd set.
pub(super) fn volumes_of<'a>(
    plan: &'a Plan<'_>,
) -> impl Iterator<Item = (&'a Volume, &'a VolumeBackend, Option<i32>, u64)> {
    let secrets = plan.secrets.iter().copied().chain(std::iter::repeat(None));
    let all = plan.spec.volumes.iter().zip(&plan.volumes).zip(secrets).zip(VOLUMES_SET..);
    all.map(|(((volume, stored), secret), set)| (volume, stored, secret, set))
}

/// The block nodes of a volume, and its disk unless that is on the controller of the root disk.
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
    let file_io = if let VolumeBackend::File(fd) = stored { plan.file_io.get(fd) } else { None };
    for layer in
        drive.layers(&source, Filters { is_encrypted: secret.is_some(), is_limited, is_read_only: volume.is_read_only })
    {
        line.blockdev(layer, file_io);
    }
    if volume.bus != Bus::Virtio {
        match volume.is_root {
            true => scsi::record_boot_volume(recorded, volume.id),
            false => line.pair("-device", scsi::disk(recorded, volume.id)),
        }
        return;
    }
    let disk = match volume.is_root {
        true => format!("{},bootindex=1", drive.disk(&recorded.root_volume_address(volume.id))),
        false => drive.disk(&recorded.volume_address(volume.id, &BTreeSet::new())),
    };
    line.pair("-device", disk + &recorded.volume_thread());
}

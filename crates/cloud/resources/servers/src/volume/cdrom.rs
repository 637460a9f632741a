//! Volumes that a server has as CD-ROMs. They share the controllers of its own disks, so they cannot be hot-plugged.

use images::{DiskFormat, Image};
use node_spec::Hardware;
use node_spec::hardware::{Bus, Properties};
use store::Reader;
use volumes::Attachment;

use crate::accept::error::AcceptError;
use crate::local_disks;
use crate::server::{Server, VmState};

/// The image property that selects the bus of CD-ROMs.
pub(crate) const PROPERTY: &str = "hw_cdrom_bus";
/// The number of drives that these controllers take.
const DRIVES_MAX: [(Bus, usize); 2] = [(Bus::Ide, 4), (Bus::Sata, 6)];
const GIB: u64 = 1 << 30;

fn invalid(why: &str) -> AcceptError {
    AcceptError::Invalid(format!("Block Device Mapping is Invalid: {why}."))
}

/// The bus of the machine's built-in controller.
fn built_in(hardware: &Hardware) -> Bus {
    if hardware.is_q35() { Bus::Sata } else { Bus::Ide }
}

/// The bus of a CD-ROM: the requested one, or else the image's, or else that of the machine's own controller.
pub(crate) fn bus(requested: Option<&str>, hardware: &Properties) -> Result<Bus, AcceptError> {
    let hardware = Hardware::from_properties(hardware).unwrap_or_default();
    let is_possible = |bus: &Bus| matches!(bus, Bus::Sata | Bus::Scsi) || *bus == built_in(&hardware);
    match super::bus::parse(requested, true)? {
        None => Ok(hardware.cd_bus.filter(is_possible).unwrap_or_else(|| built_in(&hardware))),
        Some(bus) if is_possible(&bus) => Ok(bus),
        Some(bus) => Err(invalid(&format!("a CD-ROM cannot have the disk_bus {}. Use sata or scsi", bus.word()))),
    }
}

/// The device name of a server's next CD-ROM.
pub(crate) fn device(attached: &[Attachment]) -> String {
    format!("/dev/sr{}", attached.iter().filter(|other| other.is_cdrom).count())
}

/// The size in GiB of a CD-ROM's volume whose mapping names none. The image must be an ISO.
pub(crate) fn gib_for(reader: &Reader<'_>, image: Option<&str>) -> Result<u64, AcceptError> {
    let id: Option<images::ImageId> = image.and_then(|id| id.parse().ok());
    let found = id.map(|id| reader.get::<Image>(&id)).transpose()?.flatten();
    let size = found.filter(|(image, _)| image.disk_format == Some(DiskFormat::Iso)).and_then(|(image, _)| {
        Some(image.content()?.virtual_bytes.div_ceil(GIB).max(image.min_disk_gib.into()).max(1))
    });
    size.ok_or_else(|| invalid("a CD-ROM or an installation onto an empty volume needs an active ISO image"))
}

/// Rejects a new server with more drives than an IDE or SATA controller takes.
pub(crate) fn check_controllers(server: &Server, attached: &[Attachment]) -> Result<(), AcceptError> {
    if server.flavor.local_disks.is_empty() && !attached.iter().any(|volume| volume.is_cdrom) {
        return Ok(());
    }
    let hardware = Hardware::from_properties(&server.content.hardware).unwrap_or_default();
    let mut drives = vec![hardware.disk_bus];
    drives.extend(local_disks::describe(server).map(|disk| disk.spec.bus));
    drives.extend(attached.iter().filter(|volume| volume.is_cdrom).map(|volume| volume.bus));
    drives.extend((server.content.format == DiskFormat::Iso).then(|| hardware.cd_bus.unwrap_or(built_in(&hardware))));
    drives.extend(server.config_drive.then(|| hardware.cd_bus.unwrap_or(hardware.disk_bus)));
    if hardware.is_q35() && drives.contains(&Bus::Ide) {
        return Err(invalid("a q35 machine has no disk_bus ide. Use sata"));
    }
    let is_full = |(bus, most): &(Bus, usize)| drives.iter().filter(|drive| *drive == bus).count() > *most;
    match DRIVES_MAX.into_iter().find(is_full) {
        Some((bus, most)) => Err(invalid(&format!(
            "the {} bus takes {most} drives, including the root disk and the config drive. Use another disk_bus",
            bus.word()
        ))),
        None => Ok(()),
    }
}

/// Rejects detaching a CD-ROM from a server that runs.
pub(crate) fn require_detachable(server: &Server, attachment: &Attachment) -> Result<(), AcceptError> {
    if attachment.is_cdrom && server.state == VmState::Resized && !server.is_off {
        return Err(AcceptError::Conflict(format!(
            "The volume {} is a CD-ROM, which cannot be hot-unplugged. Confirm or revert the resize, and stop the server.",
            attachment.volume
        )));
    }
    if attachment.is_cdrom && matches!(server.state, VmState::Active | VmState::Paused) {
        return Err(AcceptError::Conflict(format!(
            "The volume {} is a CD-ROM, which cannot be hot-unplugged. Stop the server first.",
            attachment.volume
        )));
    }
    Ok(())
}

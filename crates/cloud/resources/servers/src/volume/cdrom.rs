//! Volumes that a server has as CDs.
//!
//! The bus of an attachment is that of its drive at a boot. The node chooses the drive in a running guest.

use images::{DiskFormat, Image};
use node_spec::Hardware;
use node_spec::hardware::{Bus, IDE_DRIVES};
use proto::release::Format;
use store::Reader;
use store_format::mark::has_format;
use volumes::Attachment;

use crate::accept::error::AcceptError;
use crate::local_disks;
use crate::server::Server;

/// The image property that selects the bus of CD-ROMs.
pub(crate) const PROPERTY: &str = "hw_cdrom_bus";
/// Maximum number of CD-ROM volumes per server.
const CDROMS_MAX: usize = 8;
const GIB: u64 = 1 << 30;

pub(super) fn invalid(why: &str) -> AcceptError {
    AcceptError::Invalid(format!("Block Device Mapping is Invalid: {why}."))
}

/// The bus of the machine's built-in controller.
fn built_in(hardware: &Hardware) -> Bus {
    if hardware.is_q35() { Bus::Sata } else { Bus::Ide }
}

/// `bus`, or SATA in place of IDE on a q35 machine.
pub(super) fn adapt_to_machine(bus: Bus, hardware: &Hardware) -> Bus {
    if bus == Bus::Ide { built_in(hardware) } else { bus }
}

/// The bus of a CD-ROM: the requested one, or else the image's, or else that of the machine's own controller.
pub(crate) fn choose_bus(requested: Option<Bus>, hardware: &Hardware) -> Result<Bus, AcceptError> {
    let is_possible = |bus: &Bus| *bus != Bus::Virtio;
    match requested.map(|bus| adapt_to_machine(bus, hardware)) {
        None => Ok(hardware.cd_bus.filter(is_possible).unwrap_or_else(|| built_in(hardware))),
        Some(bus) if is_possible(&bus) => Ok(bus),
        Some(bus) => Err(invalid(&format!("a CD-ROM cannot have the disk_bus {}. Use sata or scsi", bus.word()))),
    }
}

/// The device name of a server's next CD-ROM.
pub(crate) fn device(attached: &[Attachment]) -> String {
    let mut names = (0..).map(|number| format!("/dev/sr{number}"));
    names.find(|name| attached.iter().all(|other| other.device != *name)).unwrap_or_default()
}

/// Whether the device name of a request is that of a CD drive, such as `/dev/sr0` or `/dev/cdrom`.
pub fn is_cd_device(name: &str) -> bool {
    let name = name.trim().to_ascii_lowercase();
    let name = name.trim_start_matches("/dev/").trim_end_matches(|it: char| it.is_ascii_digit());
    ["sr", "scd", "cdrom", "dvd"].contains(&name)
}

/// Rejects a further CD for a server with these volumes.
pub(super) fn require_insertable(reader: &Reader<'_>, attached: &[Attachment]) -> Result<(), AcceptError> {
    require_format(reader)?;
    if attached.iter().filter(|volume| volume.is_cdrom).count() >= CDROMS_MAX {
        return Err(AcceptError::Forbidden(format!("A server has at most {CDROMS_MAX} CDs. Eject one first.")));
    }
    Ok(())
}

/// Rejects a server that does not have its image as a CD.
pub(crate) fn require_ejectable_image(reader: &Reader<'_>, server: &Server) -> Result<(), AcceptError> {
    require_format(reader)?;
    let hardware = Hardware::from_properties(&server.content.hardware).unwrap_or_default();
    let cause = match hardware.cd_bus {
        _ if server.content.format != DiskFormat::Iso => {
            "was not created from an ISO image. Detach the volume of a CD to eject it"
        }
        Some(Bus::Virtio | Bus::Usb) => "has its image as a disk, because of the image's hw_cdrom_bus",
        Some(Bus::Ide | Bus::Sata | Bus::Scsi) | None => return Ok(()),
    };
    Err(AcceptError::Conflict(format!("Server {} {cause}.", server.id)))
}

fn require_format(reader: &Reader<'_>) -> Result<(), AcceptError> {
    if has_format(reader, Format::V5) {
        return Ok(());
    }
    Err(AcceptError::Conflict("CDs can be changed when the cloud's upgrade is finished.".to_owned()))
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

/// The buses of a server's root disk and of its drives that are not volumes.
pub(super) fn list_own_drives(server: &Server, hardware: &Hardware) -> Vec<Bus> {
    let mut drives = vec![hardware.disk_bus];
    drives.extend(local_disks::describe(server).map(|disk| disk.spec.bus));
    drives.extend((server.content.format == DiskFormat::Iso).then(|| hardware.cd_bus.unwrap_or(built_in(hardware))));
    drives.extend(server.config_drive.then(|| hardware.cd_bus.unwrap_or(hardware.disk_bus)));
    drives
}

/// Rejects a new server with more drives than its controllers take.
pub(crate) fn check_controllers(server: &Server, attached: &[Attachment]) -> Result<(), AcceptError> {
    if server.flavor.local_disks.is_empty() && attached.is_empty() {
        return Ok(());
    }
    if attached.iter().filter(|volume| volume.is_cdrom).count() > CDROMS_MAX {
        return Err(invalid(&format!("a server has at most {CDROMS_MAX} CD-ROMs")));
    }
    let mut drives = list_own_drives(server, &Hardware::from_properties(&server.content.hardware).unwrap_or_default());
    drives.extend(attached.iter().filter(|volume| !volume.is_root).map(|volume| volume.bus));
    // Nodes add controllers of the other buses on demand.
    if drives.iter().filter(|drive| **drive == Bus::Ide).count() > usize::from(IDE_DRIVES) {
        return Err(invalid(&format!(
            "the ide bus takes {IDE_DRIVES} drives, including the root disk and the config drive. Use another disk_bus"
        )));
    }
    Ok(())
}

//! The CD drives of a guest's process.
//!
//! A boot gives each CD a drive on the bus of its volume. A drive outlasts its medium, and a running guest can get further ones,
//! so the destination of a migration cannot derive them from the volumes. The next boot forgets them.

use std::collections::BTreeSet;

use driver::hardware::Bus;
use driver::{GuestSpec, ImageFormat, VolumeId};
use qemu::Drive;
use serde::{Deserialize, Serialize};

use super::HardwareRecord;
use super::disk_port::Controller;
use crate::guest::scsi;

/// The device id of the USB controller of hot-plugged drives.
const USB_CONTROLLER: &str = "cd-usb";
/// The device id of the drive of an ISO image.
pub(crate) const IMAGE_DRIVE: &str = "cd";

/// The id of a CD's volume, which is recorded as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct CdId(pub(crate) VolumeId);

impl TryFrom<String> for CdId {
    type Error = <VolumeId as std::str::FromStr>::Err;

    fn try_from(text: String) -> Result<CdId, Self::Error> {
        text.parse().map(CdId)
    }
}

impl From<CdId> for String {
    fn from(id: CdId) -> String {
        id.0.to_string()
    }
}

/// The origin of a drive, which determines its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DriveKind {
    /// It had the guest's image, until that was ejected.
    Image,
    /// The guest has booted with it, and with this volume in it. SCSI is recorded as [`Controller::Lsi`] for all models.
    Boot { volume: CdId, controller: Controller, boot_index: Option<u16> },
    /// It was hot-plugged as this target of the controller of SCSI volumes.
    Scsi(u8),
    /// It was hot-plugged into this USB port.
    Usb(u8),
}

/// A CD drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CdDrive {
    pub(crate) kind: DriveKind,
    pub(crate) medium: Option<CdId>,
}

impl CdDrive {
    /// Its device id.
    pub(crate) fn id(self) -> String {
        match self.kind {
            DriveKind::Image => IMAGE_DRIVE.to_owned(),
            DriveKind::Boot { volume, .. } => Drive(volume.0).boot_cd_drive(),
            DriveKind::Scsi(number) | DriveKind::Usb(number) => format!("cd-{number}"),
        }
    }

    /// The device id of the adapter of a USB drive.
    pub(crate) fn usb_adapter(self) -> Option<String> {
        matches!(self.kind, DriveKind::Usb(_)).then(|| format!("{}-adapter", self.id()))
    }

    /// The `-device` options with its id and its medium.
    pub(crate) fn format_options(self) -> String {
        let medium = self.medium.map(|volume| format!("drive={},", Drive(volume.0).top()));
        format!("{}id={}", medium.unwrap_or_default(), self.id())
    }

    /// The `-device` values of a hot-plugged drive, without its controller.
    pub(crate) fn list_devices(self) -> Vec<String> {
        let options = self.format_options();
        match self.kind {
            DriveKind::Image | DriveKind::Boot { .. } => Vec::new(),
            DriveKind::Scsi(target) => {
                vec![format!("scsi-cd,bus={}.0,scsi-id={target},lun=0,{options}", scsi::CONTROLLER)]
            }
            DriveKind::Usb(port) => {
                let adapter = self.usb_adapter().unwrap_or_default();
                vec![
                    format!("usb-bot,id={adapter},bus={USB_CONTROLLER}.0,port={port}"),
                    format!("scsi-cd,bus={adapter}.0,{options}"),
                ]
            }
        }
    }
}

/// Gives the CDs of a starting process their drives. The recorded ones retain their order.
pub(crate) fn assign(recorded: &mut HardwareRecord, spec: &GuestSpec) {
    let has_image_drive = recorded.cd_drives.iter().any(|drive| drive.kind == DriveKind::Image);
    if recorded.is_image_ejected && spec.image.format == ImageFormat::Iso && !has_image_drive {
        recorded.cd_drives.insert(0, CdDrive { kind: DriveKind::Image, medium: None });
    }
    for volume in spec.volumes.iter().filter(|volume| volume.is_cdrom) {
        let controller = match volume.bus {
            Bus::Ide => Controller::Ide,
            // The cell gives no CD the virtio bus.
            Bus::Sata | Bus::Virtio => Controller::Sata,
            Bus::Usb => Controller::Usb,
            Bus::Scsi => Controller::Lsi,
        };
        if find(recorded, volume.id).is_none() {
            let kind = DriveKind::Boot { volume: CdId(volume.id), controller, boot_index: volume.boot_index };
            recorded.cd_drives.push(CdDrive { kind, medium: Some(CdId(volume.id)) });
        }
    }
}

/// The drive that has this volume.
pub(crate) fn find(recorded: &HardwareRecord, volume: VolumeId) -> Option<CdDrive> {
    recorded.cd_drives.iter().copied().find(|drive| drive.medium == Some(CdId(volume)))
}

/// Records `volume` in the first empty drive of a running guest, or else in a new one, and returns that drive.
pub(crate) fn load(recorded: &mut HardwareRecord, volume: VolumeId, prefers_usb: bool) -> CdDrive {
    scsi::record_boot_volume(recorded, volume);
    if let Some(drive) = find(recorded, volume) {
        return drive;
    }
    if let Some(drive) = recorded.cd_drives.iter_mut().find(|drive| drive.medium.is_none()) {
        drive.medium = Some(CdId(volume));
        return *drive;
    }
    // SCSI target 0 has the disks, and USB ports count from 1.
    let number = u8::try_from(recorded.cd_drives.len() + 1).unwrap_or(u8::MAX);
    let kind = if prefers_usb { DriveKind::Usb(number) } else { DriveKind::Scsi(number) };
    let drive = CdDrive { kind, medium: Some(CdId(volume)) };
    recorded.cd_drives.push(drive);
    drive
}

/// The `-device` value of the controller of hot-plugged USB drives. `busy`: the slots of a running guest.
pub(crate) fn format_usb_controller(recorded: &mut HardwareRecord, busy: &BTreeSet<u8>) -> String {
    let ports = driver::hardware::USB_PORTS;
    format!("qemu-xhci,p2={ports},p3={ports},id={USB_CONTROLLER},{}", recorded.hotplug_address(USB_CONTROLLER, busy))
}

/// The `-device` values of all hot-plugged drives, and of their USB controller.
pub(crate) fn list_hotplugged(recorded: &mut HardwareRecord) -> Vec<String> {
    let has_usb = recorded.slots.contains_key(USB_CONTROLLER);
    let controller = has_usb.then(|| format_usb_controller(recorded, &BTreeSet::new()));
    controller.into_iter().chain(recorded.cd_drives.iter().flat_map(|drive| drive.list_devices())).collect()
}

/// Forgets the drives of the previous process.
pub(crate) fn forget(recorded: &mut HardwareRecord) {
    recorded.cd_drives.clear();
    recorded.slots.remove(USB_CONTROLLER);
}

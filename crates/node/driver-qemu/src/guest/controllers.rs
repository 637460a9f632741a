//! The addresses of data volumes on emulated controllers, for guests without virtio drivers.
//!
//! Each volume has a recorded port, so it stays in place when others are detached, and a migration finds it there. Apart
//! from IDE, of which a machine has only one, the volumes have controllers of their own. Those are added on demand, and
//! then stay.

use std::collections::BTreeSet;

use driver::VolumeId;
use driver::hardware::{Bus, IDE_DRIVES, SATA_PORTS, ScsiModel, USB_PORTS};
use qemu::Drive;

use crate::guest::hardware::HardwareRecord;
use crate::guest::hardware::disk_port::{Controller, DiskPort};

/// The controller itself is the eighth target.
const LSI_TARGETS: u8 = 7;
/// Each needs a PCI slot. Further volumes are on virtio-scsi, as are those beyond one PVSCSI controller.
const LSI_CONTROLLERS_MAX: u8 = 4;
const PVSCSI_TARGETS: u8 = 64;

/// A volume that needs an address.
#[derive(Clone, Copy)]
pub(crate) struct PortRequest {
    pub(crate) volume: VolumeId,
    pub(crate) bus: Bus,
    /// The controller model for a SCSI volume that has no address yet.
    pub(crate) scsi: ScsiModel,
    /// The IDE positions that the guest's own disks and CDs occupy.
    pub(crate) own_ide_drives: u8,
}

/// The port of a volume. A new one gets the lowest free port. `None`: it is on virtio or virtio-scsi.
pub(crate) fn assign_port(recorded: &mut HardwareRecord, request: PortRequest) -> Option<DiskPort> {
    let key = request.volume.to_string();
    let previous = recorded.ports.remove(&key).filter(|port| is_usable(*port, request));
    let port = previous.or_else(|| find_free_port(recorded, request))?;
    recorded.units.remove(&key);
    recorded.ports.insert(key, port);
    Some(port)
}

fn is_usable(port: DiskPort, request: PortRequest) -> bool {
    match port.controller {
        // A rescue disk, or the new swap disk of a resize, displaces a volume.
        Controller::Ide => request.bus == Bus::Ide && port.number >= request.own_ide_drives,
        Controller::Sata => matches!(request.bus, Bus::Ide | Bus::Sata),
        Controller::Usb | Controller::Lsi | Controller::Pvscsi => request.bus == port.controller.bus(),
    }
}

fn find_free_port(recorded: &HardwareRecord, request: PortRequest) -> Option<DiskPort> {
    let find = |controller, numbers: std::ops::Range<u8>| {
        let mut ports = numbers.map(|number| DiskPort { controller, number });
        ports.find(|port| recorded.ports.values().all(|other| other != port))
    };
    let find_sata = || find(Controller::Sata, 0..u8::MAX);
    // Before format 4, all SCSI volumes are on virtio-scsi. Those that are there stay there.
    let retains_virtio_scsi =
        !recorded.has_expansion_bridges || recorded.units.contains_key(&request.volume.to_string());
    match (request.bus, request.scsi) {
        (Bus::Virtio, _) | (Bus::Scsi, ScsiModel::Virtio) => None,
        (Bus::Scsi, _) if retains_virtio_scsi => None,
        (Bus::Scsi, ScsiModel::Lsi) => find(Controller::Lsi, 0..LSI_TARGETS * LSI_CONTROLLERS_MAX),
        (Bus::Scsi, ScsiModel::Pvscsi) => find(Controller::Pvscsi, 0..PVSCSI_TARGETS),
        (Bus::Ide, _) if !recorded.is_q35() => {
            find(Controller::Ide, request.own_ide_drives..IDE_DRIVES).or_else(find_sata)
        }
        (Bus::Ide | Bus::Sata, _) => find_sata(),
        (Bus::Usb, _) => find(Controller::Usb, 0..u8::MAX),
    }
}

fn count_ports(controller: Controller) -> u8 {
    match controller {
        Controller::Ide => IDE_DRIVES,
        Controller::Sata => SATA_PORTS,
        Controller::Usb => USB_PORTS,
        Controller::Lsi => LSI_TARGETS,
        Controller::Pvscsi => PVSCSI_TARGETS,
    }
}

/// The device id of the controller with this port.
fn format_id(port: DiskPort) -> String {
    let name = match port.controller {
        Controller::Ide => "ide",
        Controller::Sata => "sata",
        Controller::Usb => "usb",
        Controller::Lsi => "lsi",
        Controller::Pvscsi => "pvscsi",
    };
    format!("volume-{name}-{}", port.number / count_ports(port.controller))
}

/// The `-device` value of the controller with this port; `None` if it is built in. `busy`: the slots of a running guest.
pub(crate) fn format_controller(recorded: &mut HardwareRecord, port: DiskPort, busy: &BTreeSet<u8>) -> Option<String> {
    let model = match port.controller {
        Controller::Ide => return None,
        Controller::Sata => "ich9-ahci",
        Controller::Usb => &*format!("qemu-xhci,p2={USB_PORTS},p3={USB_PORTS}"),
        Controller::Lsi => "lsi53c895a",
        // QEMU does not migrate the ring of hot-plug messages: the next one would make the guest replay stale ones.
        Controller::Pvscsi => "pvscsi,use_msg=0",
    };
    let id = format_id(port);
    Some(format!("{model},id={id},{}", recorded.hotplug_address(&id, busy)))
}

/// The `-device` values of all controllers. Empty ones are included, because the source of a migration has them.
pub(crate) fn list_controllers(recorded: &mut HardwareRecord) -> Vec<String> {
    let used: BTreeSet<String> = recorded.ports.values().copied().map(format_id).collect();
    let mut devices = Vec::new();
    for controller in [Controller::Sata, Controller::Lsi, Controller::Pvscsi, Controller::Usb] {
        for number in (0..u8::MAX).step_by(count_ports(controller).into()) {
            let port = DiskPort { controller, number };
            let id = format_id(port);
            if used.contains(&id) || recorded.slots.contains_key(&id) {
                devices.extend(format_controller(recorded, port, &BTreeSet::new()));
            }
        }
    }
    devices
}

/// The `-device` value of a volume's disk.
pub(crate) fn format_disk(drive: Drive, port: DiskPort) -> String {
    let id = format_id(port);
    let number = port.number % count_ports(port.controller);
    let options = drive.short_serial_options();
    match port.controller {
        Controller::Ide => format!("ide-hd,bus=ide.{},unit={},{options}", number / 2, number % 2),
        Controller::Sata => format!("ide-hd,bus={id}.{number},{options}"),
        Controller::Usb => format!("usb-storage,bus={id}.0,port={},{options}", number + 1),
        Controller::Lsi | Controller::Pvscsi => format!("scsi-hd,bus={id}.0,scsi-id={number},{}", drive.scsi_options()),
    }
}

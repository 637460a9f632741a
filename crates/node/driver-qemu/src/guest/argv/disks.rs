//! The arguments for the guest's own disks and CDs, and for their controllers.

use std::collections::BTreeMap;

use driver::ImageFormat;
use driver::OwnDisk;
use driver::hardware::{Bus, IDE_DRIVES, SATA_PORTS, ScsiModel};
use qemu::{PAUSE_ON_WRITE_ERROR, format_name};
use serde_json::json;

use super::volumes::format_boot_index;
use super::volumes::{boot_option, error_option, volume, volumes_of};
use super::{CommandLine, Plan, fd};
use crate::guest::hardware::HardwareRecord;
use crate::guest::hardware::cd_drive::{self, DriveKind, IMAGE_DRIVE};

/// The fd set of the first ephemeral or swap disk. Those of volumes begin at 16.
const LOCAL_DISKS_SET: u8 = 8;

/// Returns the number of IDE positions that they occupy.
pub(super) fn disks(plan: &Plan<'_>, recorded: &mut HardwareRecord, line: &mut CommandLine) -> u8 {
    let wanted = &plan.wanted;
    let mut buses = Buses { scsi: wanted.scsi, used: BTreeMap::new() };
    cd_drive::assign(recorded, plan.spec);
    if let (Some(image), Some((disk, base))) = (&plan.spec.rescue, plan.rescue) {
        overlay(plan, line, ("rescue-disk", disk, 6), Some(("rescue-base", base, 7, image.format)));
        if image.format == ImageFormat::Iso || wanted.rescue.is_cdrom {
            let bus = wanted.rescue.bus.unwrap_or_else(|| cd_bus(plan, recorded));
            buses.attach(bus, Medium::Cd, "drive=rescue-base,id=rescue,bootindex=0", recorded, line);
        } else {
            let bus = wanted.rescue.bus.unwrap_or(wanted.disk_bus);
            buses.attach(bus, Medium::Disk, "drive=rescue-disk,id=rescue,bootindex=0", recorded, line);
        }
    }
    if !plan.spec.has_disk() && plan.spec.find_own_volume(OwnDisk::Root).is_none() {
        // Before all other disks: guests name disks in slot order.
        for at in volumes_of(plan).filter(|at| at.0.is_root) {
            let (bus, drive, boot) = (at.0.bus, qemu::Drive(at.0.id), boot_option(at.0));
            volume(plan, at, recorded, line);
            let options = match bus {
                Bus::Virtio => continue,
                Bus::Scsi => drive.scsi_options(),
                Bus::Ide | Bus::Sata | Bus::Usb => drive.short_serial_options(),
            };
            buses.attach(bus, Medium::Disk, &format!("{options}{boot}{}", error_option(at.0)), recorded, line);
        }
    } else {
        root(plan, recorded, &mut buses, line);
    }
    let mut files = plan.local_disks.iter().zip(LOCAL_DISKS_SET..);
    for disk in &plan.spec.local_disks {
        let name = disk.name();
        let drive = OwnDisk::of(disk).and_then(|own| own_volume(plan, own, recorded, line));
        if drive.is_none() {
            let Some((fd, set)) = files.next() else { continue };
            overlay(plan, line, (&name, *fd, set), None);
        }
        let drive = drive.as_ref().unwrap_or(&name);
        buses.attach(
            disk.bus,
            Medium::Disk,
            &format!("drive={drive},id={name},serial={name}{PAUSE_ON_WRITE_ERROR}"),
            recorded,
            line,
        );
    }
    volumes_of(plan).filter(|at| at.0.is_cdrom).for_each(|at| volume(plan, at, recorded, line));
    for drive in recorded.cd_drives.clone() {
        let DriveKind::Boot { volume, controller, boot_index } = drive.kind else { continue };
        let options = format!(
            "{},serial={}{}",
            drive.format_options(),
            qemu::Drive(volume.0).short_serial(),
            format_boot_index(boot_index)
        );
        buses.attach(controller.bus(), Medium::Cd, &options, recorded, line);
    }
    if plan.config_drive {
        line.pair("-add-fd", format!("fd={},set=3", fd::CONFIG));
        line.json(
            "-blockdev",
            json!({"driver": "file", "node-name": "config-file", "filename": "/dev/fdset/3", "read-only": true}),
        );
        line.json(
            "-blockdev",
            json!({"driver": "raw", "node-name": "config", "file": "config-file", "read-only": true}),
        );
        // A guest OS that cannot read its disk over virtio cannot read this over virtio either.
        let bus = wanted.cd_bus.unwrap_or(wanted.disk_bus);
        buses.attach(bus, Medium::CdOrStick, "drive=config,id=config-drive", recorded, line);
    }
    buses.count(Bus::Ide)
}

/// The root disk, and the CD if the image is an ISO.
fn root(plan: &Plan<'_>, recorded: &mut HardwareRecord, buses: &mut Buses, line: &mut CommandLine) {
    let format = plan.spec.image.format;
    let base = plan.spec.opens_image().then_some(("base", fd::BASE, 2, format));
    let drive = own_volume(plan, OwnDisk::Root, recorded, line);
    if drive.is_none() {
        overlay(plan, line, ("disk", fd::DISK, 1), base);
    } else if let Some(base) = base {
        base_image(line, base);
    }
    let options = format!("drive={},id=root,bootindex=1{PAUSE_ON_WRITE_ERROR}", drive.as_deref().unwrap_or("disk"));
    buses.attach(plan.wanted.disk_bus, Medium::Disk, &options, recorded, line);
    if format == ImageFormat::Iso {
        let emptied = recorded.cd_drives.iter().find(|drive| drive.kind == DriveKind::Image);
        let options = emptied.map_or_else(|| format!("drive=base,id={IMAGE_DRIVE}"), |drive| drive.format_options());
        buses.attach(cd_bus(plan, recorded), Medium::CdOrStick, &format!("{options},bootindex=2"), recorded, line);
    }
}

/// Adds the block nodes of the volume that has the data of `disk`, if any, and returns the top one.
fn own_volume(plan: &Plan<'_>, disk: OwnDisk, recorded: &mut HardwareRecord, line: &mut CommandLine) -> Option<String> {
    let found = volumes_of(plan).find(|at| at.0.own_disk == Some(disk))?;
    volume(plan, found, recorded, line);
    Some(qemu::Drive(found.0.id).top())
}

fn cd_bus(plan: &Plan<'_>, recorded: &HardwareRecord) -> Bus {
    plan.wanted.cd_bus.unwrap_or(if recorded.is_q35() { Bus::Sata } else { Bus::Ide })
}

/// The block nodes of a disk and its base image, each specified by name, descriptor and fd set.
fn overlay(
    plan: &Plan<'_>,
    line: &mut CommandLine,
    (name, fd, set): (&str, i32, u8),
    image: Option<(&str, i32, u8, ImageFormat)>,
) {
    line.pair("-add-fd", format!("fd={fd},set={set}"));
    let mut backing = serde_json::Value::Null;
    if let Some(image @ (name, _, _, format)) = image {
        base_image(line, image);
        // A CD is attached next to the disk, which starts empty: the firmware falls back to the CD until the disk is
        // bootable.
        if format != ImageFormat::Iso {
            backing = name.into();
        }
    }
    let file = format!("{name}-file");
    for node in [
        json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "discard": "unmap"}),
        json!({"driver": "qcow2", "node-name": name, "file": file, "backing": backing, "discard": "unmap"}),
    ] {
        line.blockdev(node, plan.file_io.get(&fd));
    }
}

/// The read-only block nodes of an image.
fn base_image(line: &mut CommandLine, (name, fd, set, format): (&str, i32, u8, ImageFormat)) {
    line.pair("-add-fd", format!("fd={fd},set={set}"));
    let file = format!("{name}-file");
    line.json(
        "-blockdev",
        json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "read-only": true}),
    );
    let mut base = json!({"driver": format_name(format), "node-name": name, "file": file, "read-only": true});
    if format_name(format) == "qcow2" {
        // An image has no backing file, regardless of its header.
        base["backing"] = serde_json::Value::Null;
    }
    line.json("-blockdev", base);
}

/// The content of a drive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Medium {
    Disk,
    Cd,
    /// A CD, but a read-only stick on USB, where existing guests have it as one.
    CdOrStick,
}

/// The disk controllers, added on demand.
struct Buses {
    scsi: ScsiModel,
    /// The number of drives on each.
    used: BTreeMap<&'static str, u8>,
}

impl Buses {
    fn count(&self, bus: Bus) -> u8 {
        self.used.get(bus.word()).copied().unwrap_or(0)
    }

    fn attach(
        &mut self,
        bus: Bus,
        medium: Medium,
        options: &str,
        recorded: &mut HardwareRecord,
        line: &mut CommandLine,
    ) {
        // A rebuild may have changed the machine type under a CD-ROM, and a rescue or a resize adds drives.
        let lacks_ide = recorded.is_q35() || self.count(Bus::Ide) == IDE_DRIVES;
        let bus = if bus == Bus::Ide && lacks_ide { Bus::Sata } else { bus };
        let before = self.used.entry(bus.word()).or_default();
        let number = *before;
        *before += 1;
        let (is_q35, thread) = (recorded.is_q35(), recorded.volume_thread());
        let mut controller = |device: &str, name: &str| {
            if number == 0 || (bus == Bus::Sata && number.is_multiple_of(SATA_PORTS)) {
                line.pair("-device", format!("{device},id={name},{}", recorded.address(name)));
            }
        };
        let device = match (bus, medium) {
            (Bus::Virtio, _) => {
                let id = options.split("id=").nth(1).and_then(|rest| rest.split(',').next()).unwrap_or(options);
                let thread = if medium == Medium::Disk { recorded.io_thread() } else { String::new() };
                format!("virtio-blk-pci,{options},{}{thread}", recorded.address(id))
            }
            (Bus::Scsi, _) => {
                let model = match self.scsi {
                    ScsiModel::Virtio => &*format!("virtio-scsi-pci{thread}"),
                    ScsiModel::Lsi => "lsi53c895a",
                    ScsiModel::Pvscsi => "pvscsi",
                };
                controller(model, "scsi");
                let device = if medium == Medium::Disk { "scsi-hd" } else { "scsi-cd" };
                format!("{device},bus=scsi.0,{options}")
            }
            (Bus::Usb, Medium::Cd) => {
                controller("qemu-xhci", "usb");
                line.pair("-device", format!("usb-bot,id=usb-cd-{number},bus=usb.0"));
                format!("scsi-cd,bus=usb-cd-{number}.0,{options}")
            }
            (Bus::Usb, _) => {
                controller("qemu-xhci", "usb");
                format!("usb-storage,bus=usb.0,{options}")
            }
            (Bus::Ide | Bus::Sata, _) => {
                let address = match (bus, is_q35) {
                    (Bus::Sata, _) if number >= SATA_PORTS => {
                        let name = format!("sata-{}", number / SATA_PORTS);
                        controller("ich9-ahci", &name);
                        format!("{name}.{}", number % SATA_PORTS)
                    }
                    (Bus::Sata, false) => {
                        controller("ich9-ahci", "sata");
                        format!("sata.{number}")
                    }
                    // The machine's built-in controller, which is of this type.
                    (_, true) => format!("ide.{number}"),
                    (_, false) => format!("ide.{},unit={}", number / 2, number % 2),
                };
                let device = if medium == Medium::Disk { "ide-hd" } else { "ide-cd" };
                format!("{device},bus={address},{options}")
            }
        };
        line.pair("-device", device);
    }
}

//! Tests of the addresses of volumes on each bus.

use driver::hardware::{Bus, ScsiModel};
use driver::{GuestSpec, Hardware, Volume};

use super::{Plan, VolumeBackend, argv};
use crate::guest::hardware::HardwareRecord;
use crate::tests_support::{hardware_record, plan, spec, volume};

fn build_spec(bus: Bus, numbers: impl Iterator<Item = usize>) -> GuestSpec {
    let ids = numbers.map(|number| format!("{number:08}-0000-4000-8000-000000000000").parse().unwrap());
    GuestSpec { volumes: ids.map(|id| Volume { bus, ..volume(id) }).collect(), ..spec() }
}

/// The `-device` values of a start, sorted.
fn list_devices(spec: &GuestSpec, wanted: &Hardware, recorded: &mut HardwareRecord) -> Vec<String> {
    let volumes = spec.volumes.iter().map(|_| VolumeBackend::File(12)).collect();
    let rescue = spec.rescue.as_ref().map(|_| (13, 14));
    recorded.retain_volumes(|id| spec.volumes.iter().any(|volume| volume.id == id));
    let line = argv(&Plan { volumes, rescue, wanted: wanted.clone(), ..plan(spec) }, recorded);
    recorded.check().unwrap();
    let mut devices: Vec<_> = line.windows(2).filter(|pair| pair[0] == "-device").map(|pair| pair[1].clone()).collect();
    devices.sort();
    devices
}

fn count(devices: &[String], part: &str) -> usize {
    devices.iter().filter(|device| device.contains(part)).count()
}

#[test]
fn volumes_and_controllers_stay_when_others_leave() {
    for (bus, scsi, volumes, controller, controllers) in [
        (Bus::Virtio, ScsiModel::Virtio, 64, "pci-bridge", 2),
        (Bus::Sata, ScsiModel::Virtio, 13, "ich9-ahci", 3),
        (Bus::Ide, ScsiModel::Virtio, 10, "ich9-ahci", 1),
        (Bus::Usb, ScsiModel::Virtio, 15, "qemu-xhci", 1),
        (Bus::Scsi, ScsiModel::Lsi, 30, "lsi53c895a", 4),
        (Bus::Scsi, ScsiModel::Pvscsi, 30, "pvscsi,", 1),
    ] {
        let wanted = Hardware { scsi, ..Hardware::default() };
        let mut recorded = HardwareRecord { has_expansion_bridges: true, ..hardware_record() };
        let mut before = list_devices(&build_spec(bus, 0..volumes), &wanted, &mut recorded);
        assert_eq!((count(&before, controller), recorded.volumes().len()), (controllers, volumes), "{before:#?}");
        before.retain(|device| (0..8).all(|number| !device.contains(&format!("serial={number:08}"))));
        assert_eq!(list_devices(&build_spec(bus, (8..volumes).rev()), &wanted, &mut recorded), before);
    }
}

#[test]
fn guest_of_format_3_retains_its_devices() {
    let wanted = Hardware { scsi: ScsiModel::Lsi, ..Hardware::default() };
    for bus in [Bus::Virtio, Bus::Scsi] {
        let spec = build_spec(bus, 0..16);
        let mut recorded = hardware_record();
        let before = list_devices(&spec, &wanted, &mut recorded);
        let stored = serde_json::to_string(&recorded).unwrap();
        assert!(!stored.contains("ports") && !stored.contains("expansion"), "{stored}");
        recorded.has_expansion_bridges = true;
        let mut after = list_devices(&spec, &wanted, &mut recorded);
        after.retain(|device| !device.starts_with("pci-bridge"));
        assert_eq!(after, before);
    }
}

#[test]
fn rescue_disk_displaces_a_volume_from_a_full_ide_bus() {
    let mut wanted = Hardware { disk_bus: Bus::Ide, ..Hardware::default() };
    let mut spec = build_spec(Bus::Ide, 0..2);
    let mut recorded = hardware_record();
    assert_eq!(count(&list_devices(&spec, &wanted, &mut recorded), "bus=ide."), 4);
    spec.rescue = Some(spec.image.clone());
    let devices = list_devices(&spec, &wanted, &mut recorded.clone());
    assert_eq!(["bus=ide.", "bus=volume-sata"].map(|part| count(&devices, part)), [4, 1]);
    wanted.rescue.bus = Some(Bus::Usb);
    let devices = list_devices(&spec, &wanted, &mut recorded);
    assert_eq!(["bus=ide.", "sata", "bus=usb.0,drive=rescue-disk"].map(|part| count(&devices, part)), [4, 0, 1]);
}

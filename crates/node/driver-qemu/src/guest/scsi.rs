//! The addresses of a guest's SCSI volumes.
//!
//! They have a virtio-scsi controller of their own, which is added with the first of them and then stays. Each is a
//! logical unit of target 0, as in Nova. The boot volume is not among them: it takes the place of the root disk.

use std::collections::BTreeSet;

use driver::VolumeId;
use qemu::{Drive, Result, refused};

use crate::guest::hardware::HardwareRecord;

/// The device id of the controller.
pub(crate) const CONTROLLER: &str = "volume-scsi";
/// The unit that marks a boot volume on the root disk's controller.
const BOOT_UNIT: u8 = 0;

/// Whether the guest has the controller.
pub(crate) fn has_controller(recorded: &HardwareRecord) -> bool {
    recorded.slots.contains_key(CONTROLLER)
}

/// The `-device` value of the controller. `busy`: the slots of a running guest.
pub(crate) fn controller(recorded: &mut HardwareRecord, busy: &BTreeSet<u8>) -> String {
    let address = recorded.hotplug_address(CONTROLLER, busy);
    format!("virtio-scsi-pci,id={CONTROLLER},{address}{}", recorded.volume_thread())
}

/// The `-device` value of a volume's disk. A new volume gets the lowest free unit.
pub(crate) fn disk(recorded: &mut HardwareRecord, volume: VolumeId) -> String {
    let taken: BTreeSet<u8> = recorded.units.values().copied().collect();
    let free = (BOOT_UNIT + 1..u8::MAX).find(|unit| !taken.contains(unit)).unwrap_or(u8::MAX);
    let unit = *recorded.units.entry(volume.to_string()).or_insert(free);
    format!("scsi-hd,{},bus={CONTROLLER}.0,scsi-id=0,lun={unit}", Drive(volume).scsi_options())
}

/// Records a volume whose device is among the guest's own disks and CD-ROMs.
pub(crate) fn record_boot_volume(recorded: &mut HardwareRecord, volume: VolumeId) {
    recorded.units.insert(volume.to_string(), BOOT_UNIT);
}

/// Whether this is such a boot volume. It cannot be hot-plugged.
pub(crate) fn is_boot_volume(recorded: &HardwareRecord, volume: VolumeId) -> bool {
    recorded.units.get(&volume.to_string()) == Some(&BOOT_UNIT)
}

/// Refuses more volumes than there are units.
pub(crate) fn check(recorded: &HardwareRecord) -> Result<()> {
    match recorded.units.values().any(|unit| *unit == u8::MAX) {
        true => Err(refused!("the server has more than {} SCSI volumes", u8::MAX - 1)),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scsi_volume_keeps_its_unit_until_detached() {
        let id = |number: usize| -> VolumeId { format!("00000000-0000-4000-8000-{number:012}").parse().unwrap() };
        let unit =
            |recorded: &mut HardwareRecord, number| qemu::qmp::device(&disk(recorded, id(number)))["lun"].clone();
        let mut recorded = crate::tests_support::hardware_record();
        record_boot_volume(&mut recorded, id(0));
        assert!((1..=250).all(|number| unit(&mut recorded, number) == json!(number)));
        assert!(recorded.slots.is_empty() && recorded.volumes().len() == 251 && is_boot_volume(&recorded, id(0)));
        recorded.retain_volumes(|volume| volume != id(7));
        let mut later: HardwareRecord = serde_json::from_value(json!(recorded)).unwrap();
        assert_eq!([250, 300, 7].map(|number| unit(&mut later, number)), [json!(250), json!(7), json!(251)]);
        later.check().unwrap();
        (301..305).for_each(|number| drop(disk(&mut later, id(number))));
        assert!(later.check().is_err());
    }
}

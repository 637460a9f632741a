//! The bus of a root disk, and the names that Linux gives the disks on each bus.

use node_spec::hardware::{Bus, Properties};

/// The image property that selects the bus of the root disk.
pub(crate) const PROPERTY: &str = "hw_disk_bus";

/// The bus of the root disk in these hardware properties.
pub(crate) fn of_root(hardware: &Properties) -> Bus {
    hardware.get(PROPERTY).and_then(|value| Bus::parse(PROPERTY, value).ok()).unwrap_or_default()
}

/// The name of the first disk on `bus`.
pub(crate) fn root_name(bus: Bus) -> &'static str {
    match bus {
        Bus::Virtio => "/dev/vda",
        Bus::Scsi | Bus::Sata | Bus::Usb => "/dev/sda",
        Bus::Ide => "/dev/hda",
    }
}

/// The name of the disk with this index on `bus`.
pub(crate) fn device_name(bus: Bus, index: usize) -> String {
    format!("{}{}", root_name(bus).trim_end_matches('a'), letters(index))
}

/// The suffix that Linux gives the disk with this index: `a` to `z`, then `aa`, `ab` and so on.
fn letters(index: usize) -> String {
    let letter = |index: usize| char::from(b"abcdefghijklmnopqrstuvwxyz"[index % 26]);
    (index / 26).checked_sub(1).map(letter).into_iter().chain([letter(index)]).collect()
}

//! The bus and the device name of a volume, and the number of volumes that each bus takes.
//!
//! The bus is chosen when the attachment is created and is stored with it, so a guest's disks never change buses.

use std::collections::BTreeMap;

use node_spec::Hardware;
use node_spec::hardware::{Bus, Properties};
use proto::release::Format;
use store::Reader;
use volumes::Attachment;

use crate::accept::error::AcceptError;
pub(crate) use crate::device_names::{PROPERTY, of_root};
use crate::device_names::{device_name, root_name};
use crate::server::Server;

/// Maximum number of volumes per server.
const VOLUMES_MAX: usize = 250;
/// Maximum number of virtio volumes per server. Each needs a PCI slot.
const VIRTIO_VOLUMES_MAX: usize = 16;
/// Retains the bus of an `attached` boot volume in `next`, the server's hardware after a rebuild. Rejects an image that
/// needs another bus.
pub(crate) fn retain_root(
    attached: Bus,
    current: &Properties,
    image: &BTreeMap<String, String>,
    next: &mut Properties,
) -> Result<(), String> {
    // Hardware properties omit virtio, which is the default.
    let (wanted, is_named) = (of_root(next), next.contains_key(PROPERTY) || image.contains_key(PROPERTY));
    if is_named && wanted != attached && wanted != of_root(current) {
        return Err(format!(
            "The image has hw_disk_bus={}, but the boot volume is attached to the {} bus. Create a new server instead.",
            wanted.word(),
            attached.word()
        ));
    }
    if attached == Bus::Virtio {
        return Ok(());
    }
    next.insert(PROPERTY.to_owned(), attached.word().to_owned());
    Hardware::from_properties(next)
        .map(drop)
        .map_err(|why| format!("The image cannot use the bus of the boot volume: {why}. Create a new server instead."))
}

/// The device name of a server's root disk.
pub fn root_device(server: &Server) -> &'static str {
    root_name(of_root(&server.content.hardware))
}

/// Parses the `disk_bus` of a block device mapping.
pub(crate) fn parse(value: Option<&str>, is_root: bool) -> Result<Option<Bus>, AcceptError> {
    let invalid = |why: String| AcceptError::Invalid(format!("Block Device Mapping is Invalid: {why}."));
    match value.map(|value| Bus::parse("disk_bus", value)).transpose().map_err(invalid)? {
        Some(bus @ (Bus::Ide | Bus::Sata | Bus::Usb)) if !is_root => {
            Err(invalid(format!("disk_bus {} is only supported for the boot disk. Use virtio or scsi", bus.word())))
        }
        bus => Ok(bus),
    }
}

/// The inputs that select the bus and the name of a server's next volume.
pub(crate) struct VolumeSlots<'a> {
    /// The bus that the server's image, flavor or boot mapping selects.
    root: Bus,
    /// Whether all nodes support volumes on other buses than virtio.
    supports_buses: bool,
    has_config_drive: bool,
    /// The device names of its ephemeral and swap disks.
    local_disks: Vec<String>,
    attached: &'a [Attachment],
}

impl<'a> VolumeSlots<'a> {
    pub(crate) fn of(reader: &Reader<'_>, server: &Server, attached: &'a [Attachment]) -> VolumeSlots<'a> {
        VolumeSlots {
            root: of_root(&server.content.hardware),
            supports_buses: store_format::mark::has_format(reader, Format::V3),
            has_config_drive: server.config_drive,
            local_disks: crate::local_disks::describe(server).map(|disk| disk.device).collect(),
            attached,
        }
    }

    /// The bus of the next volume: the requested one, or the server's default.
    pub(crate) fn bus(&self, requested: Option<Bus>, is_root: bool) -> Result<Bus, AcceptError> {
        let count = |bus| self.attached.iter().filter(|other| other.bus == bus && !other.is_cdrom).count();
        if self.attached.len() >= VOLUMES_MAX {
            let text = format!("The server has {VOLUMES_MAX} volumes, which is the maximum. Detach one first.");
            return Err(AcceptError::Forbidden(text));
        }
        let is_virtio_full = count(Bus::Virtio) >= VIRTIO_VOLUMES_MAX;
        let bus = match requested {
            Some(bus) => bus,
            None if !self.supports_buses => Bus::Virtio,
            None if is_root => self.root,
            // A guest with a SCSI volume has the driver.
            None if self.root == Bus::Scsi || (is_virtio_full && count(Bus::Scsi) > 0) => Bus::Scsi,
            None => Bus::Virtio,
        };
        if bus == Bus::Virtio && is_virtio_full {
            let fix = match self.supports_buses {
                true => "use a server whose image has hw_disk_bus=scsi",
                false => "an operator must run `mainstay upgrade finish`, and the image needs hw_disk_bus=scsi",
            };
            return Err(AcceptError::Forbidden(format!(
                "The server has {VIRTIO_VOLUMES_MAX} volumes, which is the maximum on the virtio bus. Detach one \
                 first. For up to {VOLUMES_MAX} volumes, {fix}."
            )));
        }
        Ok(bus)
    }

    /// The device name that the API shows for the next volume: the first free one on `bus`. A guest names its disks
    /// itself, so a request cannot choose.
    pub(crate) fn device(&self, bus: Bus, is_root: bool) -> Result<String, AcceptError> {
        if is_root {
            return Ok(root_name(bus).to_owned());
        }
        let is_free =
            |device: &str| device != root_name(self.root) && self.attached.iter().all(|other| other.device != device);
        // On virtio, the config drive follows the guest's own disks. On SCSI it is a CD.
        let (first, skipped) = if bus == Bus::Virtio { (1, usize::from(self.has_config_drive)) } else { (0, 0) };
        let names = (first..=first + skipped + self.local_disks.len() + VOLUMES_MAX).map(|at| device_name(bus, at));
        let mut names = names.filter(|name| !self.local_disks.contains(name)).skip(skipped);
        names.find(|name| is_free(name)).ok_or_else(|| AcceptError::Conflict("every device name is in use".into()))
    }
}

#[cfg(test)]
mod tests {
    use proto::volume::state::v1 as stored;
    use store::Record;

    use super::*;

    /// Attaches volumes until one is refused; the first has the bus `first`.
    fn fill(root: Bus, supports_buses: bool, first: Option<Bus>) -> (Vec<(Bus, String)>, String) {
        let (id, phase) = (bytes::Bytes::from(vec![1; 16]), stored::Phase::Attached.into());
        let stored = stored::Attachment { volume: id.clone(), id: id.clone(), server: id, phase, ..<_>::default() };
        let (template, mut attached) = (Attachment::from_stored(stored).unwrap(), Vec::new());
        loop {
            let slots = VolumeSlots {
                root,
                supports_buses,
                has_config_drive: false,
                local_disks: Vec::new(),
                attached: &attached,
            };
            let bus = match slots.bus(first.filter(|_| attached.is_empty()), false) {
                Ok(bus) => bus,
                Err(error) => return (attached.into_iter().map(|it| (it.bus, it.device)).collect(), error.to_string()),
            };
            let device = slots.device(bus, false).unwrap();
            attached.push(Attachment { bus, device, ..template.clone() });
        }
    }

    #[test]
    fn scsi_server_takes_250_volumes_with_linux_names() {
        let (all, refusal) = fill(Bus::Scsi, true, None);
        assert!(all.len() == 250 && all.iter().all(|(bus, _)| *bus == Bus::Scsi), "{all:?}");
        assert_eq!([0, 24, 25, 249].map(|at| &*all[at].1), ["/dev/sdb", "/dev/sdz", "/dev/sdaa", "/dev/sdiq"]);
        assert!(refusal.contains("250 volumes"), "{refusal}");
    }

    #[test]
    fn full_virtio_bus_is_refused_with_the_fix() {
        for (root, supports_buses, fix) in
            [(Bus::Virtio, true, "hw_disk_bus=scsi"), (Bus::Scsi, false, "upgrade finish")]
        {
            let (all, refusal) = fill(root, supports_buses, None);
            assert_eq!((all.len(), &all[15]), (16, &(Bus::Virtio, "/dev/vdq".to_owned())));
            assert!(refusal.contains(fix), "{refusal}");
        }
    }

    #[test]
    fn virtio_server_with_a_scsi_volume_continues_on_scsi() {
        let (all, _) = fill(Bus::Virtio, true, Some(Bus::Scsi));
        assert_eq!((all.len(), [0, 16, 17].map(|at| &*all[at].1)), (250, ["/dev/sda", "/dev/vdq", "/dev/sdb"]));
    }

    #[test]
    fn rebuild_retains_the_bus_of_the_boot_volume() {
        let one = |key: &str, value: &str| Properties::from([(key.to_owned(), value.to_owned())]);
        let (scsi, none) = (one(PROPERTY, "scsi"), Properties::new());
        let mut next = none.clone();
        assert!(retain_root(Bus::Scsi, &scsi, &one(PROPERTY, "virtio"), &mut next).is_err());
        retain_root(Bus::Scsi, &scsi, &none, &mut next).unwrap();
        assert_eq!(next, scsi);
        assert!(retain_root(Bus::Virtio, &none, &scsi, &mut next).is_err());
        // Release 0.1.0 has attached the boot volume to virtio regardless of its image.
        retain_root(Bus::Virtio, &scsi, &scsi, &mut next).unwrap();
        assert!(retain_root(Bus::Ide, &one(PROPERTY, "ide"), &none, &mut one("hw_machine_type", "q35")).is_err());
    }

    #[test]
    fn mapping_bus_is_parsed_or_refused_by_name() {
        assert_eq!(parse(Some(" SCSI "), false).unwrap(), Some(Bus::Scsi));
        assert_eq!(parse(Some("sata"), true).unwrap(), Some(Bus::Sata));
        for (value, is_root) in [("sata", false), ("ide", false), ("usb", false), ("fdc", true)] {
            let refusal = parse(Some(value), is_root).unwrap_err().to_string();
            assert!(refusal.contains("disk_bus") && refusal.contains(value), "{refusal}");
        }
    }
}

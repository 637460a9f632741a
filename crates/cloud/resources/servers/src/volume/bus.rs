//! The bus and the device name of a volume, and the number of volumes that each bus takes.
//!
//! The bus is chosen when the attachment is created and is stored with it, so a guest's disks never change buses.

use std::collections::{BTreeMap, BTreeSet};

use node_spec::Hardware;
use node_spec::hardware::{Bus, Firmware, IDE_DRIVES, Properties, SATA_PORTS, ScsiModel, USB_PORTS};
use proto::release::Format;
use store::{Reader, Record};
use store_format::mark::Mark;
use store_format::mark::has_format;
use volumes::Attachment;

use super::cdrom;
use crate::accept::error::AcceptError;
pub(crate) use crate::device_names::{PROPERTY, of_root};
use crate::device_names::{device_name, root_name};
use crate::server::{Server, State, VmState};

/// Maximum number of volumes per server.
pub(crate) const VOLUMES_MAX: usize = 250;
/// Maximum number of virtio volumes per server. Each needs a PCI slot.
const VIRTIO_VOLUMES_MAX: usize = 64;
/// The same for a guest without PCI expansion bridges.
const ROOT_BUS_VOLUMES_MAX: usize = 16;
/// Maximum number of SATA data volumes per server, on ten controllers.
const SATA_VOLUMES_MAX: usize = 60;
/// Retains the bus of an `attached` boot volume in `next`, the server's hardware after a rebuild. Rejects an image that
/// needs another bus.
pub(crate) fn retain_root(
    attached: Bus,
    current: &Properties,
    image: &BTreeMap<String, String>,
    next: &mut Properties,
) -> Result<(), String> {
    // Hardware properties omit virtio, which is the default.
    let is_named = next.contains_key(PROPERTY) || crate::hardware::rename_legacy(image).contains_key(PROPERTY);
    let wanted = of_root(next);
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
pub(crate) fn parse(value: Option<&str>) -> Result<Option<Bus>, AcceptError> {
    value.map(|value| Bus::parse("disk_bus", value)).transpose().map_err(|why| cdrom::invalid(&why))
}

fn is_running(server: &Server) -> bool {
    matches!(server.state, State::Active(_) | State::Paused(_) | State::Resized { is_off: false })
}

/// Whether the server is known to be older than the cell's format level.
fn predates_upgrade(reader: &Reader<'_>, server: &Server) -> bool {
    let mark = reader.entry(&Mark::KEY).and_then(|entry| Mark::decode_entry(entry).ok());
    // A copy or a restore of the store also writes the mark, and names its source in it.
    let Some((_, raised)) = mark.filter(|(mark, _)| mark.location.is_empty()) else { return false };
    reader.entry(&server.key()).is_some_and(|entry| entry.created < raised)
}

/// Whether this volume is attached and detached only while its guest is off.
pub(crate) fn needs_stopped_guest(reader: &Reader<'_>, attachment: &Attachment) -> bool {
    match attachment.is_cdrom {
        true => !has_format(reader, Format::V5),
        false => !attachment.bus.is_hotpluggable(),
    }
}

/// Rejects detaching such a volume while the server runs.
pub(crate) fn require_detachable(
    reader: &Reader<'_>,
    server: &Server,
    attachment: &Attachment,
) -> Result<(), AcceptError> {
    if !needs_stopped_guest(reader, attachment) || !is_running(server) {
        return Ok(());
    }
    let cause = match attachment.is_cdrom {
        true => "is a CD, which a running server can eject only when the cloud's upgrade is finished".to_owned(),
        false => format!("is on the {} bus, and cannot be hot-unplugged", attachment.bus.word()),
    };
    let fix = match server.state.kind() == VmState::Resized {
        true => "Confirm or revert the resize, and stop the server",
        false => "Stop the server first",
    };
    Err(AcceptError::Conflict(format!("The volume {} {cause}. {fix}.", attachment.volume)))
}

/// Begins with Nova's sentence, which clients recognize.
fn refuse_excess(most: usize, advice: &str) -> AcceptError {
    AcceptError::Forbidden(format!(
        "The maximum allowed number of disk devices ({most}) to attach to a single instance has been exceeded. {advice}."
    ))
}

/// A volume that needs a bus.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BusRequest {
    /// The `disk_bus` of its mapping.
    pub(crate) requested: Option<Bus>,
    pub(crate) is_root: bool,
    pub(crate) is_read_only: bool,
}

/// The inputs that select the bus and the name of a server's next volume.
pub(crate) struct VolumeSlots<'a> {
    /// With the disk bus that the server's image, flavor or boot mapping selects.
    hardware: Hardware,
    is_running: bool,
    /// Whether an earlier release has created it, so that its owner expects hot-plugged volumes on virtio.
    predates_upgrade: bool,
    has_config_drive: bool,
    /// The device names of its ephemeral and swap disks.
    local_disks: Vec<String>,
    /// The buses of its root disk and of the drives that are not volumes.
    own_drives: Vec<Bus>,
    attached: &'a [Attachment],
}

impl<'a> VolumeSlots<'a> {
    pub(crate) fn of(reader: &Reader<'_>, server: &Server, attached: &'a [Attachment]) -> VolumeSlots<'a> {
        let hardware = Hardware::from_properties(&server.content.hardware).unwrap_or_default();
        VolumeSlots {
            own_drives: cdrom::list_own_drives(server, &hardware),
            hardware,
            is_running: is_running(server),
            predates_upgrade: is_running(server) && predates_upgrade(reader, server),
            has_config_drive: server.config_drive,
            local_disks: crate::local_disks::describe(server).map(|disk| disk.device).collect(),
            attached,
        }
    }

    /// The bus of the next disk volume: the requested one, or the server's default.
    pub(crate) fn choose_bus(&self, request: BusRequest) -> Result<Bus, AcceptError> {
        if self.attached.len() >= VOLUMES_MAX {
            return Err(refuse_excess(VOLUMES_MAX, &format!("The server has {VOLUMES_MAX} volumes: detach one first")));
        }
        let bus = match request.requested {
            Some(bus) => cdrom::adapt_to_machine(bus, &self.hardware),
            None if request.is_root => self.hardware.disk_bus,
            None => self.choose_default(request.is_read_only),
        };
        if !request.is_root {
            self.require_free_port(bus)?;
        }
        Ok(bus)
    }

    /// The same for a CD-ROM.
    pub(crate) fn choose_cdrom_bus(&self, requested: Option<Bus>) -> Result<Bus, AcceptError> {
        let bus = cdrom::choose_bus(requested, &self.hardware)?;
        Ok(if requested.is_none() && bus == Bus::Ide && self.is_ide_full() { Bus::Sata } else { bus })
    }

    fn choose_default(&self, is_read_only: bool) -> Bus {
        // A guest with a volume on one of these buses has the driver.
        let has_scsi = self.count(Bus::Scsi) > 0;
        let has_virtio = self.count(Bus::Virtio) > 0;
        let prefers_scsi = has_scsi && self.count(Bus::Virtio) >= ROOT_BUS_VOLUMES_MAX;
        let paravirtual = if prefers_scsi { Bus::Scsi } else { Bus::Virtio };
        let preferred = match self.hardware.disk_bus {
            Bus::Scsi => return Bus::Scsi,
            Bus::Virtio => return paravirtual,
            Bus::Ide if self.is_ide_full() => Bus::Sata,
            bus @ (Bus::Ide | Bus::Sata | Bus::Usb) => bus,
        };
        let has_port = |bus| self.require_free_port(bus).is_ok();
        // ATA has neither hot-plug nor read-only disks.
        let is_possible = preferred == Bus::Usb || !(self.is_running || is_read_only);
        if is_possible && has_port(preferred) {
            preferred
        } else if has_scsi && !has_virtio {
            Bus::Scsi
        } else if has_virtio || self.predates_upgrade || !has_port(Bus::Usb) {
            paravirtual
        } else {
            // It needs no virtio driver either.
            Bus::Usb
        }
    }

    /// The disk volumes on `bus`. Except on virtio, the boot volume has another controller.
    fn count(&self, bus: Bus) -> usize {
        self.attached.iter().filter(|it| it.bus == bus && !it.is_cdrom && (!it.is_root || bus == Bus::Virtio)).count()
    }

    fn is_ide_full(&self) -> bool {
        let volumes = self.attached.iter().filter(|volume| !volume.is_root).map(|volume| &volume.bus);
        volumes.chain(&self.own_drives).filter(|bus| **bus == Bus::Ide).count() >= usize::from(IDE_DRIVES)
    }

    /// Whether the firmware finds the boot disk among many SATA disks. SeaBIOS has memory for about 12 emulated disks, and
    /// gives it to those that respond first.
    fn boots_among_sata_disks(&self) -> bool {
        let is_unaffected = match self.hardware.disk_bus {
            Bus::Virtio | Bus::Sata => true,
            Bus::Scsi => self.hardware.scsi == ScsiModel::Virtio,
            Bus::Ide | Bus::Usb => false,
        };
        is_unaffected || self.hardware.firmware == Firmware::Uefi
    }

    fn require_free_port(&self, bus: Bus) -> Result<(), AcceptError> {
        let name = bus.word();
        let most = match bus {
            // Only a create request can name IDE, and its drives are counted together.
            Bus::Scsi | Bus::Ide => return Ok(()),
            Bus::Virtio => VIRTIO_VOLUMES_MAX,
            Bus::Sata if self.boots_among_sata_disks() => SATA_VOLUMES_MAX,
            Bus::Sata => SATA_PORTS.into(),
            Bus::Usb => USB_PORTS.into(),
        };
        if self.count(bus) < most {
            return Ok(());
        }
        let advice = format!(
            "That is this server's limit on the {name} bus. For up to {VOLUMES_MAX} volumes, use an image with \
             hw_disk_bus=scsi"
        );
        Err(refuse_excess(most, &advice))
    }

    /// The device name that the API shows for the next volume: the first free one on `bus`. A guest names its disks
    /// itself, so a request cannot choose.
    pub(crate) fn device(&self, bus: Bus, is_root: bool) -> Result<String, AcceptError> {
        if is_root {
            return Ok(root_name(bus).to_owned());
        }
        let taken: BTreeSet<&str> = self.attached.iter().map(|other| other.device.as_str()).collect();
        let is_free = |device: &str| device != root_name(self.hardware.disk_bus) && !taken.contains(device);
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

    use super::*;

    /// Attaches volumes until one is refused; the first has the bus `first`.
    fn fill(root: Bus, first: Option<Bus>) -> (Vec<(Bus, String)>, String) {
        let (id, phase) = (bytes::Bytes::from(vec![1; 16]), stored::Phase::Attached.into());
        let stored = stored::Attachment { volume: id.clone(), id: id.clone(), server: id, phase, ..<_>::default() };
        let (template, mut attached) = (Attachment::from_stored(stored).unwrap(), Vec::new());
        loop {
            let slots = VolumeSlots {
                hardware: Hardware { disk_bus: root, ..Hardware::default() },
                is_running: false,
                predates_upgrade: false,
                own_drives: vec![root],
                has_config_drive: false,
                local_disks: Vec::new(),
                attached: &attached,
            };
            let requested = first.filter(|_| attached.is_empty());
            let bus = match slots.choose_bus(BusRequest { requested, ..BusRequest::default() }) {
                Ok(bus) => bus,
                Err(error) => return (attached.into_iter().map(|it| (it.bus, it.device)).collect(), error.to_string()),
            };
            let device = slots.device(bus, false).unwrap();
            attached.push(Attachment { bus, device, ..template.clone() });
        }
    }

    #[test]
    fn scsi_server_takes_250_volumes_with_linux_names() {
        let (all, refusal) = fill(Bus::Scsi, None);
        assert!(all.len() == 250 && all.iter().all(|(bus, _)| *bus == Bus::Scsi), "{all:?}");
        assert_eq!([0, 24, 25, 249].map(|at| &*all[at].1), ["/dev/sdb", "/dev/sdz", "/dev/sdaa", "/dev/sdiq"]);
        assert!(refusal.contains("250 volumes"), "{refusal}");
    }

    #[test]
    fn full_virtio_bus_is_refused_with_the_fix() {
        let (all, refusal) = fill(Bus::Virtio, None);
        assert_eq!((all.len(), &all[15]), (64, &(Bus::Virtio, "/dev/vdq".to_owned())));
        assert!(refusal.contains("hw_disk_bus=scsi"), "{refusal}");
    }

    #[test]
    fn virtio_server_with_a_scsi_volume_continues_on_scsi() {
        let (all, _) = fill(Bus::Virtio, Some(Bus::Scsi));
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
        assert_eq!(parse(Some(" SCSI ")).unwrap(), Some(Bus::Scsi));
        assert!(parse(Some("fdc")).unwrap_err().to_string().contains("disk_bus cannot be 'fdc'"));
    }

    #[test]
    fn volumes_follow_the_root_bus_up_to_its_limit() {
        let order = [Bus::Ide, Bus::Sata, Bus::Usb, Bus::Virtio];
        for (root, counts) in order.into_iter().zip([[3, 6, 15, 64], [0, 60, 15, 64], [0, 0, 15, 64], [0, 0, 0, 64]]) {
            let (all, refusal) = fill(root, None);
            let expected = order.into_iter().zip(counts).flat_map(|(bus, count)| std::iter::repeat_n(bus, count));
            assert!(all.iter().map(|(bus, _)| *bus).eq(expected), "{all:?}");
            assert!(refusal.contains("maximum allowed number of disk devices"), "{refusal}");
        }
    }

    #[test]
    fn running_sata_server_gets_a_hot_pluggable_bus() {
        for (predates_upgrade, expected) in [(false, Bus::Usb), (true, Bus::Virtio)] {
            let slots = VolumeSlots {
                hardware: Hardware { disk_bus: Bus::Sata, ..Hardware::default() },
                is_running: true,
                predates_upgrade,
                has_config_drive: false,
                local_disks: Vec::new(),
                own_drives: vec![Bus::Sata],
                attached: &[],
            };
            assert_eq!(slots.choose_bus(BusRequest::default()).unwrap(), expected);
        }
    }
}

//! The hardware that stays fixed for a guest's lifetime: its versioned machine type, its CPU model, and the PCI slot of
//! each device.
//!
//! Guests notice when these change: Windows must be reactivated, NICs get other names, and a guest whose exact machine
//! type is unknown can never migrate. So they are recorded before the first start and used for every later one,
//! regardless of the installed QEMU.
//!
//! A guest started by an earlier release has no such record. It gets one at its next start, with its previous CPU model
//! and PCI slots.

pub(crate) mod cd_drive;
pub(crate) mod disk_port;
pub(crate) mod io_profile;
pub(crate) mod machine;

use std::collections::{BTreeMap, BTreeSet};

use driver::hardware::Hardware;
use driver::{DriverError, GuestSpec, PortId, VolumeId};
use qemu::accel::Accel;
use qemu::files::write_atomic;
use qemu::firmware::{UefiFirmware, UefiVariant};
use qemu::tools::Tools;
use qemu::{BUS_SLOTS, Context, EXPANSION_BRIDGE_SLOTS, Result, files, refused};
use serde::{Deserialize, Serialize};

use self::disk_port::DiskPort;
use self::io_profile::IoProfile;
use crate::guest::cpu_layout::CpuLayout;
use crate::guest::firmware::require_uefi;
use crate::layout::GuestDir;

/// The CPU model of a guest for which neither the operator nor the cell has chosen one.
pub(crate) const DEFAULT_CPU_MODEL: &str = driver::cpu_model::BASELINE;
/// The host's CPU: faster for some programs, but the guest can only migrate to identical hosts.
pub(crate) const HOST_CPU_MODEL: &str = "host";

/// PCI slots for devices; those below and above belong to the machine.
const SLOTS: std::ops::Range<u8> = 2..0x1b;
/// Hot-pluggable devices take the slots from here on last, because a resize may add devices that need the root bus.
const FIRST_SPARE_SLOT: u8 = 0x17;
/// The prefix of a passthrough group's name, followed by its request.
pub(crate) const PASSTHROUGH: &str = "passthrough ";

/// The bridge for volumes and hot-plugged NICs on PCI Express machines, whose root slots do not support hot-plug.
pub(crate) const BRIDGE: &str = "volumes";
/// The prefix of a volume's device name, followed by its id.
const VOLUME: &str = "volume ";
/// The prefix of a NIC that the guest had at its first start, followed by the port id.
const BOOT_NIC: &str = "port ";
/// The prefix of a hot-plugged NIC.
const HOTPLUGGED_NIC: &str = "later port ";

/// Whether guests can boot with UEFI on this node.
pub(crate) fn has_uefi() -> bool {
    UefiFirmware::find(UefiVariant::Plain).is_some()
}

/// Creates a guest's firmware variables, if it has none.
pub(crate) fn ensure_nvram(dir: &GuestDir) -> Result<()> {
    let firmware = require_uefi(UefiVariant::Plain)?;
    if dir.nvram().exists() {
        return Ok(());
    }
    let created = std::fs::read(firmware.template).and_then(|bytes| write_atomic(&dir.nvram(), &bytes));
    created.context("cannot create the guest's firmware variables")
}

/// The recorded hardware.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HardwareRecord {
    /// The version of this record's format.
    pub(crate) version: u32,
    /// Its machine type, with a version.
    pub(crate) machine: String,
    /// Its CPU model, as QEMU names it, or [`HOST_CPU_MODEL`].
    pub(crate) processor: String,
    /// The [mitigation flags](super::cpu_flags) that were added to the model at its last boot. Format 3.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) cpu_flags: BTreeSet<String>,
    /// Its CPU topology and address width at its last boot. Format 3.
    #[serde(default, skip_serializing_if = "CpuLayout::is_default")]
    pub(crate) cpu_layout: CpuLayout,
    /// The I/O devices and features of its last boot. Format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) io: Option<IoProfile>,
    /// The PCI slots of its devices and attached volumes.
    pub(crate) slots: BTreeMap<String, u8>,
    /// The [logical units](super::scsi) of its volumes without a PCI slot, by volume id. Format 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) units: BTreeMap<String, u8>,
    /// The [ports](super::controllers) of its data volumes on emulated controllers, by volume id. Format 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) ports: BTreeMap<String, DiskPort>,
    /// Whether it has bridges with further PCI slots. A guest gets them when it boots at format 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_expansion_bridges: bool,
    /// The CD drives of its process, apart from one that has its image. The previous release ignores them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) cd_drives: Vec<cd_drive::CdDrive>,
    /// Whether its ISO image was ejected. Format 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_image_ejected: bool,
}

impl HardwareRecord {
    /// The PCI address of the named device, as `-device` options. A new device gets the next free slot.
    pub(crate) fn address(&mut self, device: &str) -> String {
        let slot = self.assign_slot(device, SLOTS.chain(self.list_expansion_slots()));
        format_address(self.root_bus(), slot)
    }

    fn root_bus(&self) -> &'static str {
        if self.is_q35() { "pcie.0" } else { "pci.0" }
    }

    /// The slots behind its expansion bridges, numbered as by [`qemu::Running::busy_slots`].
    fn list_expansion_slots(&self) -> Vec<u8> {
        let bridges = EXPANSION_BRIDGE_SLOTS.iter().zip(1..).filter(|_| self.has_expansion_bridges);
        // The first slot of each is that of its hot-plug controller.
        bridges.flat_map(|(_, number)| number * BUS_SLOTS + 1..(number + 1) * BUS_SLOTS).collect()
    }

    /// The `-device` values of those bridges. With `shpc`, the firmware reserves address space behind an empty one.
    pub(crate) fn list_expansion_bridges(&self) -> Vec<String> {
        let bridges = EXPANSION_BRIDGE_SLOTS.into_iter().zip(1_u8..).filter(|_| self.has_expansion_bridges);
        let devices = bridges.map(|(slot, number)| {
            let address = format_address(self.root_bus(), slot);
            format!("pci-bridge,id=expansion-{number},chassis_nr={number},shpc=on,{address}")
        });
        devices.collect()
    }

    /// The same for a volume. `busy`: slots of a running guest, which may be in use without being recorded here.
    pub(crate) fn volume_address(&mut self, volume: VolumeId, busy: &BTreeSet<u8>) -> String {
        let device = format!("{VOLUME}{volume}");
        let address = self.hotplug_address(&device, busy);
        // Legacy virtio needs I/O ports, and behind a bridge Linux finds them for only 8 hot-plugged disks.
        let is_behind_bridge = self.slots.get(&device).is_some_and(|slot| *slot >= BUS_SLOTS);
        if is_behind_bridge { address + ",disable-legacy=on" } else { address }
    }

    /// The same for any device that can be hot-plugged.
    pub(crate) fn hotplug_address(&mut self, device: &str, busy: &BTreeSet<u8>) -> String {
        let slots =
            (SLOTS.start..FIRST_SPARE_SLOT).chain(self.list_expansion_slots()).chain(FIRST_SPARE_SLOT..SLOTS.end);
        let slot = self.assign_slot(device, slots.filter(|slot| !busy.contains(slot)));
        format_address(if self.is_q35() { BRIDGE } else { "pci.0" }, slot)
    }

    /// The same for the boot volume, which stays attached for the guest's lifetime.
    pub(crate) fn root_volume_address(&mut self, volume: VolumeId) -> String {
        self.address(&format!("{VOLUME}{volume}"))
    }

    /// The same for a NIC that the guest starts with.
    pub(crate) fn nic_address(&mut self, port: PortId) -> String {
        if self.is_hotplugged(port) {
            self.hotplugged_nic_address(port, &BTreeSet::new())
        } else {
            self.address(&format!("{BOOT_NIC}{port}"))
        }
    }

    /// Gives the NICs of a guest's first start the slots that they had under libvirt, from which Linux derives `ens3`.
    pub(crate) fn assign_libvirt_slots(&mut self, ports: impl Iterator<Item = PortId>) {
        /// The slot after that of libvirt's display.
        const FIRST: u8 = 3;
        if self.slots.is_empty() {
            self.slots.extend(ports.map(|port| format!("{BOOT_NIC}{port}")).zip(FIRST..SLOTS.end));
        }
    }

    /// The same for a NIC hot-plugged into a running guest, whose `busy` slots may be in use without being recorded
    /// here.
    pub(crate) fn hotplugged_nic_address(&mut self, port: PortId, busy: &BTreeSet<u8>) -> String {
        self.hotplug_address(&format!("{HOTPLUGGED_NIC}{port}"), busy)
    }

    /// Whether this port's NIC was hot-plugged.
    pub(crate) fn is_hotplugged(&self, port: PortId) -> bool {
        self.slots.contains_key(&format!("{HOTPLUGGED_NIC}{port}"))
    }

    /// Removes all NICs except these.
    pub(crate) fn retain_nics(&mut self, keep: impl Fn(PortId) -> bool) {
        let port = |device: &str| device.strip_prefix(BOOT_NIC).or(device.strip_prefix(HOTPLUGGED_NIC))?.parse().ok();
        self.slots.retain(|device, _| port(device).is_none_or(&keep));
    }

    /// The slot of a device: its recorded one, or the first free candidate. Slot numbers are unique across all buses.
    fn assign_slot(&mut self, device: &str, mut candidates: impl Iterator<Item = u8>) -> u8 {
        let free = candidates.find(|slot| self.slots.values().all(|other| other != slot)).unwrap_or(SLOTS.end);
        *self.slots.entry(device.to_owned()).or_insert(free)
    }

    /// Refuses more devices than there are slots.
    pub(crate) fn check(&self) -> Result<()> {
        super::scsi::check(self)?;
        let expansion = self.list_expansion_slots();
        for (device, slot) in self.slots.iter().filter(|(_, slot)| **slot >= SLOTS.end) {
            // PCI Express devices do not work behind a conventional bridge.
            let needs_root_bus = device == BRIDGE || device.starts_with(PASSTHROUGH);
            if needs_root_bus || !expansion.contains(slot) {
                let most = SLOTS.len() + if needs_root_bus { 0 } else { expansion.len() };
                return Err(refused!(TooManyDevices(most), "the server has more than {most} disks and NICs"));
            }
        }
        Ok(())
    }

    /// Whether this volume is recorded as a virtio disk.
    pub(crate) fn has_volume_slot(&self, volume: VolumeId) -> bool {
        self.slots.contains_key(&format!("{VOLUME}{volume}"))
    }

    /// The volumes that should be attached while the guest runs.
    pub(crate) fn volumes(&self) -> Vec<VolumeId> {
        let ids = self.slots.keys().filter_map(|device| device.strip_prefix(VOLUME));
        ids.chain(self.units.keys().chain(self.ports.keys()).map(String::as_str))
            .filter_map(|id| id.parse().ok())
            .collect()
    }

    /// Removes all volumes except these.
    pub(crate) fn retain_volumes(&mut self, keep: impl Fn(VolumeId) -> bool) {
        for volume in self.volumes().into_iter().filter(|volume| !keep(*volume)) {
            self.slots.remove(&format!("{VOLUME}{volume}"));
            self.units.remove(&volume.to_string());
            self.ports.remove(&volume.to_string());
            self.cd_drives.iter_mut().for_each(|drive| drive.medium = drive.medium.filter(|it| it.0 != volume));
        }
    }

    /// Whether its machine has PCI Express.
    pub(crate) fn is_q35(&self) -> bool {
        self.machine.starts_with("pc-q35-")
    }

    /// The record in `dir`, if there is one.
    pub(crate) fn read(dir: &GuestDir) -> Result<Option<HardwareRecord>> {
        files::read(&dir.hardware())
    }

    /// The volumes in the record in `dir`.
    pub(crate) fn volumes_in(dir: &GuestDir) -> Result<Vec<VolumeId>> {
        Ok(HardwareRecord::read(dir)?.map_or(Vec::new(), |recorded| recorded.volumes()))
    }

    pub(crate) fn write(&self, dir: &GuestDir) -> Result<()> {
        files::write(&dir.hardware(), self).context("cannot record the guest's hardware")
    }

    /// The hardware of a guest without a record, with this CPU model.
    pub(crate) async fn fresh(tools: &Tools, wanted: &Hardware, processor: &str) -> Result<HardwareRecord> {
        let name = if wanted.machine.is_empty() { "pc" } else { &wanted.machine };
        let listed = tools.machines().await?;
        let machine = machine_in(&listed, name).ok_or_else(|| {
            refused!(MachineTypeUnavailable, "hw_machine_type {name} is not available with the QEMU of this node")
        })?;
        let (processor, cpu_flags) = (processor.to_owned(), BTreeSet::new());
        Ok(HardwareRecord {
            version: 1,
            cpu_layout: CpuLayout::default(),
            io: None,
            machine,
            processor,
            cpu_flags,
            slots: BTreeMap::new(),
            units: BTreeMap::new(),
            ports: BTreeMap::new(),
            has_expansion_bridges: false,
            cd_drives: Vec::new(),
            is_image_ejected: false,
        })
    }
}

/// The `-device` options of a slot, which is on `bus` unless it is behind an expansion bridge.
fn format_address(bus: &str, slot: u8) -> String {
    match slot / BUS_SLOTS {
        0 => format!("bus={bus},addr={slot:#x}"),
        number => format!("bus=expansion-{number},addr={:#x}", slot % BUS_SLOTS),
    }
}

/// QEMU's name for a CPU model under this accelerator.
pub(crate) fn model(accel: Accel, processor: &str) -> &str {
    match (accel, processor) {
        (Accel::Kvm, HOST_CPU_MODEL) => "host",
        (Accel::Tcg, HOST_CPU_MODEL) => "max",
        (Accel::Kvm | Accel::Tcg, name) => name,
    }
}

/// The hardware that the guest's image and flavor request.
pub(crate) fn wanted(spec: &GuestSpec) -> Result<Hardware> {
    Hardware::from_properties(&spec.hardware).map_err(DriverError::refused)
}

/// The versioned name of a machine in QEMU's list of them, whose lines are `NAME DESCRIPTION (alias of VERSIONED)`.
fn machine_in(listed: &str, name: &str) -> Option<String> {
    let line = listed.lines().find(|line| line.split_whitespace().next() == Some(name))?;
    let alias = line.split("(alias of ").nth(1).and_then(|rest| rest.split(')').next());
    let target = alias.unwrap_or(name);
    // A distribution's own type, such as pc-q35-noble, exists on no other distribution, and its name hides its limits.
    let family = ["pc-i440fx-", "pc-q35-"].into_iter().find(|family| target.starts_with(family));
    let upstream = family.filter(|family| parse_machine_version(target, family).is_none()).and_then(|family| {
        let names = listed.lines().filter_map(|line| line.split_whitespace().next());
        names.filter_map(|name| Some((parse_machine_version(name, family)?, name))).max()
    });
    Some(upstream.map_or(target, |(_, newest)| newest).to_owned())
}

fn parse_machine_version(name: &str, family: &str) -> Option<Vec<u32>> {
    name.strip_prefix(family)?.split('.').map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use crate::layout::Layout;

    use super::*;

    #[test]
    fn devices_keep_their_pci_slots() {
        let dir = tempfile::tempdir().unwrap();
        let guest = Layout::create(dir.path()).unwrap().guest(crate::tests_support::spec().id);
        std::fs::create_dir_all(guest.path()).unwrap();
        let mut recorded = crate::tests_support::hardware_record();
        assert_eq!(
            ["rng", "root", "net"].map(|device| recorded.address(device)),
            ["2", "3", "4"].map(|at| format!("bus=pci.0,addr=0x{at}"))
        );
        recorded.write(&guest).unwrap();
        let mut later = HardwareRecord::read(&guest).unwrap().unwrap();
        assert_eq!(later, recorded);
        later.slots.remove("root");
        assert_eq!(
            (later.address("net"), later.address("new")),
            ("bus=pci.0,addr=0x4".into(), "bus=pci.0,addr=0x3".into())
        );
    }

    #[test]
    fn volume_keeps_its_slot_until_detached() {
        let id = |number: usize| format!("00000000-0000-4000-8000-{number:012}").parse().unwrap();
        let ids: Vec<VolumeId> = (0..30).map(id).collect();
        let mut recorded = crate::tests_support::hardware_record();
        let address = |recorded: &mut HardwareRecord, id: usize| recorded.volume_address(ids[id], &[2, 3].into());
        assert_eq!(
            [0, 1, 0].map(|id| address(&mut recorded, id)),
            ["4", "5", "4"].map(|at| format!("bus=pci.0,addr=0x{at}"))
        );
        assert_eq!((recorded.address("net"), recorded.volumes()), ("bus=pci.0,addr=0x2".into(), ids[..2].to_vec()));
        recorded.retain_volumes(|id| id != ids[0]);
        assert_eq!((recorded.volumes(), address(&mut recorded, 2)), (vec![ids[1]], "bus=pci.0,addr=0x4".into()));
        recorded.check().unwrap();
        (0..30).for_each(|id| drop(address(&mut recorded, id)));
        assert!(matches!(recorded.check(), Err(DriverError::Refused(text)) if text.contains("more than 25")));
        let mut express = HardwareRecord { machine: "pc-q35-7.2".into(), ..crate::tests_support::hardware_record() };
        assert_eq!(
            (express.address("root"), address(&mut express, 0)),
            ("bus=pcie.0,addr=0x2".into(), "bus=volumes,addr=0x4".into())
        );
    }

    #[tokio::test]
    async fn machine_types_are_recorded_with_their_version() {
        let tools = Tools::default();
        let fresh = HardwareRecord::fresh(&tools, &Hardware::default(), DEFAULT_CPU_MODEL).await.unwrap();
        assert!(fresh.machine.starts_with("pc-i440fx-"), "{}", fresh.machine);
        let old = Hardware { machine: "pc-q35-0.1".into(), ..Hardware::default() };
        assert!(
            matches!(HardwareRecord::fresh(&tools, &old, DEFAULT_CPU_MODEL).await, Err(DriverError::Refused(text)) if text.contains("pc-q35-0.1"))
        );
    }

    #[test]
    fn alias_of_a_distribution_resolves_to_an_upstream_type() {
        let listed = "ubuntu PC (alias of pc-i440fx-noble)\npc-i440fx-noble PC (default)\npc PC (alias of pc-i440fx-8.2)\n\
                      q35 PC (alias of pc-q35-noble)\npc-q35-noble PC\npc-q35-2.12 PC\npc-q35-8.2 PC\npc-q35-7.2 PC\n";
        for (name, recorded) in [("pc", "pc-i440fx-8.2"), ("q35", "pc-q35-8.2"), ("pc-q35-7.2", "pc-q35-7.2")] {
            assert_eq!(machine_in(listed, name).unwrap(), recorded);
        }
    }
}

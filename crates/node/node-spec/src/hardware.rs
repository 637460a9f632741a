//! The virtual hardware that a guest's image or flavor requests, apart from its size.
//!
//! It is sent and stored as Nova image properties. Only non-default values are included, and a node rejects unknown
//! properties, so a guest never runs without a requested feature.

pub mod devices;
mod io;
pub mod limits;

use std::collections::BTreeMap;

pub use devices::{DeviceRequest, WatchdogAction};
pub use io::{IoRequest, Pointer};
pub use limits::FlavorLimits;
pub use world::boolean::is_true;

use crate::security::{self, Security};

use crate::cpu_layout::CpuRequest;

/// Hardware properties: name and value.
pub type Properties = BTreeMap<String, String>;

/// Defines an enum with one property value per variant. The first variant is the default.
macro_rules! choice {
    ($(#[doc = $doc:literal])+ $name:ident { $(#[doc = $of:literal] $variant:ident = $word:literal,)+ }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $(#[doc = $of] $variant,)+ }

        impl $name {
            const ALL: &[$name] = &[$($name::$variant),+];

            /// Its property value.
            pub const fn word(self) -> &'static str {
                match self { $($name::$variant => $word,)+ }
            }
        }

        impl Default for $name {
            fn default() -> $name {
                $name::ALL[0]
            }
        }

        impl Choice for $name {
            fn all() -> impl Iterator<Item = ($name, &'static str)> {
                $name::ALL.iter().map(|one| (*one, one.word()))
            }
        }
    };
}

trait Choice: Sized + Copy {
    fn all() -> impl Iterator<Item = (Self, &'static str)>;
}

choice! {
    /// The guest's firmware.
    Firmware {
        /// PC BIOS.
        Bios = "bios",
        /// UEFI.
        Uefi = "uefi",
    }
}

choice! {
    /// The bus of a disk or CD.
    Bus {
        /// Paravirtual.
        Virtio = "virtio",
        /// A SCSI controller.
        Scsi = "scsi",
        /// The IDE controller of old machines.
        Ide = "ide",
        /// An AHCI controller.
        Sata = "sata",
        /// A USB 3 controller.
        Usb = "usb",
    }
}

/// The drives of a machine's only IDE controller.
pub const IDE_DRIVES: u8 = 4;
/// The ports of one AHCI controller.
pub const SATA_PORTS: u8 = 6;
/// The most ports of one xHCI controller.
pub const USB_PORTS: u8 = 15;

/// The device of a rescue image. It is not among the properties that a server stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RescueDevice {
    /// `None`: the bus of the guest's disk or CDs.
    pub bus: Option<Bus>,
    /// Whether it is a CD-ROM even if the image is not an ISO.
    pub is_cdrom: bool,
}

/// The property of [`RescueDevice::bus`].
pub const RESCUE_BUS: &str = "hw_rescue_bus";
/// The property of [`RescueDevice::is_cdrom`].
pub const RESCUE_DEVICE: &str = "hw_rescue_device";

impl Bus {
    /// Whether QEMU can add and remove its disks while the guest runs.
    pub const fn is_hotpluggable(self) -> bool {
        matches!(self, Bus::Virtio | Bus::Scsi | Bus::Usb)
    }

    /// Parses the value of the field `key`, ignoring case and surrounding whitespace.
    ///
    /// # Errors
    /// A message that names the field and its allowed values.
    pub fn parse(key: &str, value: &str) -> Result<Bus, String> {
        parse_choice(key, &value.trim().to_ascii_lowercase())
    }

    /// Its value in messages, which is empty for virtio.
    pub fn encode(self) -> String {
        if self == Bus::Virtio { String::new() } else { self.word().to_owned() }
    }

    /// Reverses [`Bus::encode`].
    ///
    /// # Errors
    /// If the bus is unknown.
    pub fn decode(value: &str) -> Result<Bus, String> {
        if value.is_empty() { Ok(Bus::Virtio) } else { parse_choice("the bus of a volume", value) }
    }
}

choice! {
    /// The SCSI controller model.
    ScsiModel {
        /// Paravirtual.
        Virtio = "virtio-scsi",
        /// LSI Logic 53C895A.
        Lsi = "lsilogic",
        /// VMware PVSCSI.
        Pvscsi = "vmpvscsi",
    }
}

choice! {
    /// The NIC model.
    NicModel {
        /// Paravirtual.
        Virtio = "virtio",
        /// Intel 82540EM.
        E1000 = "e1000",
        /// Intel 82574L.
        E1000e = "e1000e",
        /// Realtek 8139.
        Rtl8139 = "rtl8139",
        /// NE2000.
        Ne2k = "ne2k_pci",
        /// AMD PCnet.
        Pcnet = "pcnet",
        /// VMware VMXNET3.
        Vmxnet3 = "vmxnet3",
    }
}

choice! {
    /// The video model. Nothing displays it, but boot loaders and Windows stop without one.
    Screen {
        /// Standard VGA.
        Vga = "vga",
        /// Cirrus Logic GD5446.
        Cirrus = "cirrus",
        /// Paravirtual.
        Virtio = "virtio",
        /// VMware SVGA.
        Vmvga = "vmvga",
        /// A frame buffer without VGA.
        Bochs = "bochs",
        /// None.
        None = "none",
    }
}

choice! {
    /// The sound device.
    SoundModel {
        /// Only the PC speaker, which every machine has.
        Speaker = "pcspk",
        /// Sound Blaster 16.
        Sb16 = "sb16",
        /// Ensoniq ES1370.
        Es1370 = "es1370",
        /// Intel 82801AA.
        Ac97 = "ac97",
        /// Intel HD Audio of ICH6.
        Ich6 = "ich6",
        /// Intel HD Audio of ICH9.
        Ich9 = "ich9",
    }
}

choice! {
    /// A USB controller in addition to those of disks and tablets.
    UsbModel {
        /// None.
        None = "none",
        /// QEMU's USB 3 controller.
        QemuXhci = "qemu-xhci",
        /// NEC's USB 3 controller.
        NecXhci = "nec-xhci",
    }
}

choice! {
    /// The virtual IOMMU.
    IommuModel {
        /// None.
        None = "none",
        /// Intel VT-d on q35. Other machines get the paravirtual one.
        Intel = "intel",
        /// Paravirtual.
        Virtio = "virtio",
    }
}

/// A guest's virtual hardware.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware {
    /// Its firmware.
    pub firmware: Firmware,
    /// Its machine type as QEMU names it; empty: the node's newest `pc`.
    pub machine: String,
    /// The bus of its disk.
    pub disk_bus: Bus,
    /// The bus of its CDs; `None`: chosen to match the disk bus.
    pub cd_bus: Option<Bus>,
    /// The device of its rescue image.
    pub rescue: RescueDevice,
    /// The controller model, if either bus is SCSI.
    pub scsi: ScsiModel,
    /// The model of its NICs.
    pub nic: NicModel,
    /// Its video model.
    pub screen: Screen,
    /// Whether it has a channel for QEMU's guest agent.
    pub agent: bool,
    /// Whether its disks are copied only while that agent has frozen its file systems.
    pub requires_quiesce: bool,
    /// Whether it runs Windows, which gets a different clock and Hyper-V enlightenments.
    pub windows: bool,
    /// Whether the hypervisor id is hidden from it.
    pub hidden: bool,
    /// Whether it gets a config drive even if none was requested.
    pub config_drive: bool,
    /// Whether it has an HPET; `None`: yes, except on Windows, whose clock drifts with one.
    pub hpet: Option<bool>,
    /// Its CPU topology and address width.
    pub cpu: CpuRequest,
    /// Its TPM and Secure Boot.
    pub security: Security,
    /// Its NIC queues and pointing device.
    pub io: IoRequest,
    /// Its optional devices, such as a watchdog.
    pub devices: DeviceRequest,
    /// The limits of its vCPUs, disks, NICs and RNG.
    pub limits: FlavorLimits,
}

const FIRMWARE: &str = "hw_firmware_type";
const MACHINE: &str = "hw_machine_type";
const DISK_BUS: &str = "hw_disk_bus";
const CD_BUS: &str = "hw_cdrom_bus";
const SCSI: &str = "hw_scsi_model";
const NIC: &str = "hw_vif_model";
const SCREEN: &str = "hw_video_model";
const AGENT: &str = "hw_qemu_guest_agent";
/// The property of [`Hardware::requires_quiesce`].
pub const REQUIRE_QUIESCE: &str = "os_require_quiesce";
/// Present if the NICs need the PCI slots that libvirt assigns. Only the cell sets it, for imported servers. Format 4.
pub const LIBVIRT_NIC_SLOTS: &str = "libvirt_nic_slots";
/// The seconds for which a stop waits for the guest. Only the cell reads it. Format 5.
pub const SHUTDOWN_TIMEOUT: &str = "os_shutdown_timeout";
const OS: &str = "os_type";
const HIDDEN: &str = "img_hide_hypervisor_id";
const CONFIG_DRIVE: &str = "img_config_drive";
const HPET: &str = "hw_time_hpet";

impl Hardware {
    /// The supported properties.
    pub const PROPERTIES: [&str; 16] = [
        FIRMWARE,
        MACHINE,
        DISK_BUS,
        CD_BUS,
        SCSI,
        NIC,
        SCREEN,
        AGENT,
        REQUIRE_QUIESCE,
        OS,
        HIDDEN,
        CONFIG_DRIVE,
        HPET,
        io::MULTIQUEUE,
        io::POINTER_MODEL,
        io::INPUT_BUS,
    ];

    /// The allowed values of a property, the default first. Empty if they cannot be enumerated.
    pub fn choices(property: &str) -> Vec<&'static str> {
        fn of<T: Choice>() -> Vec<&'static str> {
            T::all().map(|(_, word)| word).collect()
        }
        match property {
            FIRMWARE => of::<Firmware>(),
            DISK_BUS | CD_BUS => of::<Bus>(),
            SCSI => of::<ScsiModel>(),
            NIC => of::<NicModel>(),
            SCREEN => of::<Screen>(),
            AGENT | REQUIRE_QUIESCE | HIDDEN | HPET => vec!["false", "true"],
            OS => vec!["linux", "windows"],
            io::MULTIQUEUE | io::POINTER_MODEL | io::INPUT_BUS => IoRequest::choices(property),
            CONFIG_DRIVE => vec!["optional", "mandatory"],
            _ => Vec::new(),
        }
    }

    /// Parses properties, ignoring case and surrounding whitespace in values.
    ///
    /// # Errors
    /// A message that names the property and its allowed values.
    pub fn from_properties(words: &Properties) -> Result<Hardware, String> {
        let mut found = Hardware::default();
        for (key, value) in words {
            let value = &*value.trim().to_ascii_lowercase();
            match &**key {
                FIRMWARE => found.firmware = parse_choice(key, value)?,
                MACHINE => found.machine = machine(value)?,
                DISK_BUS => found.disk_bus = parse_choice(key, value)?,
                CD_BUS => found.cd_bus = Some(parse_choice(key, value)?),
                RESCUE_BUS => found.rescue.bus = Some(parse_choice(key, value)?),
                RESCUE_DEVICE => found.rescue.is_cdrom = value == "cdrom",
                SCSI => found.scsi = parse_choice(key, value)?,
                NIC => found.nic = parse_choice(key, value)?,
                SCREEN => found.screen = parse_choice(key, value)?,
                AGENT => found.agent = is_true(value),
                REQUIRE_QUIESCE => found.requires_quiesce = is_true(value),
                OS => found.windows = value == "windows",
                HIDDEN => found.hidden = is_true(value),
                CONFIG_DRIVE if value == "mandatory" => found.config_drive = true,
                CONFIG_DRIVE if value == "optional" => found.config_drive = false,
                CONFIG_DRIVE => return Err(format!("{key} cannot be '{value}': it is mandatory or optional")),
                HPET => found.hpet = Some(is_true(value)),
                security::TPM_VERSION | security::TPM_MODEL | security::SECURE_BOOT | security::VARIABLES => {
                    found.security.set(key, value)?
                }
                io::MULTIQUEUE | io::POINTER_MODEL | io::INPUT_BUS => found.io.set(key, value)?,
                name if DeviceRequest::PROPERTIES.contains(&name) => {
                    found.devices.set(name, value).map_err(|why| format!("{key} cannot be '{value}': {why}"))?
                }
                name if FlavorLimits::PROPERTIES.contains(&name) => {
                    found.limits.set(name, value).map_err(|why| format!("{key} cannot be '{value}': {why}"))?
                }
                name if CpuRequest::has_property(name) => found.cpu.set(name, value)?,
                LIBVIRT_NIC_SLOTS | SHUTDOWN_TIMEOUT => {}
                _ if crate::numa::is_image_property(key) => {}
                _ => return Err(format!("{key} is not supported")),
            }
        }
        if found.io.multiqueue == Some(true) && found.nic != NicModel::Virtio {
            return Err(format!("{} needs {NIC} virtio, not {}", io::MULTIQUEUE, found.nic.word()));
        }
        let buses = [(DISK_BUS, Some(found.disk_bus)), (CD_BUS, found.cd_bus)];
        let ide = buses.into_iter().find(|(_, bus)| *bus == Some(Bus::Ide));
        match ide {
            Some((key, _)) if found.is_q35() => Err(format!("{key} cannot be 'ide' on a q35 machine: use 'sata'")),
            _ => Ok(found),
        }
    }

    /// Converts to properties, omitting default values.
    pub fn properties(&self) -> Properties {
        let default_value = Hardware::default();
        let word = |key: &str, own: &str, default_value: &str| {
            (own != default_value).then(|| (key.to_owned(), own.to_owned()))
        };
        let mark = |key: &str, set: bool, value: &str| set.then(|| (key.to_owned(), value.to_owned()));
        let all = [
            word(FIRMWARE, self.firmware.word(), default_value.firmware.word()),
            word(MACHINE, &self.machine, ""),
            word(DISK_BUS, self.disk_bus.word(), default_value.disk_bus.word()),
            self.cd_bus.map(|bus| (CD_BUS.to_owned(), bus.word().to_owned())),
            word(SCSI, self.scsi.word(), default_value.scsi.word()),
            word(NIC, self.nic.word(), default_value.nic.word()),
            word(SCREEN, self.screen.word(), default_value.screen.word()),
            mark(AGENT, self.agent, "true"),
            mark(REQUIRE_QUIESCE, self.requires_quiesce, "true"),
            mark(OS, self.windows, "windows"),
            mark(HIDDEN, self.hidden, "true"),
            mark(CONFIG_DRIVE, self.config_drive, "mandatory"),
            self.hpet.map(|hpet| (HPET.to_owned(), hpet.to_string())),
        ];
        all.into_iter()
            .flatten()
            .chain(self.cpu.properties())
            .chain(self.security.properties())
            .chain(self.io.properties())
            .chain(self.devices.properties())
            .chain(self.limits.properties())
            .collect()
    }

    /// The os-traits of a node that supports all of this hardware.
    pub fn traits() -> impl Iterator<Item = String> {
        fn of<T: Choice>(group: &str) -> impl Iterator<Item = String> {
            T::all().map(move |(_, word)| format!("COMPUTE_{group}_{}", word.to_ascii_uppercase()))
        }
        let firmware = of::<Firmware>("FIRMWARE").chain(of::<Screen>("GRAPHICS_MODEL"));
        let security = security::TPM_TRAITS.into_iter().chain([security::SECURE_BOOT_TRAIT]).map(str::to_owned);
        firmware.chain(security).chain(of::<Bus>("STORAGE_BUS")).chain(of::<NicModel>("NET_VIF_MODEL"))
    }

    /// Whether its machine type is q35 (PCI Express).
    pub fn is_q35(&self) -> bool {
        self.machine == "q35" || self.machine.starts_with("pc-q35-")
    }
}

fn parse_choice<T: Choice>(key: &str, value: &str) -> Result<T, String> {
    let known = || T::all().map(|(_, word)| word).collect::<Vec<_>>().join(", ");
    let found = T::all().find(|(_, word)| *word == value).map(|(one, _)| one);
    found.ok_or_else(|| format!("{key} cannot be '{value}': it is one of {}", known()))
}

fn machine(value: &str) -> Result<String, String> {
    let versioned = ["pc-i440fx-", "pc-q35-"].iter().filter_map(|family| value.strip_prefix(family));
    let version = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if ["pc", "q35"].contains(&value) || versioned.into_iter().any(version) {
        return Ok(value.to_owned());
    }
    Err(format!("{MACHINE} cannot be '{value}': it is pc, q35, or a version of one of them such as pc-q35-7.2"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(all: &[(&str, &str)]) -> Properties {
        all.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn properties_ignore_case_and_whitespace() {
        let given =
            words(&[(FIRMWARE, " UEFI "), (AGENT, "Yes"), (OS, "linux"), (MACHINE, "pc-q35-7.2"), (NIC, "virtio")]);
        let hardware = Hardware::from_properties(&given).unwrap();
        assert_eq!((hardware.firmware, hardware.agent, hardware.windows), (Firmware::Uefi, true, false));
        assert_eq!(hardware.properties(), words(&[(FIRMWARE, "uefi"), (AGENT, "true"), (MACHINE, "pc-q35-7.2")]));
        assert_eq!(Hardware::from_properties(&hardware.properties()), Ok(hardware));
        assert_eq!(Hardware::default().properties(), Properties::new());
    }

    #[test]
    fn unknown_properties_are_rejected_by_name() {
        for (key, value, expected) in [
            (DISK_BUS, "floppy", "hw_disk_bus cannot be 'floppy': it is one of virtio, scsi, ide, sata, usb"),
            (MACHINE, "virt", "hw_machine_type cannot be 'virt'"),
            (MACHINE, "pc-q35-7.2,accel=kvm", "hw_machine_type cannot be"),
            ("hw_future", "x", "hw_future is not supported"),
        ] {
            let error = Hardware::from_properties(&words(&[(key, value)])).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        assert!(Hardware::from_properties(&words(&[(MACHINE, "q35"), (DISK_BUS, "ide")])).is_err());
    }
}

//! PCI passthrough: the operator's rules for devices, and the names that nodes and the control plane share.
//!
//! Each offered IOMMU group is a part of its node with one unit of one resource class. The class follows from the alias
//! or the physical network.

use std::fmt::{self, Write};
use std::str::FromStr;

use proto::agent::v1 as message;

use crate::assignment::{Assignment, PartClaim};
use crate::ids::PortId;
use crate::message::{DecodeError, Result, bytes, id, to_u16};

/// The maximum number of passthrough devices and direct ports of one guest.
pub const DEVICES_MAX: usize = 16;
/// The maximum length of an alias.
const ALIAS_CHARS_MAX: usize = 64;
/// The prefix of a part's name, followed by the lowest address in its IOMMU group. Group numbers change between boots.
const PART_PREFIX: &str = "pci_";
const ALIAS_GROUP: &str = "pci:";
const PORT_GROUP: &str = "port:";

/// The address of a PCI function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PciAddress {
    domain: u32,
    bus: u8,
    slot: u8,
    function: u8,
}

impl PciAddress {
    /// Whether both are functions of one device.
    pub fn is_same_slot(self, other: PciAddress) -> bool {
        (self.domain, self.bus, self.slot) == (other.domain, other.bus, other.slot)
    }

    /// The name of the part whose lowest address this is.
    pub fn part(self) -> String {
        format!("{PART_PREFIX}{self}")
    }

    /// The address in a part's name.
    pub fn of_part(part: &str) -> Option<PciAddress> {
        part.strip_prefix(PART_PREFIX)?.parse().ok()
    }
}

fn hex<T: TryFrom<u32>>(text: &str) -> Option<T> {
    let digits = text.trim().trim_start_matches("0x");
    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u32::from_str_radix(digits, 16).ok().filter(|_| is_hex)?.try_into().ok()
}

impl FromStr for PciAddress {
    type Err = String;

    /// Accepts the forms of `lspci`, `lshw`, `nvidia-smi` and libvirt.
    fn from_str(text: &str) -> Result<PciAddress, String> {
        let lower = text.trim().to_ascii_lowercase();
        let bare = lower.strip_prefix("pci").map_or(&*lower, |rest| rest.trim_start_matches(['@', '_', '-', ':']));
        let parsed = || {
            let (domain, bus, slot, function) = match bare.split([':', '.', '_']).collect::<Vec<_>>()[..] {
                [bus, slot, function] if bare.contains('.') => ("0", bus, slot, function),
                [domain, bus, slot, function] => (domain, bus, slot, function),
                _ => return None,
            };
            let (slot, function) = (hex::<u8>(slot)?, hex::<u8>(function)?);
            let address = PciAddress { domain: hex(domain)?, bus: hex(bus)?, slot, function };
            (slot < 32 && function < 8).then_some(address)
        };
        parsed().ok_or_else(|| format!("{text:?} is not a PCI address such as 0000:01:00.0"))
    }
}

impl fmt::Display for PciAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}:{:02x}:{:02x}.{}", self.domain, self.bus, self.slot, self.function)
    }
}

/// The vendor and device id of a PCI function.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PciId {
    /// The vendor id.
    pub vendor: u16,
    /// The device id.
    pub device: u16,
}

impl FromStr for PciId {
    type Err = String;

    fn from_str(text: &str) -> Result<PciId, String> {
        let lower = text.trim().trim_matches(['[', ']']).to_ascii_lowercase();
        let halves = lower.split_once(':').or_else(|| lower.split_once(' '));
        let id = halves.and_then(|(vendor, device)| Some(PciId { vendor: hex(vendor)?, device: hex(device)? }));
        id.ok_or_else(|| format!("{text:?} is not a vendor and device id such as 10de:1eb8"))
    }
}

impl fmt::Display for PciId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}:{:04x}", self.vendor, self.device)
    }
}

/// The name by which flavors request a kind of device. Letter case is ignored, and `-` and `.` equal `_`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alias(String);

impl Alias {
    /// The prefix of the resource classes of aliases.
    pub const CLASS_PREFIX: &'static str = "CUSTOM_PCI_";

    /// Its resource class.
    pub fn class(&self) -> String {
        format!("{}{}", Alias::CLASS_PREFIX, self.0.to_ascii_uppercase())
    }

    /// The request group of a guest's device with this index.
    pub fn group(&self, index: usize) -> String {
        format!("{ALIAS_GROUP}{self}:{index}")
    }
}

impl FromStr for Alias {
    type Err = String;

    fn from_str(text: &str) -> Result<Alias, String> {
        let name = text.trim().to_ascii_lowercase().replace(['-', '.'], "_");
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if is_plain && (1..=ALIAS_CHARS_MAX).contains(&name.len()) {
            return Ok(Alias(name));
        }
        Err(format!("{text:?} is not a valid alias: use 1 to {ALIAS_CHARS_MAX} letters, digits, _, - and ."))
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The prefix of the resource classes of virtual functions.
pub const FUNCTION_CLASS_PREFIX: &str = "CUSTOM_VF_";

/// The resource class of virtual functions on a physical network. Different networks never share a class.
pub fn function_class(physical_network: &str) -> String {
    physical_network.bytes().fold(FUNCTION_CLASS_PREFIX.to_owned(), |mut class, byte| {
        if byte.is_ascii_lowercase() || byte.is_ascii_digit() {
            class.push(char::from(byte.to_ascii_uppercase()));
        } else {
            write!(class, "_{byte:02X}").expect("writing to a string cannot fail");
        }
        class
    })
}

/// The request group of a direct port's virtual function.
pub fn port_group(port: PortId) -> String {
    format!("{PORT_GROUP}{port}")
}

/// The operator's selection of devices to offer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceRule {
    /// The device at an address.
    Address(Alias, PciAddress),
    /// All devices with an id.
    Id(Alias, PciId),
    /// All virtual functions of a NIC, for direct ports.
    Functions {
        /// The physical network that the NIC is connected to.
        physical_network: String,
        /// The interface of its physical function.
        interface: String,
    },
}

impl DeviceRule {
    /// The resource class of its devices.
    pub fn class(&self) -> String {
        match self {
            DeviceRule::Address(alias, _) | DeviceRule::Id(alias, _) => alias.class(),
            DeviceRule::Functions { physical_network, .. } => function_class(physical_network),
        }
    }
}

/// A NIC that is a virtual function. It has no tap, and is not among [`crate::GuestSpec::nics`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectNic {
    /// The port that backs it.
    pub port: PortId,
    /// Its MAC address, lower case with colons.
    pub mac: String,
    /// Its network's VLAN; `None` on a flat network.
    pub vlan: Option<u16>,
    /// Whether frames from other MAC addresses are dropped.
    pub spoof_check: bool,
}

impl From<&DirectNic> for message::DirectNic {
    fn from(nic: &DirectNic) -> message::DirectNic {
        let (port, vlan) = (bytes(nic.port.as_uuid()), nic.vlan.unwrap_or(0).into());
        message::DirectNic { port, mac: nic.mac.clone(), vlan, spoof_check: nic.spoof_check }
    }
}

impl TryFrom<message::DirectNic> for DirectNic {
    type Error = DecodeError;
    fn try_from(nic: message::DirectNic) -> Result<DirectNic> {
        let (port, vlan) = (PortId::from_uuid(id(&nic.port)?), Some(to_u16(nic.vlan)?).filter(|vlan| *vlan != 0));
        Ok(DirectNic { port, mac: nic.mac, vlan, spoof_check: nic.spoof_check })
    }
}

/// A guest's claim on an IOMMU group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceClaim<'a> {
    /// The request group that it satisfies.
    pub group: &'a str,
    /// The lowest address in the IOMMU group.
    pub address: PciAddress,
    /// The claimed resource class.
    pub class: &'a str,
    /// The NIC that it backs.
    pub nic: Option<&'a DirectNic>,
}

impl Assignment {
    /// Its claims on PCI devices.
    ///
    /// # Errors
    /// If a claim names no device, or claims and direct NICs do not match.
    pub fn devices(&self) -> Result<Vec<DeviceClaim<'_>>, String> {
        let is_claimed = |nic: &&DirectNic| self.parts.iter().any(|claim| claim.group == port_group(nic.port));
        if let Some(nic) = self.direct_nics.iter().find(|nic| !is_claimed(nic)) {
            return Err(format!("the direct port {} has no virtual function on this node", nic.port));
        }
        let is_device = |claim: &&PartClaim| [ALIAS_GROUP, PORT_GROUP].iter().any(|kind| claim.group.starts_with(kind));
        self.parts.iter().filter(is_device).map(|claim| self.device(claim)).collect()
    }

    fn device<'a>(&'a self, claim: &'a PartClaim) -> Result<DeviceClaim<'a>, String> {
        let PartClaim { part, group, resources } = claim;
        let nic = self.direct_nics.iter().find(|nic| port_group(nic.port) == *group);
        match (PciAddress::of_part(part), resources.keys().next()) {
            _ if nic.is_none() && group.starts_with(PORT_GROUP) => Err(format!("the claim {group} has no direct port")),
            (Some(address), Some(class)) => Ok(DeviceClaim { group, address, class, nic }),
            _ => Err(format!("the part {part} is not a PCI device: name devices under \"devices\" in the offers file")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_ids_are_read_as_tools_print_them() {
        for text in ["0000:3b:00.1", " 3B:00.1 ", "00000000:3B:00.1", "pci_0000_3b_00_1", "pci@0000:3b:00.1"] {
            assert_eq!(text.parse::<PciAddress>().unwrap().to_string(), "0000:3b:00.1", "{text}");
        }
        for text in ["", "3b:00", "0000:01:00", "3b:20.0", "3b:00.8", "100:00.0", "10de:1eb8"] {
            assert!(text.parse::<PciAddress>().is_err(), "{text}");
        }
        for text in ["10de:1eb8", "[10DE:1EB8]", "0x10de:0x1eb8", "10de 1eb8"] {
            assert_eq!(text.parse::<PciId>().unwrap().to_string(), "10de:1eb8", "{text}");
        }
        assert!(["10de", "10de:", "10de:1eb80", "01:00.0"].iter().all(|text| text.parse::<PciId>().is_err()));
    }

    #[test]
    fn classes_follow_from_aliases_and_networks() {
        assert_eq!(" Tesla-T4".parse::<Alias>().unwrap().class(), "CUSTOM_PCI_TESLA_T4");
        assert!("a b".parse::<Alias>().is_err());
        let classes = ["physnet1", "a-b", "a_b", "A"].map(function_class);
        assert_eq!(classes, ["CUSTOM_VF_PHYSNET1", "CUSTOM_VF_A_2DB", "CUSTOM_VF_A_5FB", "CUSTOM_VF__41"]);
    }
}

//! PCI functions as sysfs shows them.

use std::path::PathBuf;

use driver::pci::{PciAddress, PciId};

use crate::host::{Host, link_name, names, text};

pub(crate) const VFIO_DRIVER: &str = "vfio-pci";
/// The locations of the database of device names, in Debian and in Fedora.
const NAME_DATABASES: [&str; 2] = ["usr/share/misc/pci.ids", "usr/share/hwdata/pci.ids"];
/// The lines of the attribute `resource` that are base address registers.
const BARS: usize = 6;

/// A PCI function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    /// Its address.
    pub address: PciAddress,
    /// Its vendor and device id.
    pub id: PciId,
    /// Its class and subclass.
    pub class: u16,
    /// The driver that it is bound to.
    pub driver: Option<String>,
    /// Its IOMMU group.
    pub group: Option<u32>,
    /// Its NUMA cell.
    pub numa_cell: Option<u32>,
    /// The physical function of a virtual function.
    pub parent: Option<PciAddress>,
    /// The number of its enabled virtual functions.
    pub virtual_functions: u32,
    /// The maximum number of its virtual functions.
    pub virtual_functions_max: u32,
    /// Its network interfaces.
    pub interfaces: Vec<String>,
}

impl Function {
    /// Whether it is a PCI-to-PCI bridge, which stays with the host even in a guest's group.
    pub(crate) fn is_bridge(&self) -> bool {
        self.class == 0x0604
    }

    pub(crate) fn is_on_vfio(&self) -> bool {
        self.driver.as_deref() == Some(VFIO_DRIVER)
    }

    /// Its vendor and model in `database`, which has the format of `pci.ids`, or else its class.
    pub(crate) fn description(&self, database: &str) -> String {
        let (vendor, device) = (format!("{:04x}  ", self.id.vendor), format!("\t{:04x}  ", self.id.device));
        let mut lines = database.lines().filter(|line| !line.starts_with('#'));
        let vendor = lines.find_map(|line| line.strip_prefix(&vendor));
        let device = lines.take_while(|line| line.starts_with('\t')).find_map(|line| line.strip_prefix(&device));
        let class = match self.class >> 8 {
            0x01 => "storage controller",
            0x02 => "network controller",
            0x03 => "display controller",
            0x04 => "multimedia controller",
            0x06 => "bridge",
            0x0c => "serial bus controller",
            0x12 => "accelerator",
            _ => "device",
        };
        vendor.into_iter().chain([device.unwrap_or(class)]).collect::<Vec<_>>().join(" ")
    }
}

pub(crate) fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text.trim_start_matches("0x"), 16).ok()
}

impl Host {
    /// All functions, by address.
    pub(crate) fn functions(&self) -> Vec<Function> {
        self.functions_in(self.path("sys/bus/pci/devices"))
    }

    fn functions_in(&self, directory: PathBuf) -> Vec<Function> {
        names(directory).iter().filter_map(|name| self.function(name.parse().ok()?)).collect()
    }

    pub(crate) fn function(&self, address: PciAddress) -> Option<Function> {
        let path = self.device(address);
        let read = |name: &str| text(path.join(name));
        Some(Function {
            address,
            id: format!("{}:{}", read("vendor"), read("device")).parse().ok()?,
            class: u16::try_from(hex(&read("class"))? >> 8).ok()?,
            driver: link_name(path.join("driver")),
            group: link_name(path.join("iommu_group")).and_then(|name| name.parse().ok()),
            numa_cell: read("numa_node").parse().ok(),
            parent: link_name(path.join("physfn")).and_then(|name| name.parse().ok()),
            virtual_functions: read("sriov_numvfs").parse().unwrap_or(0),
            virtual_functions_max: read("sriov_totalvfs").parse().unwrap_or(0),
            interfaces: names(path.join("net")),
        })
    }

    /// The functions in an IOMMU group, without bridges.
    pub(crate) fn endpoints(&self, group: u32) -> Vec<Function> {
        let mut members = self.functions_in(self.path(format!("sys/kernel/iommu_groups/{group}/devices")));
        members.retain(|member| !member.is_bridge());
        members
    }

    /// The number by which its physical function knows a virtual function.
    pub(crate) fn function_index(&self, function: &Function) -> Option<u32> {
        let (parent, own) = (self.device(function.parent?), Some(function.address.to_string()));
        let index_of = |name: &String| name.strip_prefix("virtfn")?.parse().ok();
        names(&parent).iter().filter(|name| link_name(parent.join(name)) == own).find_map(index_of)
    }

    /// The sum of the sizes of a function's BARs.
    pub(crate) fn bar_bytes(&self, address: PciAddress) -> u64 {
        let size = |line: &str| {
            let mut words = line.split_whitespace().map(hex);
            let (start, end) = (words.next()??, words.next()??);
            (end > start).then(|| end - start + 1)
        };
        text(self.device(address).join("resource")).lines().take(BARS).filter_map(size).sum()
    }

    pub(crate) fn is_interface_up(&self, name: &str) -> bool {
        hex(&text(self.path(format!("sys/class/net/{name}/flags")))).is_none_or(|flags| flags & 1 == 1)
    }

    pub(crate) fn name_database(&self) -> String {
        NAME_DATABASES.iter().map(|path| text(self.path(path))).find(|names| !names.is_empty()).unwrap_or_default()
    }

    /// The attributes whose writes reset all `members` of a group: their own, or else that of a bridge with no other
    /// device behind it.
    pub(crate) fn reset_attributes(&self, members: &[Function]) -> Result<Vec<PathBuf>, String> {
        let can_reset = |member: &Function| {
            let (device, methods) = (self.device(member.address), self.device(member.address).join("reset_method"));
            device.join("reset").exists() && (!methods.exists() || !text(&methods).is_empty())
        };
        let Some(lacking) = members.iter().find(|member| !can_reset(member)) else {
            return Ok(members.iter().map(|member| self.device(member.address).join("reset")).collect());
        };
        let bus_reset = || {
            let bridge = self.device(lacking.address).canonicalize().ok()?.parent()?.to_path_buf();
            let behind = names(&bridge).into_iter().filter_map(|name| name.parse::<PciAddress>().ok());
            let is_alone = behind.eq(members.iter().map(|member| member.address));
            Some(bridge.join("reset_subordinate")).filter(|attribute| is_alone && attribute.exists())
        };
        let missing = || format!("{} has no reset method, so it could retain a tenant's data", lacking.address);
        bus_reset().map(|attribute| vec![attribute]).ok_or_else(missing)
    }
}

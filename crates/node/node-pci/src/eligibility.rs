//! Whether an IOMMU group can be given to a guest without harm to the host or to other tenants.

use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use crate::host::{Host, link_name, names, text};
use crate::sysfs::Function;

/// The functions of one device in a guest.
const MEMBERS_MAX: usize = 8;

/// A function of the host, and whether it could be offered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The function.
    pub function: Function,
    /// Its vendor and model.
    pub description: String,
    /// Why it could not be offered if the operator named only this function.
    pub obstacle: Option<String>,
}

/// All functions of `host`, by address. Changes nothing.
pub fn survey(host: &Host) -> Vec<Finding> {
    let (checker, database) = (Checker::new(host), host.name_database());
    let finding = |function: Function| Finding {
        description: function.description(&database),
        obstacle: checker.check(&function, &|other| other.address == function.address).err(),
        function,
    };
    host.functions().into_iter().map(finding).collect()
}

/// An IOMMU group that can be given to a guest.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) number: u32,
    /// Its endpoints, by address. There is at least one.
    pub(crate) members: Vec<Function>,
}

/// The state of the host that concerns all groups, read once.
pub(crate) struct Checker<'a> {
    host: &'a Host,
    remaps_interrupts: bool,
    /// Names with their sysfs directories.
    disks: Vec<(String, PathBuf)>,
    interfaces: Vec<(String, PathBuf)>,
    /// The tables of mounts and of swap areas.
    mounts: String,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(host: &'a Host) -> Checker<'a> {
        let class = |class: &str| {
            let directory = host.path(class);
            let located = |name: String| directory.join(&name).canonicalize().ok().map(|path| (name, path));
            names(&directory).into_iter().filter_map(located).collect::<Vec<_>>()
        };
        Checker {
            host,
            // Linux prefixes the names of remapped interrupt controllers, on Intel and on AMD.
            remaps_interrupts: text(host.path("proc/interrupts")).contains(" IR-"),
            disks: class("sys/class/block"),
            interfaces: class("sys/class/net"),
            mounts: ["proc/self/mountinfo", "proc/swaps"].map(|table| text(host.path(table))).join("\n"),
        }
    }

    /// The group of `function`, or why it cannot be offered. `is_named` selects the functions that the operator names
    /// for the same purpose.
    pub(crate) fn check(&self, function: &Function, is_named: &dyn Fn(&Function) -> bool) -> Result<Group, String> {
        if function.is_bridge() {
            return Err("it is a bridge".into());
        }
        let number = function.group.ok_or(
            "it has no IOMMU group: enable VT-d or AMD-Vi in the firmware, and on Intel boot with intel_iommu=on",
        )?;
        if !self.remaps_interrupts {
            return Err("the host does not remap interrupts: enable interrupt remapping in the firmware".into());
        }
        let members = self.host.endpoints(number);
        if members.iter().all(|member| member.address != function.address) {
            return Err(format!("IOMMU group {number} cannot be read"));
        }
        if function.parent.is_some() && members.len() > 1 {
            return Err(format!("IOMMU group {number} does not isolate this virtual function: use a slot with ACS"));
        }
        let is_included = |member: &Function| {
            members.iter().any(|other| is_named(other) && other.address.is_same_slot(member.address))
        };
        if let Some(other) = members.iter().find(|member| !is_included(member)) {
            return Err(format!(
                "IOMMU group {number} also contains {}: name both with one alias, or use another slot",
                other.address
            ));
        }
        if members.len() > MEMBERS_MAX {
            return Err(format!("IOMMU group {number} has more than {MEMBERS_MAX} functions"));
        }
        if let Some((member, usage)) = members.iter().find_map(|member| Some((member, self.usage(member)?))) {
            return Err(format!("the host uses {}: {usage}", member.address));
        }
        self.host.reset_attributes(&members)?;
        Ok(Group { number, members })
    }

    /// How the host uses a function.
    fn usage(&self, function: &Function) -> Option<String> {
        if function.class >> 8 == 0x06 {
            return Some("it is part of the chipset".into());
        }
        if function.virtual_functions > 0 {
            return Some("it has virtual functions, which can be offered instead".into());
        }
        if function.driver.is_none() || function.is_on_vfio() {
            return None;
        }
        let Ok(path) = self.host.device(function.address).canonicalize() else {
            return Some("it cannot be read".into());
        };
        if text(path.join("boot_vga")) == "1" {
            return Some("it is the host's display; bind it to vfio-pci to offer it anyway".into());
        }
        if path.join("net").exists() && function.interfaces.is_empty() {
            return Some("its interface is in another network namespace".into());
        }
        let is_own = |(_, directory): &&(String, PathBuf)| directory.starts_with(&path);
        let disk = self.disks.iter().filter(is_own).find_map(|(name, _)| self.disk_usage(name));
        disk.or_else(|| self.interfaces.iter().filter(is_own).find_map(|(name, at)| self.interface_usage(name, at)))
    }

    fn disk_usage(&self, name: &str) -> Option<String> {
        // With NVMe multipathing the controller has only a path, nvme0c0n1, to the disk nvme0n1 and its partitions.
        let path_of = name.strip_prefix("nvme").and_then(|rest| rest.split_once('c'));
        let disk = path_of.and_then(|(subsystem, rest)| Some(format!("nvme{subsystem}n{}", rest.split_once('n')?.1)));
        let (_, whole) = self.disks.iter().find(|(other, _)| other == disk.as_deref().unwrap_or(name))?;
        let mut parts = self.disks.iter().filter(|(_, directory)| directory.starts_with(whole));
        parts.find_map(|(name, directory)| {
            let (number, node) = (text(directory.join("dev")), format!("/dev/{name}"));
            if self.mounts.split_whitespace().any(|word| word == number || word == node) {
                return Some(format!("{name} is mounted or used for swap"));
            }
            // ZFS, and mounts in other namespaces, show only in an exclusive claim.
            let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let opened = rustix::fs::open(self.host.path(format!("dev/{name}")), flags, Mode::empty());
            let is_held = !names(directory.join("holders")).is_empty() || opened.err() == Some(rustix::io::Errno::BUSY);
            is_held.then(|| format!("{name} is part of a volume group, an array or a pool"))
        })
    }

    fn interface_usage(&self, name: &str, directory: &Path) -> Option<String> {
        if self.host.is_interface_up(name) {
            return Some(format!("its interface {name} is up"));
        }
        if let Some(master) = link_name(directory.join("master")) {
            return Some(format!("its interface {name} is part of {master}"));
        }
        match self.host.kernel.run("ip", &["-oneline", "address", "show", "dev", name]) {
            Ok(addresses) if addresses.trim().is_empty() => None,
            Ok(_) => Some(format!("its interface {name} has addresses")),
            Err(error) => Some(format!("the addresses of its interface {name} are unknown ({error})")),
        }
    }
}

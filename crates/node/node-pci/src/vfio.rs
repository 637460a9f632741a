//! Hands an IOMMU group to a guest's user, and takes it back. Each step may be repeated.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use driver::pci::DirectNic;

use crate::eligibility::Group;
use crate::host::Host;
use crate::sysfs::{Function, VFIO_DRIVER};

const NO_MAC: &str = "00:00:00:00:00:00";
/// For drivers that refuse [`NO_MAC`].
const UNUSED_MAC: &str = "02:00:00:00:00:00";

impl Host {
    fn write(&self, path: &Path, text: &str) -> io::Result<()> {
        let failed = |error| io::Error::other(format!("cannot write {}: {error}", path.display()));
        self.kernel.write(path, text).map_err(failed)
    }

    fn group_node(&self, number: u32) -> PathBuf {
        self.path(format!("dev/vfio/{number}"))
    }

    /// Binds all members to `vfio-pci`. They stay there, so that no host driver sees a state that a tenant has left.
    pub(crate) fn bind(&self, group: &Group) -> io::Result<()> {
        if !self.path(format!("sys/bus/pci/drivers/{VFIO_DRIVER}")).exists() {
            self.kernel.run("modprobe", &[VFIO_DRIVER])?;
        }
        for member in group.members.iter().filter(|member| !member.is_on_vfio()) {
            let (device, address) = (self.device(member.address), member.address.to_string());
            self.write(&device.join("driver_override"), VFIO_DRIVER)?;
            if member.driver.is_some() {
                self.write(&device.join("driver/unbind"), &address)?;
            }
            self.write(&self.path("sys/bus/pci/drivers_probe"), &address)?;
            if !self.function(member.address).is_some_and(|now| now.is_on_vfio()) {
                return Err(io::Error::other(format!("{VFIO_DRIVER} does not accept {address}; see the kernel's log")));
            }
        }
        Ok(())
    }

    pub(crate) fn reset(&self, members: &[Function]) -> io::Result<()> {
        let attributes = self.reset_attributes(members).map_err(io::Error::other)?;
        let written = attributes.iter().try_for_each(|attribute| self.write(attribute, "1"));
        written.map_err(|error| io::Error::other(format!("its reset failed: {error}")))
    }

    pub(crate) fn grant(&self, group: u32, user: u32) -> io::Result<()> {
        let node = self.group_node(group);
        let failed = |error| io::Error::other(format!("cannot change the owner of {}: {error}", node.display()));
        self.kernel.set_owner(&node, user).map_err(failed)
    }

    pub(crate) fn revoke(&self, group: u32) -> io::Result<()> {
        match self.kernel.set_owner(&self.group_node(group), 0) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Gives a virtual function the settings of `nic`, or clears them. The guest cannot change them.
    pub(crate) fn configure(&self, function: &Function, interface: &str, nic: Option<&DirectNic>) -> io::Result<()> {
        let parent = function.parent.and_then(|parent| self.function(parent));
        let index = parent.filter(|it| it.interfaces.iter().any(|name| name == interface));
        let index = index.and_then(|_| self.function_index(function));
        let index =
            index.ok_or_else(|| io::Error::other(format!("it is no longer a virtual function of {interface}")))?;
        let set = |name: &str, value: &str| {
            self.kernel.run("ip", &["link", "set", "dev", interface, "vf", &index.to_string(), name, value]).map(drop)
        };
        set("vlan", &nic.and_then(|nic| nic.vlan).unwrap_or(0).to_string())?;
        match nic {
            Some(nic) => set("mac", &nic.mac)?,
            None => set("mac", NO_MAC).or_else(|_| set("mac", UNUSED_MAC))?,
        }
        set("spoofchk", if nic.is_none_or(|nic| nic.spoof_check) { "on" } else { "off" })
    }
}

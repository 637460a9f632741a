//! PCI passthrough on a node: which devices can be offered, and their handover between guests through VFIO.
//!
//! The unit is an IOMMU group. A guest holds its groups from its preparation to its removal, also while it is stopped.
//! Each start binds and resets them again, so no record states that a device is clean. All calls block.
//!
//! - `host`, `sysfs`: the kernel's interfaces, and the devices that they show
//! - `eligibility`: whether a group can be given to a guest; `offer`: the groups that the operator's rules select
//! - `devices`: the holder of each group; `vfio`: binding, reset and access
//!
//! Out of scope: choosing a guest's devices (the scheduler), and QEMU's arguments (`driver-qemu`).

mod devices;
mod eligibility;
mod host;
mod offer;
mod sysfs;
#[cfg(test)]
mod tests;
mod vfio;

pub use devices::{AttachedGroup, Devices};
pub use eligibility::{Finding, survey};
pub use host::Host;
pub use sysfs::Function;

//! A guest's recorded CPU topology and address width. They follow its size and properties whenever it boots, and are
//! fixed while it continues from its memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use driver::cpu_layout::{DEFAULT_ADDRESS_BITS, Topology, XAPIC_IDS, q35_vcpus_max};
use driver::cpu_model::{ADDRESS_BITS_FACT, VCPUS_MAX_FACT};
use driver::hardware::Hardware;
use driver::{DriverError, GuestSpec};
use qemu::accel::Accel;
use qemu::{Result, refused};
use serde::{Deserialize, Serialize};

/// The first version of q35 with more than 288 vCPUs.
const LARGE_Q35: &str = "pc-q35-8.1";

/// The values that differ from QEMU's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CpuLayout {
    /// Sockets, cores and threads.
    pub(crate) topology: Option<[u32; 3]>,
    /// The width of physical addresses.
    pub(crate) address_bits: Option<u32>,
}

impl CpuLayout {
    /// The layout of a guest that boots on a CPU with `host_bits`.
    pub(crate) fn of(spec: &GuestSpec, wanted: &Hardware, host_bits: u32) -> Result<CpuLayout> {
        let groups = spec.assignment.parts.iter().map(|claim| &claim.group);
        let numa_nodes = groups.filter(|group| group.starts_with("numa:")).collect::<BTreeSet<_>>().len();
        let topology = wanted.cpu.topology(spec.vcpus, u32::try_from(numa_nodes).unwrap_or(u32::MAX));
        Ok(CpuLayout {
            topology: topology.map_err(DriverError::refused)?.map(|it| [it.sockets, it.cores, it.threads]),
            address_bits: wanted.cpu.address_bits(spec.memory_mib, host_bits).map_err(DriverError::refused)?,
        })
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == CpuLayout::default()
    }

    pub(crate) fn needs_x2apic(&self) -> bool {
        self.topology.is_some_and(|[sockets, cores, threads]| Topology { sockets, cores, threads }.needs_x2apic())
    }

    /// Refuses to continue a guest from its memory on a CPU with narrower addresses. `fix` ends the message.
    pub(crate) fn require(&self, host_bits: u32, fix: &str) -> Result<()> {
        match self.address_bits.filter(|bits| *bits > host_bits) {
            Some(bits) => {
                Err(refused!("the server uses {bits} physical address bits, and the node's CPU has {host_bits}; {fix}"))
            }
            None => Ok(()),
        }
    }
}

/// The machine type of a guest with `vcpus`: the `recorded` one, unless its version of q35 allows too few. The record
/// stays, so a reverted resize returns to it, and every node derives the same type for a migration.
pub(crate) fn machine_for(recorded: &str, vcpus: u32) -> &str {
    let limit = || {
        let mut version = recorded.strip_prefix("pc-q35-")?.split('.');
        Some(q35_vcpus_max(version.next()?.parse().ok()?, version.next()?.parse().ok()?))
    };
    if limit().is_some_and(|limit| vcpus > limit) { LARGE_Q35 } else { recorded }
}

/// The width of this host's physical addresses.
pub(crate) fn host_bits() -> u32 {
    static BITS: LazyLock<Option<u32>> =
        LazyLock::new(|| physical_bits(&std::fs::read_to_string("/proc/cpuinfo").ok()?));
    BITS.unwrap_or(DEFAULT_ADDRESS_BITS)
}

fn physical_bits(cpuinfo: &str) -> Option<u32> {
    let (_, sizes) = cpuinfo.lines().find(|line| line.starts_with("address sizes"))?.split_once(':')?;
    sizes.split_whitespace().next()?.parse().ok()
}

/// Adds the limits of a guest on this node.
pub(crate) fn facts(accel: Accel, (major, minor, _): (u64, u64, u64), facts: &mut BTreeMap<String, String>) {
    let vcpus = if accel == Accel::Kvm { q35_vcpus_max(major, minor) } else { XAPIC_IDS };
    facts.insert(VCPUS_MAX_FACT.into(), vcpus.to_string());
    facts.insert(ADDRESS_BITS_FACT.into(), host_bits().to_string());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guest::argv::argv;
    use crate::guest::hardware::HardwareRecord;
    use crate::tests_support::{hardware_record, plan, spec};

    #[test]
    fn large_guest_gets_x2apic_and_wide_addresses() {
        assert!(CpuLayout::of(&spec(), &Hardware::default(), 39).unwrap().is_default());
        let spec = GuestSpec { vcpus: 256, memory_mib: 2 << 20, ..spec() };
        assert!(CpuLayout::of(&spec, &Hardware::default(), 39).unwrap_err().to_string().contains("needs 42"));
        let cpu_layout = CpuLayout::of(&spec, &Hardware::default(), 46).unwrap();
        assert!(cpu_layout.require(42, "").is_ok() && cpu_layout.require(41, "").is_err());
        let mut recorded = HardwareRecord { machine: "pc-q35-7.2".into(), cpu_layout, ..hardware_record() };
        let mut plan = plan(&spec);
        plan.accel = Accel::Kvm;
        let line = argv(&plan, &mut recorded).join(" ");
        for expected in ["-smp 256,sockets=4,cores=64,threads=1", "phys-bits=42", "kernel-irqchip=split"] {
            assert!(line.contains(expected), "{line}");
        }
        assert_eq!(line.find("-device "), line.find("-device intel-iommu"), "the IOMMU precedes all PCI devices");
    }

    #[test]
    fn guest_that_outgrows_its_machine_version_runs_on_a_newer_one() {
        for (machine, vcpus, expected) in [
            ("pc-q35-7.2", 288, "pc-q35-7.2,"),
            ("pc-q35-7.2", 289, "pc-q35-8.1,"),
            ("pc-q35-10.0", 289, "pc-q35-10.0,"),
        ] {
            let spec = GuestSpec { vcpus, ..spec() };
            let mut recorded = HardwareRecord { machine: machine.into(), ..hardware_record() };
            let line = argv(&plan(&spec), &mut recorded).join(" ");
            assert!(line.contains(expected), "{line}");
            assert_eq!(recorded.machine, machine);
        }
    }

    #[test]
    fn address_width_is_read_from_cpuinfo() {
        assert_eq!(physical_bits("cpu MHz\t: 1\naddress sizes\t: 46 bits physical, 57 bits virtual\n"), Some(46));
    }
}

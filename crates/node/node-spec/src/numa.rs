//! NUMA nodes of guests, and the resource classes of the host cells that back them.
//!
//! The classes differ from `VCPU` and `MEMORY_MB`, so that ordinary servers never allocate from a cell.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use proto::agent::v1 as message;

/// Dedicated host CPUs.
pub const PCPU: &str = "PCPU";
/// MiB of a cell's ordinary memory. A guest claims the same amount of the node's `MEMORY_MB`.
pub const SMALL_PAGES_MB: &str = "CUSTOM_NUMA_MEMORY_MB";
/// MiB in huge pages of 2 MiB.
pub const PAGES_2M_MB: &str = "CUSTOM_HUGE_PAGES_2M_MB";
/// MiB in huge pages of 1 GiB.
pub const PAGES_1G_MB: &str = "CUSTOM_HUGE_PAGES_1G_MB";
/// The huge page sizes in MiB with their classes, largest first.
pub const HUGE_PAGES: [(u64, &str); 2] = [(1024, PAGES_1G_MB), (2, PAGES_2M_MB)];
/// The trait of a cell that has shared CPUs.
pub const HAS_SHARED_CPUS: &str = "CUSTOM_NUMA_SHARED_CPUS";
/// The trait of a cell whose dedicated CPUs have no sibling threads.
pub const HAS_NO_SMT: &str = "CUSTOM_NUMA_NO_SMT";

/// The number of a host's cells to which a device can have an affinity.
pub const AFFINITY_CELLS: u32 = 32;
/// The image property that ties a guest's devices to its cells.
pub const PCI_AFFINITY: &str = "hw_pci_numa_affinity_policy";

/// The greatest CPU number in a set.
const CPU_MAX: u32 = 8191;

/// Whether a property's name, after `hw_` or `hw:`, is one that decides a guest's NUMA nodes and their backing.
pub fn is_setting(name: &str) -> bool {
    ["cpu_policy", "cpu_thread_policy", "locked_memory", "mem_page_size", "numa_nodes"].contains(&name)
        || name.starts_with("numa_cpus.")
        || name.starts_with("numa_mem.")
}

/// Whether `key` is such a property of an image. The control plane resolves these into the guest's assignment.
pub fn is_image_property(key: &str) -> bool {
    key == PCI_AFFINITY || key.strip_prefix("hw_").is_some_and(is_setting)
}

/// The name of the request group of a guest's NUMA node.
pub fn group_name(index: usize) -> String {
    format!("numa:{index}")
}

/// The name of the part that represents a host cell.
pub fn part_name(cell: u32) -> String {
    format!("numa{cell}")
}

/// The trait of a host cell, and of the PCI devices that are attached to it.
pub fn format_cell_trait(cell: u32) -> String {
    format!("CUSTOM_NUMA_CELL_{cell}")
}

/// One NUMA node of a guest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumaNode {
    /// Its vCPUs.
    pub vcpus: CpuSet,
    /// Its memory in MiB.
    pub memory_mib: u64,
}

impl From<&NumaNode> for message::NumaNode {
    fn from(node: &NumaNode) -> message::NumaNode {
        message::NumaNode { vcpus: node.vcpus.iter().collect(), memory_mib: node.memory_mib }
    }
}

impl From<message::NumaNode> for NumaNode {
    fn from(node: message::NumaNode) -> NumaNode {
        NumaNode { vcpus: node.vcpus.into_iter().collect(), memory_mib: node.memory_mib }
    }
}

/// A set of CPU numbers, written as in Linux and Nova: `0-3,8,^1`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CpuSet(BTreeSet<u32>);

impl CpuSet {
    /// The numbers, ascending.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.0.iter().copied()
    }

    /// The number of CPUs.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no CPU.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has `cpu`.
    pub fn contains(&self, cpu: u32) -> bool {
        self.0.contains(&cpu)
    }

    /// The CPUs that are also in `other`.
    #[must_use]
    pub fn intersection(&self, other: &CpuSet) -> CpuSet {
        CpuSet(&self.0 & &other.0)
    }

    /// The CPUs that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &CpuSet) -> CpuSet {
        CpuSet(&self.0 - &other.0)
    }

    /// Its runs of consecutive numbers, each as `N` or `FIRST-LAST`.
    pub fn ranges(&self) -> Vec<String> {
        let mut runs: Vec<(u32, u32)> = Vec::new();
        for cpu in self.iter() {
            match runs.last_mut() {
                Some((_, last)) if *last + 1 == cpu => *last = cpu,
                Some(_) | None => runs.push((cpu, cpu)),
            }
        }
        let text =
            |(first, last): (u32, u32)| if first == last { first.to_string() } else { format!("{first}-{last}") };
        runs.into_iter().map(text).collect()
    }
}

impl FromIterator<u32> for CpuSet {
    fn from_iter<I: IntoIterator<Item = u32>>(cpus: I) -> CpuSet {
        CpuSet(cpus.into_iter().collect())
    }
}

impl Extend<u32> for CpuSet {
    fn extend<I: IntoIterator<Item = u32>>(&mut self, cpus: I) {
        self.0.extend(cpus);
    }
}

impl fmt::Display for CpuSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.ranges().join(","))
    }
}

impl FromStr for CpuSet {
    type Err = String;

    fn from_str(text: &str) -> Result<CpuSet, String> {
        let (mut included, mut excluded) = (BTreeSet::new(), BTreeSet::new());
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (set, range) = match item.strip_prefix('^') {
                Some(range) => (&mut excluded, range),
                None => (&mut included, item),
            };
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            match (first.trim().parse::<u32>(), last.trim().parse::<u32>()) {
                (Ok(first), Ok(last)) if first <= last && last <= CPU_MAX => set.extend(first..=last),
                _ => {
                    return Err(format!(
                        "'{item}' is not a CPU number or an ascending range up to {CPU_MAX}: write a set such as 2-7,10,^4"
                    ));
                }
            }
        }
        Ok(CpuSet(&included - &excluded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_sets_parse_ranges_and_exclusions() {
        for (text, expected) in [("^4, 2 - 7,10,", "2-3,5-7,10"), ("3\n", "3"), ("", ""), ("0,1,1", "0-1")] {
            assert_eq!(text.parse::<CpuSet>().unwrap().to_string(), expected);
        }
        for text in ["7-2", "a", "1-", "-1", "2 3", "0-4000000000"] {
            assert!(text.parse::<CpuSet>().unwrap_err().contains(text), "{text}");
        }
    }
}

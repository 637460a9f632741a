//! The host's NUMA cells as sysfs describes them, and their inventories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use driver::Part;
use driver::numa::{self, CpuSet, HAS_NO_SMT, HAS_SHARED_CPUS, HUGE_PAGES, PCPU, SMALL_PAGES_MB};

use crate::share::Share;

/// The directory with the subdirectories `cpu` and `node`.
pub(crate) const SYSTEM: &str = "/sys/devices/system";

/// One NUMA cell of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) number: u32,
    /// The threads of each of its cores.
    pub(crate) cores: BTreeSet<CpuSet>,
    /// MiB of its memory outside huge pages.
    small_mib: u64,
    /// The number of huge pages of each size in [`HUGE_PAGES`].
    huge_pages: [u64; HUGE_PAGES.len()],
}

impl Cell {
    pub(crate) fn cpus(&self) -> CpuSet {
        self.cores.iter().flat_map(CpuSet::iter).collect()
    }
}

fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn set(path: &Path) -> CpuSet {
    text(path).parse().unwrap_or_default()
}

/// The host's online CPUs.
pub(crate) fn online(system: &Path) -> CpuSet {
    set(&system.join("cpu/online"))
}

/// The host's cells; none if the kernel has no NUMA support.
pub(crate) fn read(system: &Path) -> Vec<Cell> {
    let cell = |number: u32| {
        let dir = system.join(format!("node/node{number}"));
        let cpus = set(&dir.join("cpulist"));
        let core = |cpu: u32| {
            let mut siblings =
                set(&system.join(format!("cpu/cpu{cpu}/topology/thread_siblings_list"))).intersection(&cpus);
            siblings.extend([cpu]);
            siblings
        };
        let huge_pages = HUGE_PAGES.map(|(mib, _)| {
            let file = dir.join(format!("hugepages/hugepages-{}kB/nr_hugepages", mib * 1024));
            text(&file).trim().parse::<u64>().unwrap_or(0)
        });
        let meminfo = text(&dir.join("meminfo"));
        let total =
            meminfo.split_once("MemTotal:").and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<u64>().ok());
        let huge_mib: u64 = HUGE_PAGES.iter().zip(huge_pages).map(|((mib, _), count)| mib * count).sum();
        let small_mib = (total.unwrap_or(0) / 1024).saturating_sub(huge_mib);
        Cell { number, cores: cpus.iter().map(core).collect(), small_mib, huge_pages }
    };
    set(&system.join("node/online")).iter().map(cell).collect()
}

/// The cells as parts of a node with this share, and `memory_mib` of ordinary memory for guests. The agents of one host
/// divide each amount, rounding down.
pub(crate) fn parts(cells: &[Cell], share: &Share, memory_mib: u64) -> Vec<Part> {
    let (agents, dedicated) = (u64::from(share.parts.get()), &share.dedicated_cpus);
    let small_mib = cells.iter().map(|cell| cell.small_mib).sum::<u64>().max(1);
    let part = |cell: &Cell| {
        let (cpus, small) = (cell.cpus(), memory_mib.saturating_mul(cell.small_mib) / small_mib);
        let own = cpus.intersection(dedicated);
        let huge =
            HUGE_PAGES.into_iter().zip(cell.huge_pages).map(|((mib, class), count)| (class, count / agents * mib));
        let amounts = [(PCPU, own.len() as u64 / agents), (SMALL_PAGES_MB, small)].into_iter().chain(huge);
        let resources: BTreeMap<String, u64> =
            amounts.filter(|(_, amount)| *amount > 0).map(|(class, amount)| (class.to_owned(), amount)).collect();
        let has_smt = cell.cores.iter().any(|core| core.len() > 1 && !core.intersection(dedicated).is_empty());
        let cell_trait = numa::format_cell_trait(cell.number);
        let traits = [
            ("HW_NUMA_ROOT", true),
            (cell_trait.as_str(), true),
            (HAS_SHARED_CPUS, own.len() < cpus.len()),
            (HAS_NO_SMT, !own.is_empty() && !has_smt),
        ];
        let traits = traits.into_iter().filter(|(_, has)| *has).map(|(name, _)| name.to_owned()).collect();
        Part { name: numa::part_name(cell.number), resources, traits }
    };
    cells.iter().map(part).collect()
}

/// Validates the operator's choice of dedicated CPUs.
pub(crate) fn check(dedicated: &CpuSet, online: &CpuSet) -> Result<(), String> {
    let missing = dedicated.difference(online);
    if !missing.is_empty() {
        return Err(format!("--dedicated-cpus names {missing}, but this host's CPUs are {online}: choose among those"));
    }
    if !dedicated.is_empty() && online.difference(dedicated).is_empty() {
        return Err("--dedicated-cpus names every CPU: leave one for the host and for QEMU's other threads".to_owned());
    }
    Ok(())
}

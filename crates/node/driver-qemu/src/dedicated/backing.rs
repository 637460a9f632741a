//! The host cell, CPUs and pages behind each NUMA node of a guest, from its assignment.

use driver::GuestSpec;
use driver::numa::{self, HUGE_PAGES, NumaNode, PCPU};
use qemu::{Result, refused};

/// The host's side of one NUMA node of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Backing<'a> {
    pub(crate) node: &'a NumaNode,
    /// The host cell.
    pub(crate) cell: u32,
    /// The number of dedicated CPUs; 0: its vCPUs share the cell's other CPUs. One more than its vCPUs is for QEMU's other
    /// threads.
    pub(crate) dedicated: usize,
    /// The size of its huge pages in MiB, if it has them.
    pub(crate) page_mib: Option<u64>,
}

/// The backing of each node; empty for a guest without NUMA nodes.
pub(crate) fn of(spec: &GuestSpec) -> Result<Vec<Backing<'_>>> {
    let nodes = &spec.assignment.numa_nodes;
    let mismatch =
        || refused!("the guest's NUMA nodes do not match its size and its claims: resize or migrate the server");
    let mut all = Vec::with_capacity(nodes.len());
    for (index, node) in nodes.iter().enumerate() {
        let group = numa::group_name(index);
        let claim = spec.assignment.parts.iter().find(|claim| claim.group == group).ok_or_else(mismatch)?;
        let cell = claim.part.strip_prefix("numa").and_then(|number| number.parse().ok());
        let cell = cell.ok_or_else(|| refused!("the part {} is not a NUMA cell of this host", claim.part))?;
        let dedicated =
            claim.resources.get(PCPU).map_or(Ok(0), |count| usize::try_from(*count)).map_err(|_| mismatch())?;
        if dedicated > 0 && dedicated < node.vcpus.len() {
            return Err(mismatch());
        }
        let page_mib =
            HUGE_PAGES.into_iter().find(|(_, class)| claim.resources.contains_key(*class)).map(|(mib, _)| mib);
        all.push(Backing { node, cell, dedicated, page_mib });
    }
    let mut vcpus: Vec<u32> = nodes.iter().flat_map(|node| node.vcpus.iter()).collect();
    vcpus.sort_unstable();
    let memory_mib: u64 = nodes.iter().map(|node| node.memory_mib).sum();
    let is_complete = vcpus.into_iter().eq(0..spec.vcpus) && memory_mib == spec.memory_mib;
    if nodes.is_empty() || is_complete { Ok(all) } else { Err(mismatch()) }
}

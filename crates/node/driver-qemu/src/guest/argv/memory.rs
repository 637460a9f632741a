//! The arguments for a guest's NUMA nodes and their memory.
//!
//! The ids of the backends name the RAM blocks in a migration, so they depend only on the guest. The cell and the page
//! size may differ between hosts.

use super::{CommandLine, Plan};
use crate::dedicated::backing;

/// Its NUMA nodes, if it has any. The assignment was validated before the start.
pub(super) fn numa_nodes(plan: &Plan<'_>, line: &mut CommandLine) {
    for (index, backing) in backing::of(plan.spec).unwrap_or_default().iter().enumerate() {
        let common = format!("id=numa{index},size={}M,host-nodes={}", backing.node.memory_mib, backing.cell);
        let backend = match backing.page_mib {
            // Without preallocation, a missing page would kill the running guest.
            Some(mib) => format!("memory-backend-memfd,{common},policy=bind,hugetlb=on,hugetlbsize={mib}M,prealloc=on"),
            // Ordinary guests use any cell's memory. If they fill this one, `bind` would invoke the OOM killer.
            None => format!("memory-backend-ram,{common},policy=preferred"),
        };
        line.pair("-object", backend);
        let cpus = backing.node.vcpus.ranges().join(",cpus=");
        line.pair("-numa", format!("node,nodeid={index},memdev=numa{index},cpus={cpus}"));
    }
}

//! Dedicated CPUs, huge pages and NUMA nodes.
//!
//! The control plane claims amounts on the host's cells ([`cells`]). A guest's assignment names the cell and the pages of
//! each of its NUMA nodes ([`backing`]). `guest::pinning` chooses the CPUs within the cell, and pins the threads.

pub(crate) mod backing;
pub(crate) mod cells;

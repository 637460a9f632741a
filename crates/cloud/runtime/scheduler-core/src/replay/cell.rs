//! The simulated cell that a trace is replayed on.

use std::str::FromStr;

use crate::{ClassInventory, Hosts, Id, Node, Provider};

/// A group of identical hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostGroup {
    /// How many there are.
    pub count: u64,
    /// Allocatable vCPUs per host.
    pub vcpus: u64,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Disk in GiB.
    pub disk_gib: u64,
}

/// All hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell(pub Vec<HostGroup>);

impl Cell {
    /// `count` typical hosts: 128 vCPUs, 512 GiB, 8 TiB.
    pub fn common(count: u64) -> Cell {
        Cell(vec![HostGroup { count, vcpus: 128, memory_mib: 512 << 10, disk_gib: 8 << 10 }])
    }

    /// How many hosts there are.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|kind| kind.count).sum()
    }

    /// The total number of vCPUs.
    pub fn vcpus(&self) -> u64 {
        self.0.iter().map(|kind| kind.count * kind.vcpus).sum()
    }

    /// An empty host table for the cell.
    pub fn hosts(&self) -> Hosts {
        let mut hosts = Hosts::default();
        hosts.change(|changes| {
            let mut number: u64 = 0;
            for kind in &self.0 {
                let inventories = [("VCPU", kind.vcpus), ("MEMORY_MB", kind.memory_mib), ("DISK_GB", kind.disk_gib)];
                let inventories =
                    inventories.map(|(class, capacity)| (class.to_owned(), ClassInventory::plain(capacity))).to_vec();
                for _ in 0..kind.count {
                    let mut id = Id::default();
                    id[8..].copy_from_slice(&number.to_be_bytes());
                    changes.provider(id, Some(Provider { inventories: inventories.clone(), ..Provider::default() }));
                    changes.node(&format!("n{number:06}"), Some(Node { provider: id, ..Node::default() }));
                    number += 1;
                }
            }
        });
        hosts
    }
}

impl FromStr for Cell {
    type Err = String;

    /// `COUNTxVCPUSxMEMORY_GIBxDISK_GIB`, or a comma-separated list of these.
    fn from_str(text: &str) -> Result<Cell, String> {
        let kind = |part: &str| {
            let numbers = part.trim().split('x').map(str::parse).collect::<Result<Vec<u64>, _>>().ok();
            match numbers.as_deref() {
                Some([count @ 1..=1_000_000, vcpus, memory, disk]) => {
                    Ok(HostGroup { count: *count, vcpus: *vcpus, memory_mib: memory << 10, disk_gib: *disk })
                }
                Some([count @ 1..=1_000_000]) => Ok(Cell::common(*count).0[0]),
                Some([..]) | None => Err(format!(
                    "{part:?} is not a valid host specification: use COUNT, or COUNTxVCPUSxMEMORY_GIBxDISK_GIB \
                     such as 100x64x256x4000"
                )),
            }
        };
        text.split(',').map(kind).collect::<Result<_, _>>().map(Cell)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cell_is_parsed_from_a_short_spec() {
        let cell: Cell = "3x64x256x4000, 2".parse().unwrap();
        assert_eq!((cell.count(), cell.vcpus(), cell.hosts().len()), (5, 448, 5));
        assert!(["", "0", "ten", "3x64", "3x64x256x4000x1"].iter().all(|text| text.parse::<Cell>().is_err()));
    }
}

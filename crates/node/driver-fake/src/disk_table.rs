//! The local disks of fake guests: their content, which is a count of writes, and the retained ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use driver::pool::DiskShortfall;
use driver::{DriverError, FirmwareState, GuestId, ObservedState};

use crate::file::StateFile;

/// The local data of a destroyed guest.
#[derive(Clone, Default)]
pub(crate) struct RetainedDisk {
    pub(crate) content: u64,
    pub(crate) firmware: FirmwareState,
}

/// The disks of one node.
#[derive(Default)]
pub(crate) struct NodeDisks {
    /// Only of disks that have been written to.
    pub(crate) contents: BTreeMap<GuestId, u64>,
    /// The contents before a resize, until that is confirmed or reverted.
    pub(crate) pre_resize: BTreeMap<GuestId, u64>,
    /// The guests that boot from a rescue disk.
    pub(crate) rescued: BTreeSet<GuestId>,
    /// The guests that have saved memory.
    pub(crate) suspended: BTreeSet<GuestId>,
    pub(crate) retained: BTreeMap<GuestId, RetainedDisk>,
    pub(crate) shortfall: Option<DiskShortfall>,
}

/// The disks of all nodes. Only the existence of retained disks outlives the process.
#[derive(Default)]
pub(crate) struct DiskTable {
    state_file: Option<StateFile>,
    nodes: BTreeMap<String, NodeDisks>,
}

impl DiskTable {
    /// The file lists each retained disk as a stopped guest.
    pub(crate) fn open(path: &Path, boot: &str) -> std::io::Result<DiskTable> {
        let (state_file, stored) = StateFile::open(path, boot)?;
        let mut table = DiskTable { state_file: Some(state_file), nodes: BTreeMap::new() };
        for (node, guest) in stored.into_keys() {
            table.node(&node).retained.insert(guest, RetainedDisk::default());
        }
        Ok(table)
    }

    pub(crate) fn node(&mut self, node: &str) -> &mut NodeDisks {
        self.nodes.entry(node.to_owned()).or_default()
    }

    pub(crate) fn discard_memory(&mut self, node: &str, guest: GuestId) {
        if let Some(disks) = self.nodes.get_mut(node) {
            disks.suspended.remove(&guest);
        }
    }

    /// Adds or removes a retained disk.
    pub(crate) fn set_retained(
        &mut self,
        node: &str,
        guest: GuestId,
        disk: Option<RetainedDisk>,
    ) -> Result<(), DriverError> {
        if let Some(state_file) = &mut self.state_file {
            let failed = |error| DriverError::failed(format!("the fake driver cannot write its state file: {error}"));
            state_file.record(node, guest, disk.as_ref().map(|_| ObservedState::Stopped)).map_err(failed)?;
        }
        let retained = &mut self.node(node).retained;
        match disk {
            Some(disk) => retained.insert(guest, disk),
            None => retained.remove(&guest),
        };
        Ok(())
    }

    /// Copies a disk for a migration.
    pub(crate) fn send(&mut self, guest: GuestId, from: &str, to: &str) {
        let content = self.node(from).contents.get(&guest).copied();
        self.node(to).contents.extend(content.map(|content| (guest, content)));
    }
}

//! The checker's model of a disk: the blocks that each of its slots may hold.
//!
//! A write adds its block when it is sent, and its fsync removes all others. A copy of a disk in use may hold any block
//! that the disk could hold between the request for the copy and its completion.

use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::bail;

use super::block;

/// Lies behind the file systems of a root disk.
const FIRST_OFFSET: usize = 256 << 20;
/// The length of a serial number in a guest.
const SERIAL_CHARS: usize = 20;

/// The positions of the slots: extents of adjacent blocks, with holes between them.
#[derive(Clone, Copy)]
pub(super) struct Geometry {
    pub(super) extents: usize,
    pub(super) extent_slots: usize,
    /// The distance between extents in bytes, a multiple of qcow2's cluster size.
    pub(super) stride: usize,
    /// The number of adjacent extents that are written between two checks. The others stay in lower layers and in
    /// earlier backups.
    pub(super) hot_extents: usize,
}

impl Geometry {
    /// Half a MiB in 16 clusters and two Ceph objects.
    pub(super) const SMALL: Geometry = Geometry { extents: 16, extent_slots: 8, stride: 384 << 10, hot_extents: 4 };

    pub(super) fn count_slots(self) -> usize {
        self.extents * self.extent_slots
    }

    /// Each extent ends with a cluster, so the last slot is the last data that a sequential copy writes.
    pub(super) fn locate(self, slot: usize) -> u64 {
        let extent_end = FIRST_OFFSET + (slot / self.extent_slots + 1) * self.stride;
        (extent_end - (self.extent_slots - slot % self.extent_slots) * block::BYTES) as u64
    }
}

/// The permitted block numbers of each slot.
#[derive(Clone)]
pub(super) struct Content(Vec<Vec<u64>>);

struct DiskState {
    content: Content,
    /// The content of a copy that began with the last [`Disk::begin_copy`].
    copy: Content,
}

/// A volume or a root disk.
pub(super) struct Disk {
    /// The volume's id, or [`block::ROOT_DISK`].
    pub(super) id: String,
    pub(super) geometry: Geometry,
    state: Mutex<DiskState>,
}

impl Disk {
    pub(super) fn empty(id: &str, geometry: Geometry) -> Arc<Disk> {
        let content = Content(vec![vec![block::ZEROS]; geometry.count_slots()]);
        Arc::new(Disk { id: id.to_owned(), geometry, state: Mutex::new(DiskState { copy: content.clone(), content }) })
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().expect("no thread panics with the lock")
    }

    pub(super) fn serial(&self) -> &str {
        self.id.get(..SERIAL_CHARS).unwrap_or(&self.id)
    }

    /// Records a write or a discard before it is sent.
    pub(super) fn permit(&self, slot: usize, number: u64) {
        let mut state = self.lock();
        state.content.0[slot].push(number);
        state.copy.0[slot].push(number);
    }

    /// Records the successful fsync of a write.
    pub(super) fn acknowledge(&self, slot: usize, number: u64) {
        self.lock().content.0[slot] = vec![number];
    }

    pub(super) fn begin_copy(&self) {
        let mut state = self.lock();
        state.copy = state.content.clone();
    }

    pub(super) fn end_copy(&self) -> Content {
        self.lock().copy.clone()
    }

    pub(super) fn restore(&self, content: &Content) {
        self.lock().content = content.clone();
    }

    /// Checks the numbers that a guest has read from consecutive slots.
    pub(super) fn check(&self, first_slot: usize, numbers: &[u64]) -> anyhow::Result<()> {
        let state = self.lock();
        let mut wrong = (first_slot..).zip(numbers).filter(|(slot, number)| !state.content.0[*slot].contains(number));
        let Some((slot, number)) = wrong.next() else { return Ok(()) };
        let found = match *number {
            block::ZEROS => "zeros".to_owned(),
            block::CORRUPT => "a wrong checksum".to_owned(),
            _ => format!("block {number}"),
        };
        bail!(
            "DATA LOSS on disk {}: {} of {} blocks are wrong. Offset {} has {found}, and must have one of {:?}",
            self.id,
            wrong.count() + 1,
            numbers.len(),
            self.geometry.locate(slot),
            state.content.0[slot]
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledged_write_must_read_back() {
        let disk = Disk::empty("a", Geometry::SMALL);
        disk.permit(0, 5);
        assert!(disk.check(0, &[block::ZEROS]).is_ok() && disk.check(0, &[5]).is_ok());
        disk.acknowledge(0, 5);
        assert!(disk.check(0, &[block::ZEROS]).is_err());
    }

    #[test]
    fn copy_holds_only_blocks_of_its_own_interval() {
        let disk = Disk::empty("a", Geometry::SMALL);
        let write = |number| {
            disk.permit(0, number);
            disk.acknowledge(0, number);
        };
        write(4);
        write(5);
        disk.begin_copy();
        write(6);
        let copy = disk.end_copy();
        write(7);
        disk.restore(&copy);
        assert_eq!([4, 5, 6, 7].map(|number| disk.check(0, &[number]).is_ok()), [false, true, true, false]);
    }
}

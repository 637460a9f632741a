//! Reports a lack of free space on the node's disk, so that the cell releases entries of its recycle bin.
//!
//! The node never erases retained data by itself. Each changed report is a write to the store, so a node with enough space
//! has none.

use std::path::{Path, PathBuf};
use std::time::Duration;

use driver::FailureCode;
use driver::pool::{DiskShortfall, PoolSpace};
use parking_lot::Mutex;
use qemu::{Context, Result};
use world::{Mono, World};

use crate::images::FREE_BYTES_MIN;
use crate::reserve::Reserve;

/// The interval between measurements.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a refused call waits for the next erasure. The node does not know which of its volumes are in the bin.
const ERASURE_TIMEOUT: Duration = Duration::from_secs(8);
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The free space that a node needs, and its report about the missing part.
pub struct DiskPressure {
    world: World,
    root: PathBuf,
    reserve: Reserve,
    state: Mutex<State>,
    outdated: tokio::sync::Notify,
}

#[derive(Default)]
struct State {
    /// The last measurement. Until the first, no report reaches the cell, and no call waits.
    space: Option<PoolSpace>,
    /// The free bytes that the latest refusal would have needed.
    refused_bytes: u64,
    /// The free bytes that each waiting call needs.
    demands: Vec<u64>,
    last_erasure: Option<Mono>,
    /// Whether the cell needs a new report even for an unchanged shortfall: it acts on each only once.
    must_renew: bool,
    report: Option<DiskShortfall>,
}

impl State {
    /// The free space that the node needs.
    fn target_bytes(&self, space: PoolSpace) -> u64 {
        self.demands.iter().copied().fold(space.reserve_bytes().max(2 * FREE_BYTES_MIN), u64::max)
    }

    fn needs_report(&self, space: PoolSpace) -> bool {
        let target = self.target_bytes(space);
        let missing = target.saturating_sub(space.free_bytes);
        match self.report {
            Some(report) => missing == 0 || self.must_renew || missing.abs_diff(report.bytes) > target / 10,
            None => missing > 0,
        }
    }
}

/// The demand of a waiting call, which ends when this is dropped.
struct Demand<'a> {
    pressure: &'a DiskPressure,
    bytes: u64,
}

impl Drop for Demand<'_> {
    fn drop(&mut self) {
        self.pressure.renew(|state| {
            if let Some(index) = state.demands.iter().position(|bytes| *bytes == self.bytes) {
                state.demands.swap_remove(index);
            }
        });
    }
}

impl DiskPressure {
    pub(crate) fn new(world: &World, root: &Path) -> DiskPressure {
        DiskPressure {
            world: world.clone(),
            root: root.to_owned(),
            reserve: Reserve::new(root),
            state: <_>::default(),
            outdated: <_>::default(),
        }
    }

    /// The current report; `None`: the disk has enough space.
    pub fn report(&self) -> Option<DiskShortfall> {
        self.state.lock().report
    }

    /// Describes the disk if it was nearly full at the last measurement.
    pub fn describe_low_space(&self) -> Option<String> {
        let space = self.state.lock().space.filter(|space| space.is_nearly_full())?;
        Some(format!(
            "the disk of {} has {space}. When it is full, servers with local disks pause: free space, or migrate servers away",
            self.root.display()
        ))
    }

    /// Waits until the next measurement is due.
    pub async fn wait_until_due(&self) {
        let _either_way = self.world.timeout(MEASURE_INTERVAL, self.outdated.notified()).await;
    }

    /// Records that a disk or a volume of this node was erased.
    pub fn note_erasure(&self) {
        self.renew(|state| state.last_erasure = Some(self.world.now()));
    }

    pub(crate) fn note_refusal(&self, bytes: u64) {
        self.state.lock().refused_bytes = bytes;
    }

    /// Makes an idempotent call. If it is refused for lack of space, asks the cell for that space and repeats the call.
    /// `may_release` returns whether the node has any disk that can be in the recycle bin.
    pub async fn retry_with_space<F>(&self, may_release: impl Fn() -> bool, call: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        let mut deadline = None;
        loop {
            let Err(error) = Box::pin(call()).await else { return Ok(()) };
            let deadline = *deadline.get_or_insert(self.world.now() + WAIT_MAX);
            if error.failure().code() != FailureCode::NoSpace
                || !may_release()
                || !self.wait_for_space(deadline).await?
            {
                return Err(error);
            }
        }
    }

    /// Returns whether the space that the latest refusal needed has become free.
    async fn wait_for_space(&self, deadline: Mono) -> Result<bool> {
        let bytes = self.state.lock().refused_bytes;
        let space = self.read_space()?;
        // The refusal concerned a pool, or not even an empty disk would suffice.
        if bytes <= space.free_bytes || bytes > space.total_bytes || self.state.lock().space.is_none() {
            return Ok(false);
        }
        self.renew(|state| state.demands.push(bytes));
        let _demand = Demand { pressure: self, bytes };
        let begun = self.world.now();
        loop {
            let progress = self.state.lock().last_erasure.map_or(begun, |erased| erased.max(begun));
            if self.world.now() >= deadline.min(progress + ERASURE_TIMEOUT) {
                return Ok(false);
            }
            self.world.sleep(POLL_INTERVAL).await;
            if self.read_space()?.free_bytes >= bytes {
                return Ok(true);
            }
        }
    }

    /// Updates the report, and returns whether it has changed. `evict` first tries to reach the given free space.
    pub(crate) fn measure(&self, evict: impl FnOnce(u64) -> Result<()>) -> Result<bool> {
        let space = self.read_space()?;
        let target = {
            let mut state = self.state.lock();
            state.space = Some(space);
            if !state.needs_report(space) {
                return Ok(false);
            }
            state.must_renew = false;
            state.target_bytes(space)
        };
        evict(target)?;
        let bytes = target.saturating_sub(self.read_space()?.free_bytes);
        let report = (bytes > 0).then(|| DiskShortfall { measured_us: self.world.wall().as_micros(), bytes });
        Ok(std::mem::replace(&mut self.state.lock().report, report) != report)
    }

    fn renew(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.must_renew = true;
        self.outdated.notify_one();
    }

    /// The space for guests, without the blocks that the file system or the [`Reserve`] holds back.
    pub(crate) fn read_space(&self) -> Result<PoolSpace> {
        // A disk that is too full for the file still needs its measurement.
        let released = self.reserve.adjust().unwrap_or_default();
        let stat =
            rustix::fs::statvfs(&self.root).map_err(std::io::Error::from).context("cannot read the free disk space")?;
        let blocks = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_add(stat.f_bavail);
        Ok(PoolSpace {
            total_bytes: blocks.saturating_mul(stat.f_frsize),
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize).saturating_sub(released),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_shortfall_is_reported() {
        let needs_report = |state: &State, free_mib: u64| {
            state.needs_report(PoolSpace { total_bytes: 100 << 30, free_bytes: free_mib << 20 })
        };
        let mut state = State { must_renew: true, ..State::default() };
        assert_eq!([2048, 2047].map(|free| needs_report(&state, free)), [false, true]);
        state.demands.push(5 << 30);
        assert_eq!([5120, 5119].map(|free| needs_report(&state, free)), [false, true]);

        let mut state = State { report: Some(DiskShortfall { measured_us: 1, bytes: 48 << 20 }), ..State::default() };
        assert_eq!([2048, 1900, 1700].map(|free| needs_report(&state, free)), [true, false, true]);
        state.must_renew = true;
        assert!(needs_report(&state, 2000), "an erased thin disk may free almost nothing");
    }
}

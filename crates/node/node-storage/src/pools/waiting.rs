//! Lets calls wait for the space that the recycle bin releases in a pool.
//!
//! Ceph blocks writes to a full pool and resumes them by itself, so it suffices to report the pool soon. NFS fails a write
//! instead, and the pool may be far from full without the unfinished copy. So that call reports a demand for free space.
//!
//! Any node may erase the released disks. A call therefore waits as long as the free space grows.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use driver::pool::{PoolSpace, capabilities, display_name};
use driver::{DriverError, FailureCode, Volume};
use qemu::Result;
use world::blocking;

use super::Pools;

/// A call that takes this long may be blocked by a full pool.
const SLOW_CALL: Duration = Duration::from_secs(10);
/// The time until a report includes an erasure.
const REPORT_LAG: Duration = Duration::from_secs(15);
/// How long a call waits for the free space to grow. It exceeds one round of releases.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(40);
/// The limit of one wait, and the most waits of one call.
const WAIT_MAX: Duration = Duration::from_secs(600);
const WAITS_MAX: u32 = 12;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A volume in a pool that a call may write to.
#[derive(Clone, Copy)]
pub struct PoolWrite<'a> {
    /// The id of the pool.
    pub pool: &'a str,
    /// The size of the volume.
    pub gib: u64,
}

impl<'a> PoolWrite<'a> {
    /// `None` for a local volume.
    pub fn of(volume: &'a Volume) -> Option<PoolWrite<'a>> {
        Some(PoolWrite { pool: volume.pool.as_deref()?, gib: volume.gib })
    }

    /// The free space with which to repeat a call that has failed with `space`. `None`: more would not help.
    fn find_demand(self, error: &DriverError, space: PoolSpace) -> Option<u64> {
        let code = error.failure().code();
        if space.is_full() {
            // Ceph's tools only time out.
            let may_be_cause = code == FailureCode::NoSpace || code == FailureCode::StorageBackendFailed;
            return may_be_cause.then_some(space.reserve_bytes() + 1);
        }
        // The node's own disk has the same code.
        let text = error.to_string();
        let names_pool = text.ends_with("its pool") || text.ends_with(&format!("the pool {}", display_name(self.pool)));
        // The amount of data is unknown, so the demand rises in steps up to the volume's size.
        let step = (space.free_bytes / 4).max(3 * space.reserve_bytes());
        let needed_max = self.gib.saturating_mul(1 << 30).saturating_add(space.reserve_bytes());
        let demand = space.free_bytes.saturating_add(step).min(needed_max).min(space.total_bytes);
        (code == FailureCode::NoSpace && names_pool && demand > space.free_bytes).then_some(demand)
    }
}

impl Pools {
    /// Makes an idempotent call. If it fails for lack of space in a pool, waits for that space and repeats the call.
    pub async fn retry_with_space<F>(&self, writes: &[PoolWrite<'_>], call: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send,
    {
        let mut waits = 0;
        let mut tried = BTreeMap::new();
        loop {
            let Err(error) = self.measure_during(writes, Box::pin(call())).await else { return Ok(()) };
            if waits == WAITS_MAX || !self.wait_for_space(writes, &error, &mut tried).await {
                return Err(error);
            }
            waits += 1;
        }
    }

    /// Has the pools measured frequently if `call` is slow.
    pub async fn measure_during<T>(&self, writes: &[PoolWrite<'_>], call: impl Future<Output = T> + Send) -> T {
        let mut call = pin!(call);
        loop {
            if let Ok(result) = self.world.timeout(SLOW_CALL, &mut call).await {
                return result;
            }
            for write in writes {
                self.request_measurement(write.pool, 0);
            }
        }
    }

    /// Records that a volume was erased, and waits until the report of a full pool can include that. The cell accepts
    /// creates in such a pool only while the bin has an entry there, which ends with this call.
    pub async fn report_erasure(&self, pool: &str) {
        self.state.lock().erased.insert(pool.to_owned());
        let deadline = self.world.now() + REPORT_LAG;
        while self.is_full(pool) && self.world.now() < deadline {
            self.world.sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether this node has reported the pool as full.
    pub(crate) fn is_full(&self, pool: &str) -> bool {
        self.find_reported_space(pool).is_some_and(PoolSpace::is_full)
    }

    /// Returns whether a pool has caused `error`, and has more space now. `tried` has the free bytes of each pool at the
    /// start of the latest repetition.
    async fn wait_for_space(
        &self,
        writes: &[PoolWrite<'_>],
        error: &DriverError,
        tried: &mut BTreeMap<String, u64>,
    ) -> bool {
        for write in writes {
            let is_mounted = capabilities(write.pool).is_mounted;
            // Measuring a share could hang after another error.
            if is_mounted && error.failure().code() != FailureCode::NoSpace {
                continue;
            }
            let Some(mut before) = self.read_space(write.pool) else { continue };
            if is_mounted {
                // The space of the unfinished copy returns late, and must not count as growth again.
                before.free_bytes = before.free_bytes.max(tried.get(write.pool).copied().unwrap_or(0));
            }
            let Some(demand) = write.find_demand(error, before) else { continue };
            let free_bytes = self.wait_for_growth(write.pool, before.free_bytes, demand).await;
            tried.insert(write.pool.to_owned(), free_bytes);
            // The demand is an estimate, so a significant part of it is worth an attempt.
            return free_bytes >= demand.min(before.free_bytes + before.reserve_bytes() + 1);
        }
        false
    }

    /// Returns the free space once it has reached `demand`, or has stopped growing.
    async fn wait_for_growth(&self, pool: &str, mut free_bytes: u64, demand: u64) -> u64 {
        let mut grown = self.world.now();
        let deadline = grown + WAIT_MAX;
        while free_bytes < demand && self.world.now() < deadline.min(grown + GROWTH_TIMEOUT) {
            self.request_measurement(pool, demand);
            self.world.sleep(POLL_INTERVAL).await;
            if let Some(space) = self.read_space(pool).filter(|space| space.free_bytes > free_bytes) {
                free_bytes = space.free_bytes;
                grown = self.world.now();
            }
        }
        // The next attempt uses the space, and a leftover demand would release as much again. Other calls renew theirs.
        self.state.lock().awaited.insert(pool.to_owned(), 0);
        free_bytes
    }

    fn request_measurement(&self, pool: &str, demand: u64) {
        let mut state = self.state.lock();
        let largest = state.awaited.entry(pool.to_owned()).or_default();
        *largest = demand.max(*largest);
    }

    fn read_space(&self, pool: &str) -> Option<PoolSpace> {
        if capabilities(pool).is_mounted {
            return blocking::call(|| self.share(pool)?.space()).ok();
        }
        self.find_reported_space(pool)
    }

    fn find_reported_space(&self, pool: &str) -> Option<PoolSpace> {
        self.state.lock().reports.get(pool)?.space
    }
}

#[cfg(test)]
mod tests {
    use qemu::refused;

    use super::*;

    #[test]
    fn demand_rises_only_while_the_volume_may_not_fit() {
        let write = PoolWrite { pool: "nfs:a", gib: 50 };
        let find_gib = |error: &DriverError, free_gib: u64| {
            let space = PoolSpace { total_bytes: 100 << 30, free_bytes: free_gib << 30 };
            write.find_demand(error, space).map(|bytes| bytes >> 30)
        };
        let full = refused!(NoSpace, "no space left in the pool a");
        let demands = [0, 10, 40, 50, 52].map(|free_gib| find_gib(&full, free_gib));
        assert_eq!(demands, [Some(2), Some(16), Some(50), Some(52), None]);
        assert_eq!(find_gib(&refused!(NoSpace, "no space left on the node's disk"), 10), None);
        assert_eq!(find_gib(&refused!(DataMissing, "the volume is not in the pool a"), 0), None);
    }
}

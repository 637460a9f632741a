//! The rate limit of saves: a token bucket for each guest, counted in time.

use std::collections::BTreeMap;
use std::time::Duration;

use driver::GuestId;
use world::Mono;

/// The changes of this period are saved together.
const DELAY_MIN: Duration = Duration::from_secs(1);
/// The cost of a save: by its size, and at least the minimum.
const BYTES_PER_SECOND: u64 = 2048;
const COST_MIN: Duration = Duration::from_secs(10);
/// The cost that a guest may accumulate before its saves are delayed.
const BURST: Duration = Duration::from_secs(100);

struct Bucket {
    is_changed: bool,
    has_task: bool,
    /// When the bucket is full again.
    full_at: Mono,
}

#[derive(Default)]
pub(super) struct Pacing(BTreeMap<GuestId, Bucket>);

impl Pacing {
    /// Returns whether the caller must start the guest's task.
    pub(super) fn mark_changed(&mut self, guest: GuestId, now: Mono) -> bool {
        let bucket = self.0.entry(guest).or_insert(Bucket { is_changed: true, has_task: false, full_at: now });
        bucket.is_changed = true;
        !std::mem::replace(&mut bucket.has_task, true)
    }

    /// The time until the guest's next save; `None`: its task ends.
    pub(super) fn next_delay(&mut self, guest: GuestId, now: Mono) -> Option<Duration> {
        let bucket = self.0.get_mut(&guest)?;
        bucket.has_task = bucket.is_changed;
        bucket.is_changed.then(|| bucket.full_at.max(now).since(now).saturating_sub(BURST).max(DELAY_MIN))
    }

    pub(super) fn begin_save(&mut self, guest: GuestId) {
        self.0.entry(guest).and_modify(|bucket| bucket.is_changed = false);
    }

    /// `written`: the size of the save; `None`: it has failed, and is repeated.
    pub(super) fn end_save(&mut self, guest: GuestId, now: Mono, written: Option<usize>) {
        let Some(bucket) = self.0.get_mut(&guest) else { return };
        let cost = Duration::from_secs(written.unwrap_or(0) as u64 / BYTES_PER_SECOND).max(COST_MIN);
        bucket.full_at = bucket.full_at.max(now) + cost;
        bucket.is_changed |= written.is_none();
    }

    pub(super) fn forget(&mut self, guest: GuestId) {
        self.0.remove(&guest);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.0.values().all(|bucket| !bucket.has_task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_that_writes_in_a_loop_is_limited() {
        world_sim::run(async {
            let world = world_sim::world();
            let (guest, start) = (GuestId::random(&world), world.now());
            for (bytes, expected) in [(10 << 10, 370), (240 << 10, 31)] {
                let (mut pacing, mut now, mut saves) = (Pacing::default(), start, 0_u32);
                assert!(pacing.mark_changed(guest, now));
                while now.since(start) < Duration::from_secs(3600) {
                    now = now + pacing.next_delay(guest, now).unwrap();
                    pacing.begin_save(guest);
                    assert!(!pacing.mark_changed(guest, now), "its task runs");
                    pacing.end_save(guest, now, Some(bytes));
                    saves += 1;
                }
                assert!(saves.abs_diff(expected) <= 2, "{saves} saves of {bytes} bytes in an hour");
                pacing.begin_save(guest);
                assert_eq!((pacing.next_delay(guest, now), pacing.is_idle()), (None, true));
            }
        });
    }
}

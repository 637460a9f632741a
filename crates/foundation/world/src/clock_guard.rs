//! The guard between a control process and its wall clock.
//!
//! It advances the last confirmed time with the monotonic clock. While the wall clock differs from that, after a jump or a shutdown,
//! [`World::time`] has both as its bounds: deletions wait for the earlier one, and credentials end with the later one.
//!
//! Out of scope: the file that retains the state, and the calls to other hosts.

mod state;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::{BoxFuture, Disk, Host, Mono, TimeBounds, Wall, World};
use state::Tracker;
pub use state::{ClockState, Correction, Downtime, REPORTED_JUMP_MIN};

/// The two clocks are read again if the process was paused between them for this long.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A handle to the guard of one process.
#[derive(Clone)]
pub struct ClockGuard {
    unguarded: World,
    last: Arc<Mutex<LastReading>>,
}

struct LastReading {
    at: Mono,
    tracker: Tracker,
}

impl ClockGuard {
    /// A guard that begins with trust in the clock of `world`.
    pub fn new(world: &World) -> ClockGuard {
        ClockGuard::resume(world, ClockState::confirmed(world.wall()), Downtime::Measured(Duration::ZERO))
    }

    /// A guard that continues that of an earlier process.
    pub fn resume(world: &World, saved: ClockState, downtime: Downtime) -> ClockGuard {
        let last = LastReading { at: world.now(), tracker: Tracker::resume(saved, downtime, world.wall()) };
        ClockGuard { unguarded: world.clone(), last: Arc::new(Mutex::new(last)) }
    }

    /// The world whose [`World::time`] is guarded.
    pub fn world(&self) -> World {
        World::new(Arc::new(self.clone()))
    }

    /// The present state.
    pub fn state(&self) -> ClockState {
        self.read().tracker.state
    }

    /// Accepts the wall clock as right.
    pub fn confirm(&self) {
        self.accept(self.unguarded.wall());
    }

    /// Accepts the present time from an operator or a confirmed host. That confirms the wall clock, or begins its probation again.
    pub fn accept(&self, true_time: Wall) {
        self.read().tracker.accept(true_time);
    }

    /// Continues with the present state of another guard on this host.
    pub fn replace(&self, state: ClockState) {
        self.read().tracker.replace(state);
    }

    /// Returns each correction once.
    pub fn take_corrections(&self) -> Vec<Correction> {
        std::mem::take(&mut self.read().tracker.corrections)
    }

    fn read(&self) -> MutexGuard<'_, LastReading> {
        let mut last = self.last.lock();
        loop {
            let now = self.unguarded.now();
            let wall = self.unguarded.wall();
            if self.unguarded.now().since(now) < PAUSE_MAX {
                let elapsed = now.since(std::mem::replace(&mut last.at, now));
                last.tracker.advance(elapsed, wall);
                return last;
            }
        }
    }
}

impl Host for ClockGuard {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.unguarded.host.spawn(name, task);
    }

    fn now(&self) -> Mono {
        self.unguarded.now()
    }

    fn wall(&self) -> Wall {
        self.unguarded.wall()
    }

    fn time(&self) -> TimeBounds {
        self.state().bounds()
    }

    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        self.unguarded.sleep_until(when)
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.unguarded.fill_random(bytes);
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.unguarded.disk()
    }
}

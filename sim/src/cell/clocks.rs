//! The wall clocks of the hosts, and the guards that control processes retain across restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use world::World;
use world::clock_guard::{ClockGuard, ClockState, Downtime};

use super::layout::Daemon;
use crate::exec::Exec;
use crate::rng::Rng;

/// The largest jumps of each class, in seconds: from ten seconds to ten years.
const JUMPS_MAX: [u64; 6] = [10, 240, 7200, 2 * 86_400, 400 * 86_400, 3650 * 86_400];
const DRIFT_PPM_MAX: u64 = 200;
/// The documented time after which a guard accepts any jump.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(30 * 86_400);

/// An error of a wall clock, in microseconds.
pub(crate) fn draw_error(rng: &mut Rng) -> i64 {
    let most = *rng.pick(&JUMPS_MAX) * 1_000_000;
    rng.below(2 * most).cast_signed() - most.cast_signed()
}

/// Gives the host of `daemon` a clock with this error, and a random drift.
pub(crate) fn set_error(exec: &Exec, daemon: Daemon, micros: i64, rng: &mut Rng) {
    let drift_ppm = rng.below(2 * DRIFT_PPM_MAX).cast_signed() - DRIFT_PPM_MAX.cast_signed();
    exec.note(
        &daemon.to_string(),
        "fault",
        &format!("the wall clock is {micros} us off, and drifts by {drift_ppm} ppm"),
    );
    exec.drift_wall(&daemon.to_string(), micros, drift_ppm);
}

/// The guards of the control processes.
#[derive(Default)]
pub(crate) struct Guards {
    running: Mutex<BTreeMap<Daemon, ClockGuard>>,
    powered_off: Mutex<BTreeMap<Daemon, ClockState>>,
}

impl Guards {
    /// The guard of a process that starts.
    pub(super) fn resume(&self, daemon: Daemon, world: &World) -> ClockGuard {
        let guard = match (self.powered_off.lock().remove(&daemon), self.get(daemon)) {
            (Some(saved), _) => ClockGuard::resume(world, saved, Downtime::Unknown),
            // The monotonic clock of a dead process runs on, as its host's uptime does.
            (None, Some(earlier)) => ClockGuard::resume(world, earlier.state(), Downtime::Measured(Duration::ZERO)),
            (None, None) => ClockGuard::new(world),
        };
        self.running.lock().insert(daemon, guard.clone());
        guard
    }

    pub(crate) fn get(&self, daemon: Daemon) -> Option<ClockGuard> {
        self.running.lock().get(&daemon).cloned()
    }

    /// How long unconfirmed clocks may delay an expiry: it is set by the later time, and ends by the earlier one.
    pub(crate) fn expiry_delay_max(&self) -> Duration {
        let running = self.running.lock();
        let readings = running.values().map(|guard| guard.world().time());
        readings.map(|time| time.wait_for(time.latest())).max().unwrap_or_default().min(UNCONFIRMED_MAX)
    }

    /// Makes the next start of `daemon` one after a boot.
    pub(crate) fn power_off(&self, daemon: Daemon) {
        self.powered_off.lock().extend(self.get(daemon).map(|guard| (daemon, guard.state())));
    }
}

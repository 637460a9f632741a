//! The operator's settings for migrations, and the decisions that make the transfer of memory end. All of it is pure.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The downtime that a migration is allowed at first.
const DOWNTIME_FIRST: Duration = Duration::from_millis(300);
/// The allowed downtime doubles after this many passes over the memory.
const PASSES_PER_STEP: u64 = 3;
/// The automatic time limit: a base, and a share for each GiB that allows three passes at 1 Gbit/s.
const TIMEOUT_BASE: Duration = Duration::from_secs(600);
const TIMEOUT_SECONDS_PER_GIB: u64 = 30;
const TIMEOUT_PASSES: u64 = 3;
/// Multifd exceeds a bandwidth limit by up to 5 MiB per second and channel. Below this limit, one connection suffices.
const MULTIFD_BANDWIDTH_MIB_MIN: u64 = 200;

/// The values of the configuration keys `migration.*` on a node.
#[derive(Clone)]
pub struct MigrationSettings {
    /// Whether QEMU may slow down a guest that dirties its memory too fast.
    pub auto_converge: bool,
    /// The bandwidth limit of one migration, in MiB per second; 0: none.
    pub bandwidth_mib: u64,
    /// The number of multifd channels.
    pub channels: u16,
    /// The upper bound of the allowed downtime.
    pub downtime_max: Duration,
    /// The network for migrations; `None`: the agents' addresses are used.
    pub network: Option<MigrationNetwork>,
    /// How long memory may be sent; zero: depending on its size.
    pub timeout: Duration,
    /// Whether a migration is forced at the time limit, instead of aborted.
    pub forces_at_timeout: bool,
}

/// The network in which a node has its address for migrations.
#[derive(Clone)]
pub struct MigrationNetwork {
    /// The operator's text, for errors.
    pub text: String,
    /// Whether an address is in it.
    pub contains: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>,
}

impl Default for MigrationSettings {
    fn default() -> MigrationSettings {
        MigrationSettings {
            auto_converge: true,
            bandwidth_mib: 0,
            channels: 0,
            downtime_max: DOWNTIME_FIRST,
            network: None,
            timeout: Duration::ZERO,
            forces_at_timeout: false,
        }
    }
}

/// The state of a transfer of memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Transfer {
    pub(super) memory_mib: u64,
    pub(super) elapsed: Duration,
    /// How often QEMU has collected the dirty pages.
    pub(super) passes: u64,
    /// Whether an administrator or the time limit has forced it.
    pub(super) is_forced: bool,
}

/// The limits under which QEMU sends memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace {
    pub(super) downtime: Duration,
    pub(super) bytes_per_second: Option<u64>,
}

/// The next step of a transfer of memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Continue(Pace),
    /// Pause the guest, and send the rest.
    Force(Pace),
    /// Leave the guest on the source, for this reason.
    Abort(String),
}

impl MigrationSettings {
    pub(crate) fn bytes_per_second(&self) -> Option<u64> {
        (self.bandwidth_mib > 0).then_some(self.bandwidth_mib << 20)
    }

    /// The multifd channels that this node expects as a destination; 0: no multifd.
    pub(super) fn multifd_channels(&self) -> u16 {
        let is_slow = (1..MULTIFD_BANDWIDTH_MIB_MIN).contains(&self.bandwidth_mib);
        if is_slow { 0 } else { self.channels }
    }

    fn time_limit(&self, memory_mib: u64) -> Duration {
        if !self.timeout.is_zero() {
            return self.timeout;
        }
        let limited = (TIMEOUT_PASSES * memory_mib).checked_div(self.bandwidth_mib).unwrap_or(0);
        TIMEOUT_BASE + Duration::from_secs(limited.max(memory_mib * TIMEOUT_SECONDS_PER_GIB / 1024))
    }

    /// The allowed downtime doubles with the passes. Slow passes must not leave the operator's maximum untried, so it
    /// applies during the second half of the time limit.
    pub(super) fn pace(&self, transfer: Transfer) -> Pace {
        let steps = u32::try_from(transfer.passes / PASSES_PER_STEP).unwrap_or(u32::MAX);
        let stepped = DOWNTIME_FIRST.saturating_mul(2_u32.saturating_pow(steps));
        let is_late = transfer.elapsed >= self.time_limit(transfer.memory_mib) / 2;
        let downtime = if is_late { self.downtime_max } else { stepped.min(self.downtime_max) };
        Pace { downtime, bytes_per_second: self.bytes_per_second() }
    }

    pub(super) fn decide(&self, transfer: Transfer) -> Verdict {
        let (pace, limit) = (self.pace(transfer), self.time_limit(transfer.memory_mib));
        let is_over = transfer.elapsed >= limit;
        if transfer.is_forced || (is_over && self.forces_at_timeout) {
            // A bandwidth limit would only prolong the pause.
            return Verdict::Force(Pace { bytes_per_second: None, ..pace });
        }
        if !is_over {
            return Verdict::Continue(pace);
        }
        let bandwidth = if self.bandwidth_mib > 0 { ", migration.bandwidth_mib" } else { "" };
        Verdict::Abort(format!(
            "the migration did not converge within {} s: the rest of the guest's memory cannot be sent in a pause of {} ms. \
             Raise migration.downtime_max_ms{bandwidth} or migration.timeout_seconds, or set migration.timeout_action to force",
            limit.as_secs(),
            pace.downtime.as_millis(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> MigrationSettings {
        let (downtime_max, timeout) = (Duration::from_secs(2), Duration::from_secs(100));
        MigrationSettings { downtime_max, timeout, bandwidth_mib: 8, ..MigrationSettings::default() }
    }

    fn after(seconds: u64, passes: u64) -> Transfer {
        Transfer { memory_mib: 1024, elapsed: Duration::from_secs(seconds), passes, is_forced: false }
    }

    #[test]
    fn downtime_rises_in_steps_to_the_maximum() {
        let allowed = |seconds, passes| settings().pace(after(seconds, passes)).downtime.as_millis();
        assert_eq!([0, 2, 3, 6, 9, u64::MAX].map(|passes| allowed(1, passes)), [300, 300, 600, 1200, 2000, 2000]);
        assert_eq!([allowed(49, 1), allowed(50, 1)], [300, 2000]);
        let strict = MigrationSettings { downtime_max: Duration::from_millis(50), ..settings() };
        assert_eq!(strict.pace(after(0, 0)).downtime.as_millis(), 50);
    }

    #[test]
    fn time_limit_aborts_and_names_the_settings() {
        let pace = Pace { downtime: Duration::from_secs(2), bytes_per_second: Some(8 << 20) };
        assert_eq!(settings().decide(after(99, 1)), Verdict::Continue(pace));
        let Verdict::Abort(reason) = settings().decide(after(100, 1)) else { panic!("it continues") };
        for part in ["100 s", "2000 ms", "migration.timeout_seconds", "migration.bandwidth_mib"] {
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn forced_migration_has_no_time_or_bandwidth_limit() {
        let forced = Verdict::Force(Pace { downtime: Duration::from_secs(2), bytes_per_second: None });
        assert_eq!(settings().decide(Transfer { is_forced: true, ..after(500, 1) }), forced);
        let forcing = MigrationSettings { forces_at_timeout: true, ..settings() };
        assert!(matches!(forcing.decide(after(99, 1)), Verdict::Continue(_)));
        assert_eq!(forcing.decide(after(100, 1)), forced);
    }

    #[test]
    fn multifd_needs_enough_bandwidth() {
        let channels =
            |bandwidth_mib| MigrationSettings { bandwidth_mib, channels: 4, ..settings() }.multifd_channels();
        assert_eq!([0, 200, 199].map(channels), [4, 4, 0]);
    }

    #[test]
    fn automatic_time_limit_follows_memory_and_bandwidth() {
        let limit = |bandwidth_mib, gib: u64| {
            MigrationSettings { bandwidth_mib, ..MigrationSettings::default() }.time_limit(gib << 10).as_secs()
        };
        assert_eq!([limit(0, 2), limit(0, 512), limit(1000, 2), limit(8, 2)], [660, 15_960, 660, 1368]);
    }
}

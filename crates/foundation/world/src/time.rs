//! Points in time, on the monotonic clock and on the wall clock.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A moment on the monotonic clock of one process, as nanoseconds since that clock's own start.
///
/// Values of two processes cannot be compared; processes exchange a remaining [`Duration`] instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(u64);

impl Mono {
    /// The clock's start.
    pub const START: Mono = Mono(0);

    /// The moment `nanos` after the clock's start.
    pub const fn from_nanos(nanos: u64) -> Mono {
        Mono(nanos)
    }

    /// Nanoseconds since the clock's start.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// The time from `earlier` to this moment; zero if `earlier` is later.
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Mono {
    type Output = Mono;
    fn add(self, span: Duration) -> Mono {
        Mono(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub for Mono {
    type Output = Duration;
    fn sub(self, earlier: Mono) -> Duration {
        self.since(earlier)
    }
}

/// A timestamp from the wall clock of some host: microseconds since 1970-01-01T00:00:00Z.
///
/// Any such clock can be wrong, so timestamps have neither an order nor a difference. Measure durations with [`Mono`], and decide
/// about expiry with [`TimeBounds`](crate::TimeBounds). `docs/internals/clocks.md` lists every exception.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Wall(u64);

impl Wall {
    /// The moment `micros` after the Unix epoch.
    pub const fn from_micros(micros: u64) -> Wall {
        Wall(micros)
    }

    /// Microseconds since the Unix epoch.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// Whole seconds since the Unix epoch.
    pub const fn as_secs(self) -> u64 {
        self.0 / 1_000_000
    }

    /// Its position in a list or a queue. It does not show which of two events was first.
    pub const fn sort_key(self) -> u64 {
        self.0
    }

    /// The timestamp `span` earlier.
    #[must_use]
    pub fn before(self, span: Duration) -> Wall {
        Wall(self.0.saturating_sub(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)))
    }

    /// Compares two timestamps for display, or two of one origin.
    pub const fn is_before(self, other: Wall) -> bool {
        self.0 < other.0
    }

    /// The lesser of two timestamps.
    #[must_use]
    pub fn earlier(self, other: Wall) -> Wall {
        Wall(self.0.min(other.0))
    }

    /// The greater of two timestamps.
    #[must_use]
    pub fn later(self, other: Wall) -> Wall {
        Wall(self.0.max(other.0))
    }

    /// The time since `earlier` if both clocks were right, or zero if that is later. For display, and for two of one origin.
    pub const fn apparent_since(self, earlier: Wall) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Wall {
    type Output = Wall;
    fn add(self, span: Duration) -> Wall {
        Wall(self.0.saturating_add(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)))
    }
}

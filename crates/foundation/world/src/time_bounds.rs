//! The present time as decisions may use it: an interval that contains the true time, unless a wrong one was confirmed.

use std::time::Duration;

use planted::Bug;

use crate::time::Wall;

/// The longest sleep of a task that waits for a wall time, since the clock may be set meanwhile.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A reading of the [clock guard](crate::clock_guard).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeBounds {
    wall: Wall,
    expected: Wall,
    estimate: Wall,
}

impl TimeBounds {
    /// The reading of a confirmed clock.
    pub const fn exact(wall: Wall) -> TimeBounds {
        TimeBounds::new(wall, wall)
    }

    /// The reading of a clock that has jumped to `wall`, and would otherwise show `expected`.
    pub const fn new(wall: Wall, expected: Wall) -> TimeBounds {
        TimeBounds { wall, expected, estimate: expected }
    }

    /// The same with another [estimate](Self::estimate).
    #[must_use]
    pub const fn with_estimate(self, estimate: Wall) -> TimeBounds {
        TimeBounds { estimate, ..self }
    }

    /// The host's wall clock.
    pub const fn wall(self) -> Wall {
        self.wall
    }

    /// The last confirmed time, plus the time that the host has run since.
    pub const fn expected(self) -> Wall {
        self.expected
    }

    /// The most likely time, for schedules and records that are summed. It ignores the steps of a running host's clock, and
    /// believes a later clock after a restart.
    pub const fn estimate(self) -> Wall {
        self.estimate
    }

    /// The lower bound.
    pub fn earliest(self) -> Wall {
        if planted::is(Bug::ExpiresByWallClock) { self.wall } else { self.wall.earlier(self.expected) }
    }

    /// The upper bound.
    pub fn latest(self) -> Wall {
        self.wall.later(self.expected)
    }

    /// Whether both bounds are the wall clock.
    pub fn is_confirmed(self) -> bool {
        self.wall == self.expected
    }

    /// The condition for an irreversible action at `deadline`, such as a deletion.
    pub fn has_surely_passed(self, deadline: Wall) -> bool {
        !self.earliest().is_before(deadline)
    }

    /// The condition for an action at `deadline` that a correction can repair, such as a scheduled backup.
    pub fn has_probably_passed(self, deadline: Wall) -> bool {
        !self.estimate.is_before(deadline)
    }

    /// The condition for refusing a credential that expires at `deadline`.
    pub fn may_have_passed(self, deadline: Wall) -> bool {
        !self.latest().is_before(deadline)
    }

    /// The wait until `deadline` [has surely passed](Self::has_surely_passed), unless the clock is set or confirmed.
    pub fn wait_for(self, deadline: Wall) -> Duration {
        deadline.apparent_since(self.earliest())
    }
}

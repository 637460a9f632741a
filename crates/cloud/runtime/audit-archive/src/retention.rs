//! The segments that have expired. Pure.

use std::time::Duration;

use proto::audit::state::v1::BlockHeader;
use world::{TimeBounds, Wall};

use crate::block_set::split;
use crate::replica::Segment;

/// A segment that is dated further in the future is from a wrong clock.
const FUTURE_MAX: Duration = Duration::from_secs(86_400);

/// The retention at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) time: TimeBounds,
    pub(crate) span: Duration,
}

impl Retention {
    pub(crate) fn is_over(self, segment: &Segment) -> bool {
        self.time.has_surely_passed(Wall::from_micros(segment.summary.chained_us) + self.span)
    }

    /// The expired start of `segments`. One that is dated in the future expires with its successor, which it would otherwise block.
    pub(crate) fn expired(self, segments: &[Segment]) -> &[Segment] {
        let is_future =
            |it: &Segment| !self.time.may_have_passed(Wall::from_micros(it.summary.chained_us).before(FUTURE_MAX));
        let candidates = segments.iter().take_while(|it| self.is_over(it) || is_future(it)).count();
        let last = segments[..candidates].iter().rposition(|it| self.is_over(it));
        &segments[..last.map_or(0, |last| last + 1)]
    }
}

/// The time before which a replica lacks entries through expiry. It may still have files that a wrong clock has declared as expired.
pub(crate) fn find_horizon(head: &BlockHeader, segments: &[Segment]) -> Option<Wall> {
    let mut horizon_us = head.expired_before_us;
    let expired_below = head.expired_below;
    let mut next = expired_below;
    for segment in segments.iter().rev().filter(|segment| segment.first < expired_below) {
        let follows_restore = split(next).1 == 1;
        if segment.summary.last.saturating_add(1) < next && !follows_restore {
            break;
        }
        horizon_us = head.expired_before_us.min(segment.summary.earliest_us);
        next = segment.first;
    }
    (horizon_us > 0).then_some(Wall::from_micros(horizon_us))
}

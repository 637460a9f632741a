//! The validity period of certificates, and the rule for their renewal.

use std::time::Duration;

use world::{TimeBounds, Wall};

const DAY_SECS: u64 = 86_400;
/// How long a certificate of a process is valid.
pub const LEAF_VALID: Duration = Duration::from_secs(90 * DAY_SECS);
/// Renewal is due after a week, so a host can be off for this long.
const LEFT_AT_RENEWAL: Duration = Duration::from_secs(83 * DAY_SECS);
/// Certificates are backdated by this much: a hardware clock in any time zone accepts a new one.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(25 * 3600);
const AUTHORITY_VALID: Duration = Duration::from_secs(20 * 365 * DAY_SECS);
/// 2026-01-01. A clock that shows an earlier time is wrong.
const RELEASED_SECS: u64 = 1_767_225_600;

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its start.
    pub start: Wall,
    /// When it expires.
    pub end: Wall,
}

impl Validity {
    /// The period of a certificate that is issued for `span`. After an unconfirmed jump of the clock it covers both
    /// possible times, so that it is accepted before and after a correction.
    pub(crate) fn for_leaf(time: TimeBounds, span: Duration) -> Validity {
        Validity { start: time.earliest().before(CLOCK_SKEW_MAX), end: time.latest() + span }
    }

    /// The period of a new CA. Clients store its certificate, so it must hold even if `now` is wrong.
    pub(crate) fn for_authority(now: Wall) -> Validity {
        let released = Wall::from_micros(RELEASED_SECS * 1_000_000);
        Validity { start: released.earlier(now).before(CLOCK_SKEW_MAX), end: released.later(now) + AUTHORITY_VALID }
    }

    pub(crate) fn extend_over(self, other: Validity) -> Validity {
        Validity { start: self.start.earlier(other.start), end: self.end.later(other.end) }
    }

    /// Whether a verifier whose clock shows `now` accepts the certificate.
    pub fn contains(&self, now: Wall) -> bool {
        !now.is_before(self.start) && now.is_before(self.end)
    }

    /// Whether renewal has been due for `grace`, or the certificate was issued with another clock.
    pub fn needs_renewal(&self, time: TimeBounds, grace: Duration) -> bool {
        let length = self.end.apparent_since(self.start);
        let due = self.end.before(if length < LEAF_VALID { length / 3 } else { LEFT_AT_RENEWAL });
        let ends_too_late = (time.latest() + LEAF_VALID + CLOCK_SKEW_MAX).is_before(self.end);
        time.wall().is_before(self.start) || !time.wall().is_before(due + grace) || ends_too_late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u64) -> Wall {
        Wall::from_micros((RELEASED_SECS + number * DAY_SECS) * 1_000_000)
    }

    #[test]
    fn renewal_is_due_after_a_week_or_a_step_back() {
        let validity = Validity::for_leaf(TimeBounds::exact(day(400)), LEAF_VALID);
        let is_due = |number| validity.needs_renewal(TimeBounds::exact(day(number)), Duration::ZERO);
        assert_eq!([398, 399, 400, 406, 407].map(is_due), [true, false, false, false, true]);
    }

    #[test]
    fn certificate_of_a_jumped_clock_survives_correction() {
        for wrong in [35, 765] {
            let time = TimeBounds::new(day(wrong), day(400));
            let validity = Validity::for_leaf(time, LEAF_VALID);
            assert!(validity.contains(day(wrong)) && validity.contains(day(400)));
            assert!(!validity.needs_renewal(time, Duration::ZERO));
            let is_shortened = validity.needs_renewal(TimeBounds::exact(day(400)), Duration::ZERO);
            assert_eq!(is_shortened, wrong > 400);
        }
    }

    #[test]
    fn authority_of_a_wrong_clock_is_valid_today() {
        for wrong in [Wall::from_micros(0), day(30_000)] {
            assert!(Validity::for_authority(wrong).contains(day(400)));
        }
    }
}

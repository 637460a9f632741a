//! Expiry that a wrong clock cannot undo. Pure.
//!
//! Time never runs backwards for a token key: the store records how far it has advanced ([`KeyClock`]), and tokens that
//! had expired by then stay invalid. If the record is ahead of the clock of the key's owner, one of the two is wrong.
//! The owner need not know which. It retires the key at its present time, which ends the tokens dated later, and signs
//! with a new key, whose record starts at the present.

use std::time::Duration;

use store::{DecodeError, Reader, Record, Revision, Txn};
use world::{Mono, TimeBounds, Wall};

use crate::record::{KeyClock, TokenKey, TokenKeySet};
use crate::token::{ALLOW_EXPIRED_SPAN, Claims};

/// The precision of [`KeyClock::signed`]. The logins of a process cause at most one commit in this time.
pub(crate) const RESOLUTION: Duration = Duration::from_secs(300);
/// How far in the future a credential may be dated. The record can lag by [`RESOLUTION`], and must lead the clock by as
/// much to retire its key. So a token that is refused as too new never becomes valid later.
const AHEAD_MAX: Duration = RESOLUTION.saturating_mul(2);
/// Smaller steps back of confirmed time are ignored. It is well below the lifetime of a receipt.
const STEP_MIN: Duration = Duration::from_secs(60);
/// How long after its token's expiry a revocation is deleted. The extra hour lets one advance of the keys cover an hour
/// of revocations, so that concurrent sweeps rarely conflict.
pub(crate) const SWEEP_DELAY: Duration = ALLOW_EXPIRED_SPAN.saturating_add(Duration::from_secs(3600));

/// Whether `expires` is later than a credential that lasts `span` can expire.
pub(crate) fn exceeds_lifetime(expires: Wall, span: Duration, now: Wall) -> bool {
    (now + span + AHEAD_MAX).is_before(expires)
}

/// Whether `time` is further ahead than the skew between hosts explains.
pub(crate) fn is_in_future(time: Wall, now: Wall) -> bool {
    (now + RESOLUTION).is_before(time)
}

/// Whether the owner of `key` read `time` from a clock that was ahead, and has retired the key at the correction.
pub(crate) fn is_after_retirement(key: &TokenKey, time: Wall) -> bool {
    key.retired.is_some_and(|retired| (retired + AHEAD_MAX).is_before(time))
}

/// The recorded times of a key; zero if there are none.
pub(crate) fn read(reader: &Reader<'_>, key: [u8; 4]) -> Result<KeyClock, DecodeError> {
    let set = reader.shared::<TokenKeySet>(TokenKeySet::ID)?;
    Ok(set.and_then(|(set, _)| set.clocks.get(&key).copied()).unwrap_or_default())
}

impl KeyClock {
    /// Whether a process whose time is `now` must replace the key.
    pub(crate) fn is_ahead_of(self, now: Wall) -> bool {
        is_in_future(self.signed, now) || (now + STEP_MIN).is_before(self.reached)
    }

    /// Checks `claims`, which `key` has signed, without a clock. They are accepted for `grace` after their expiry.
    pub(crate) fn check(self, key: &TokenKey, claims: &Claims, grace: Duration) -> Result<(), &'static str> {
        if !self.reached.before(grace).is_before(claims.expires) {
            return Err("it has expired");
        }
        if claims.stamp.is_some_and(|stamp| is_after_retirement(key, stamp.signed)) {
            return Err("it was issued while a clock was ahead");
        }
        Ok(())
    }
}

/// The record of the key set as it was read, for a change.
pub(crate) struct SetChange {
    pub(crate) set: TokenKeySet,
    revision: Option<Revision>,
}

impl SetChange {
    pub(crate) fn read(reader: &Reader<'_>) -> Result<SetChange, DecodeError> {
        Ok(match reader.get::<TokenKeySet>(TokenKeySet::ID)? {
            Some((set, revision)) => SetChange { set, revision: Some(revision) },
            None => SetChange { set: TokenKeySet::default(), revision: None },
        })
    }

    pub(crate) fn clock(&mut self, key: &TokenKey) -> &mut KeyClock {
        self.set.clocks.entry(key.id).or_default()
    }

    /// Records that `key` has reached `time`. Returns whether that is new.
    pub(crate) fn advance(&mut self, key: &TokenKey, time: Wall) -> bool {
        let clock = self.clock(key);
        let is_new = clock.reached.is_before(time);
        clock.reached = clock.reached.later(time);
        is_new
    }

    /// Adds the record to `txn`, which then conflicts with every other change of keys.
    pub(crate) fn write(mut self, txn: &mut Txn) {
        self.set.changes += 1;
        txn.upsert(self.set.key(), self.revision, self.set.encode());
    }
}

/// Makes `txn` end for good all tokens that expire by `expires`, so that it may delete their revocations. Returns
/// whether that took a change.
pub(crate) fn finalize_expiry(reader: &Reader<'_>, txn: &mut Txn, expires: Wall) -> Result<bool, DecodeError> {
    let mut change = SetChange::read(reader)?;
    let mut has_changed = false;
    // A key that is published meanwhile has signed none of these tokens.
    for found in reader.all::<TokenKey>() {
        let (key, _) = found?;
        if change.clock(&key).reached.is_before(expires + ALLOW_EXPIRED_SPAN) {
            has_changed |= change.advance(&key, expires + SWEEP_DELAY);
        }
    }
    if has_changed {
        change.write(txn);
    }
    Ok(has_changed)
}

/// A use of a signing key.
#[derive(Clone, Copy)]
pub(crate) struct KeyUse {
    pub(crate) key: [u8; 4],
    pub(crate) at: Wall,
}

/// The observations of one process about its clock. They are retained here, so a failed commit loses none.
#[derive(Clone, Copy, Default)]
pub(crate) struct ClockHistory {
    /// The use of the current key with the latest time.
    pub(crate) last_use: Option<KeyUse>,
    /// The confirmed time from which the clock was set back, until the store has it.
    pub(crate) set_back_from: Option<Wall>,
    /// After a failed commit: the time of the next attempt.
    pub(crate) retry_at: Option<Mono>,
    confirmed: Option<(Mono, Wall)>,
}

impl ClockHistory {
    /// Compares a reading with the previous one. An unconfirmed step needs no record: the bounds still cover it.
    pub(crate) fn observe(&mut self, now: Mono, time: TimeBounds) {
        if !time.is_confirmed() {
            return;
        }
        let Some((then, wall)) = self.confirmed.replace((now, time.wall())) else { return };
        let expected = wall + now.since(then);
        if (time.wall() + STEP_MIN).is_before(expected) {
            self.set_back_from = Some(expected.later(self.set_back_from.unwrap_or_default()));
        }
    }

    pub(crate) fn record_use(&mut self, next: KeyUse) {
        if self.last_use.is_none_or(|last| last.key != next.key || last.at.is_before(next.at)) {
            self.last_use = Some(next);
        }
    }
}

//! Account lockout and TOTP rate limiting.
//!
//! A cloud can be configured to lock a user out after a number of failed attempts. Failures are counted in the store,
//! in the commit that decides the login, so concurrent guesses on any processes count as if they were sequential.
//!
//! A passcode has only a million values and is cheap to check. So regardless of configuration, each process accepts
//! only a few wrong passcodes per user and time step ([`PasscodeLimiter`]). An attempt is counted before it is checked,
//! so concurrent attempts count too.

use std::collections::HashMap;
use std::time::Duration;

use config::keys;
use parking_lot::Mutex;
use store::{Hookable, Record, Txn};
use world::Wall;

use crate::error::Error;
use crate::record::options::IGNORE_LOCKOUT;
use crate::record::{FailedLogins, User};
use crate::service::{Decision, Identity};
use crate::totp;
use auth::UserId;

/// Maximum wrong passcodes per user, process and time step.
const WRONG_PASSCODES_MAX: u32 = 10;

/// The lockout policy.
struct Lockout {
    failures: u64,
    /// The lockout duration; zero: until the user is enabled again.
    span: Duration,
}

impl Lockout {
    fn is_locked(&self, failed: &FailedLogins, now: Wall) -> bool {
        failed.count >= self.failures && (self.span.is_zero() || now < failed.last + self.span)
    }
}

impl Identity {
    /// Whether `password` is that of `user`, and the user is not locked out. Takes equally long for an unknown user.
    pub(crate) async fn is_password_of(&self, user: Option<&User>, password: &str) -> Result<bool, Error> {
        let hash = user.and_then(|user| user.password_hash.clone());
        let good = self.passwords.verify(password, hash).await.map_err(|_| Error::Busy)?;
        match user {
            Some(user) => self.apply_lockout(user, good).await,
            None => Ok(false),
        }
    }

    /// Whether the user may log in, given whether the proof was `good`. Failures are counted.
    pub(super) async fn apply_lockout(&self, user: &User, good: bool) -> Result<bool, Error> {
        let (failures, span) = (self.settings.get(&keys::LOCKOUT_FAILURES), self.settings.get(&keys::LOCKOUT_SPAN));
        if failures == 0 || user.options.is_on(IGNORE_LOCKOUT) {
            return Ok(good);
        }
        let (lockout, now) = (Lockout { failures, span }, self.world.wall());
        // This write is not the request's own change, so the request's commit hook is detached.
        self.with_commit_hook(None)
            .change(|reader| {
                let found = reader.get::<FailedLogins>(&user.id)?;
                if found.as_ref().is_some_and(|(failed, _)| lockout.is_locked(failed, now)) {
                    return Decision::nothing(false);
                }
                let mut txn = Txn::new();
                match found {
                    Some((failed, revision)) if good => drop(txn.remove(failed.key(), revision)),
                    None if good => {}
                    // The record is deleted with its user, so none is created for a deleted user.
                    _ if reader.entry(&user.key()).is_none() => {}
                    found => {
                        // After a lock has ended the count starts again.
                        let before = found.as_ref().map_or(0, |(failed, _)| failed.count % failures);
                        let failed = FailedLogins { user: user.id.clone(), count: before + 1, last: now };
                        txn.exists(user.key());
                        match found {
                            Some((_, revision)) => txn.replace(failed.key(), revision, failed.encode()),
                            None => txn.create(failed.key(), failed.encode()),
                        };
                    }
                }
                Decision::plain(txn, good)
            })
            .await
    }
}

/// Counts of wrong or pending passcodes per user in this process. The first field is the TOTP time step that they
/// belong to.
#[derive(Default)]
pub(crate) struct PasscodeLimiter(Mutex<(u64, HashMap<UserId, u32>)>);

impl PasscodeLimiter {
    /// Whether the user may try another passcode. If so, it counts as wrong until it is refunded.
    pub(super) fn may_try(&self, user: &UserId, now: Wall) -> bool {
        let mut guesses = self.0.lock();
        let step = totp::step(now);
        // A request that read the clock just before the step began must not start the count again.
        if guesses.0 != step && guesses.0 != step + 1 {
            *guesses = (step, HashMap::new());
        }
        let tries = guesses.1.entry(user.clone()).or_default();
        let may = *tries < WRONG_PASSCODES_MAX;
        *tries += u32::from(may);
        may
    }

    /// Refunds the attempt allowed at `now`, because its passcode was correct.
    pub(super) fn refund(&self, user: &UserId, now: Wall) {
        let mut guesses = self.0.lock();
        if guesses.0 == totp::step(now)
            && let Some(tries) = guesses.1.get_mut(user)
        {
            *tries = tries.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_passcodes_are_limited_per_user_and_step() {
        let (guesses, now) = (PasscodeLimiter::default(), Wall::from_micros(60_000_000));
        let (anna, bob): (UserId, UserId) = ("anna".parse().unwrap(), "bob".parse().unwrap());
        // All of these attempts are still pending.
        for _ in 0..WRONG_PASSCODES_MAX {
            assert!(guesses.may_try(&anna, now));
        }
        assert!(!guesses.may_try(&anna, now) && guesses.may_try(&bob, now));
        guesses.refund(&anna, now);
        assert!(guesses.may_try(&anna, now) && !guesses.may_try(&anna, now), "one was right");
        let next = now + Duration::from_secs(30);
        for _ in 0..WRONG_PASSCODES_MAX {
            assert!(guesses.may_try(&anna, next));
        }
        assert!(!guesses.may_try(&anna, now) && !guesses.may_try(&anna, next), "a late request changes nothing");
    }
}

//! TOTP rate limiting.
//!
//! A passcode has only a million values and is cheap to check. So regardless of configuration, each process accepts
//! only a few wrong passcodes per user and time step ([`PasscodeLimiter`]). An attempt is counted before it is checked,
//! so concurrent attempts count too.

use std::collections::HashMap;

use auth::UserId;
use parking_lot::Mutex;
use world::Mono;

/// Maximum wrong passcodes per user, process and time step.
const WRONG_PASSCODES_MAX: u32 = 10;

/// The half minute of monotonic time that contains `now`. A jump of the wall clock grants no further attempts.
fn step_of(now: Mono) -> u64 {
    now.since(Mono::START).as_secs() / 30
}

/// Counts of wrong or pending passcodes per user in this process. The first field is the time step that they
/// belong to.
#[derive(Default)]
pub(crate) struct PasscodeLimiter(Mutex<(u64, HashMap<UserId, u32>)>);

impl PasscodeLimiter {
    /// Whether the user may try another passcode. If so, it counts as wrong until it is refunded.
    pub(crate) fn may_try(&self, user: &UserId, now: Mono) -> bool {
        let mut guesses = self.0.lock();
        let step = step_of(now);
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
    pub(crate) fn refund(&self, user: &UserId, now: Mono) {
        let mut guesses = self.0.lock();
        if guesses.0 == step_of(now)
            && let Some(tries) = guesses.1.get_mut(user)
        {
            *tries = tries.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn wrong_passcodes_are_limited_per_user_and_step() {
        let (guesses, now) = (PasscodeLimiter::default(), Mono::START);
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

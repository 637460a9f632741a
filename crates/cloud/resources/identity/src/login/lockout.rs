//! Account lockout.
//!
//! A cloud can be configured to lock a user out after a number of failed attempts. Failures are counted in the store,
//! in the commit that decides the login, so concurrent guesses on any processes count as if they were sequential.

use std::time::Duration;

use config::keys;
use store::{Hookable, Record, Txn};
use world::Wall;

use super::account::needs_passcode;
use super::rehash;
use crate::commit::Decision;
use crate::error::Error;
use crate::key_clock::is_in_future;
use crate::password::Verdict;
use crate::record::options::IGNORE_LOCKOUT;
use crate::record::{FailedLogins, User};
use crate::service::Identity;
use crate::token::Method;

/// The lockout policy.
struct Lockout {
    failures: u64,
    /// The lockout duration; zero: until the user is enabled again.
    span: Duration,
}

impl Lockout {
    fn is_locked(&self, failed: &FailedLogins, now: Wall) -> bool {
        failed.count >= self.failures && (self.span.is_zero() || now.is_before(failed.last + self.span))
    }
}

impl Identity {
    /// Whether `password` is that of `user`, and the user is not locked out. Takes equally long for an unknown user.
    pub(crate) async fn is_password_of(&self, user: Option<&User>, password: &str) -> Result<bool, Error> {
        let hash = user.and_then(|user| user.password_hash.clone());
        let verdict = self.passwords.compare(password, hash).await.map_err(|_| Error::Busy)?;
        let Some(user) = user else { return Ok(false) };
        let is_accepted = self.apply_lockout(user, Method::Password, verdict != Verdict::Wrong).await?;
        // For a locked user, the additional time would reveal a right guess.
        if is_accepted {
            rehash::replace_imported(self, user, password, verdict).await;
        }
        Ok(is_accepted)
    }

    /// Whether the user may log in, given whether the proof was `good`. Failures are counted.
    pub(super) async fn apply_lockout(&self, user: &User, method: Method, good: bool) -> Result<bool, Error> {
        let (failures, span) = (self.settings.get(&keys::LOCKOUT_FAILURES), self.settings.get(&keys::LOCKOUT_SPAN));
        if failures == 0 || user.options.is_on(IGNORE_LOCKOUT) {
            return Ok(good);
        }
        let lockout = Lockout { failures, span };
        // The estimate ignores an unconfirmed jump, which therefore neither lifts nor prolongs a lock.
        let now = self.world.time().estimate();
        // This write is not the request's own change, so the request's commit hook is detached.
        self.with_commit_hook(None)
            .change(|reader| {
                let found = reader.get::<FailedLogins>(&user.id)?;
                let mut txn = Txn::new();
                if let Some((failed, revision)) = found.as_ref().filter(|(failed, _)| lockout.is_locked(failed, now)) {
                    if is_in_future(failed.last, now) {
                        // The lock's age is unknown. It starts again, and does not last until that date.
                        txn.replace(failed.key(), *revision, FailedLogins { last: now, ..failed.clone() }.encode());
                    }
                    return Decision::plain(txn, false);
                }
                match found {
                    // A reset would let the holder of a stolen password guess passcodes without limit.
                    Some(_) if good && method == Method::Password && needs_passcode(reader, user)? => {}
                    Some((failed, revision)) if good => drop(txn.remove(failed.key(), revision)),
                    None if good => {}
                    // The record is deleted with its user, so none is created for a deleted user.
                    _ if reader.entry(&user.key()).is_none() => {}
                    found => {
                        // After a lock has ended the count starts again.
                        let before = found.as_ref().map_or(0, |(failed, _)| failed.count % failures);
                        let failed = FailedLogins { user: user.id.clone(), count: before + 1, last: now };
                        txn.exists(user.key());
                        txn.upsert(failed.key(), found.map(|(_, revision)| revision), failed.encode());
                    }
                }
                Decision::plain(txn, good)
            })
            .await
    }
}

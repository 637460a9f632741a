//! User passwords and the password policy: expiry, minimum age and history.

use std::time::Duration;

use config::{Settings, keys};
use store::{Record, Txn};
use world::Wall;

use crate::check;
use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::key_clock::is_in_future;
use crate::record::User;
use crate::record::options::{IGNORE_EXPIRY, IGNORE_FIRST_USE, LOCK_PASSWORD};
use crate::service::Identity;

const DAY: Duration = Duration::from_secs(86_400);

/// The configured password policy.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PasswordRules {
    /// Days until a password expires; 0: never.
    days: u64,
    /// The number of recent passwords, including the current one, that cannot be reused.
    history: u64,
    /// Days until a user may change the password again.
    min_days: u64,
    /// Whether a password set by an administrator must be changed at first use.
    change_first: bool,
}

/// The party that sets a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetBy {
    /// The user.
    User,
    /// Any other user.
    Administrator,
}

impl PasswordRules {
    fn of(settings: &Settings) -> PasswordRules {
        PasswordRules {
            days: settings.get(&keys::PASSWORD_DAYS),
            history: settings.get(&keys::PASSWORD_HISTORY),
            min_days: settings.get(&keys::PASSWORD_MIN_DAYS),
            change_first: settings.get(&keys::PASSWORD_CHANGE_FIRST),
        }
    }

    /// Sets the password hash of `user`.
    pub(crate) fn set(&self, user: &mut User, hash: String, by: SetBy, now: Wall) {
        user.earlier_hashes.splice(..0, user.password_hash.replace(hash));
        user.earlier_hashes.truncate(usize::try_from(self.history.saturating_sub(1)).unwrap_or(usize::MAX));
        user.password_set = now;
        user.chose_password = by == SetBy::User;
        user.password_expires = if by == SetBy::Administrator && self.must_change(user) {
            Some(now)
        } else if self.days > 0 && !user.options.is_on(IGNORE_EXPIRY) {
            // In whole seconds, as in Keystone.
            let end = now.as_secs() + self.days * DAY.as_secs();
            Some(Wall::from_micros(end * 1_000_000))
        } else {
            None
        };
    }

    fn must_change(&self, user: &User) -> bool {
        self.change_first && !user.options.is_on(IGNORE_FIRST_USE)
    }

    /// Fails if the policy forbids the user to change its password at `now`.
    fn check_change(&self, user: &User, now: Wall) -> Result<(), Error> {
        if user.options.is_on(LOCK_PASSWORD) {
            let text = "You cannot change your password at this time due to password policy disallowing password changes. \
                        Please contact your administrator to reset your password.";
            return Err(Error::Invalid(text.to_owned()));
        }
        let days = self.min_days;
        let free = user.password_set + Duration::from_secs(days * DAY.as_secs());
        // The age of a password that was set in the future is unknown, and must not prevent its replacement.
        if days > 0 && user.chose_password && now.is_before(free) && !is_in_future(user.password_set, now) {
            let left = free.apparent_since(now).as_secs() / DAY.as_secs();
            return Err(Error::Invalid(format!(
                "You cannot change your password at this time due to the minimum password age. Once you change your password, \
                 it must be used for {days} day(s) before it can be changed. Please try again in {left} day(s) or contact \
                 your administrator to reset your password."
            )));
        }
        Ok(())
    }

    /// The hashes of the passwords that the user cannot reuse.
    fn recent_hashes<'a>(&self, user: &'a User) -> impl Iterator<Item = &'a String> + use<'a> {
        let all = user.password_hash.iter().chain(&user.earlier_hashes);
        all.take(usize::try_from(self.history).unwrap_or(usize::MAX))
    }
}

impl Identity {
    pub(crate) fn password_rules(&self) -> PasswordRules {
        PasswordRules::of(&self.settings)
    }

    /// Changes a password, given the old one. `false`: the old password is wrong, or there is no such user.
    pub async fn change_password(&self, id: &str, old: &str, new: &str) -> Result<bool, Error> {
        let user = self.query(|reader| Ok(reader.get_by_text::<User>(&id)?)).await?;
        let user = user.map(|(user, _)| user).filter(|user| user.enabled && !user.deleting);
        // As for logins, this takes equally long for an unknown user.
        if !self.is_password_of(user.as_ref(), old).await? {
            return Ok(false);
        }
        let Some(known) = user else { return Ok(false) };
        let rules = self.password_rules();
        let now = self.world.time().latest();
        rules.check_change(&known, now)?;
        check::password(new)?;
        for recent in rules.recent_hashes(&known) {
            if self.passwords.verify(new, Some(recent.clone())).await.map_err(|_| Error::Busy)? {
                return Err(Error::Invalid(format!(
                    "The new password cannot be identical to a previous password. The total number which includes the new \
                     password must be unique is {}.",
                    rules.history
                )));
            }
        }
        let hash = self.hash(Some(new)).await?.ok_or(Error::Busy)?;
        self.change(|reader| {
            let (mut user, revision) = require_by_text::<User>(reader, "user", id)?;
            // The check of the old password replaces an imported hash, and nothing else.
            let is_rehashed =
                user.password_set == known.password_set && user.token_generation == known.token_generation;
            if user.password_hash != known.password_hash && !is_rehashed {
                // The password was changed concurrently, so the old one is no longer valid.
                return Decision::nothing(false);
            }
            rules.set(&mut user, hash.clone(), SetBy::User, now);
            user.revoke_tokens(now);
            let mut txn = Txn::new();
            txn.replace(user.key(), revision, user.encode());
            Decision::rights("a password was changed", txn, true)
        })
        .await
    }

    pub(crate) async fn hash(&self, password: Option<&str>) -> Result<Option<String>, Error> {
        let Some(password) = password else { return Ok(None) };
        check::password(password)?;
        self.passwords.hash(&self.world, password).await.map(Some).map_err(|_| Error::Busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user() -> User {
        User::minimal("u1".parse().unwrap(), "default".parse().unwrap(), "anna".to_owned())
    }

    #[test]
    fn passwords_last_as_long_as_configured() {
        let (mut user, day) = (user(), |day: u64| Wall::from_micros(day * 86_400 * 1_000_000));
        let rules = PasswordRules { days: 30, min_days: 2, ..PasswordRules::default() };
        rules.set(&mut user, "one".to_owned(), SetBy::Administrator, day(10));
        assert_eq!((user.password_expires, user.password_has_expired(day(39))), (Some(day(40)), false));
        assert!(user.password_has_expired(day(40)));
        assert_eq!(rules.check_change(&user, day(10)), Ok(()), "the user did not choose it");
        rules.set(&mut user, "two".to_owned(), SetBy::User, day(10));
        assert!(rules.check_change(&user, day(11)).is_err());
        assert_eq!((rules.check_change(&user, day(12)), user.earlier_hashes.len()), (Ok(()), 0));
        user.options.switches.insert(IGNORE_EXPIRY.to_owned(), true);
        assert!(!user.password_has_expired(day(50)));
        rules.set(&mut user, "three".to_owned(), SetBy::User, day(10));
        assert_eq!(user.password_expires, None);
    }
}

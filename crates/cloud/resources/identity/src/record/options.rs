//! User options: exemptions from the password policy, and multi-factor authentication rules.

use std::collections::{BTreeMap, BTreeSet};

use proto::identity::state::v1 as stored;

use crate::error::Error;

/// A password set by an administrator need not be changed at first use.
pub const IGNORE_FIRST_USE: &str = "ignore_change_password_upon_first_use";
/// The password does not expire.
pub const IGNORE_EXPIRY: &str = "ignore_password_expiry";
/// Wrong passwords do not lock the user.
pub const IGNORE_LOCKOUT: &str = "ignore_lockout_failure_attempts";
/// The user cannot change its password itself.
pub const LOCK_PASSWORD: &str = "lock_password";
/// The user is not disabled for inactivity. No user ever is, so this option is only stored.
pub const IGNORE_INACTIVITY: &str = "ignore_user_inactivity";
/// Whether the MFA rules apply. They do unless this is false.
pub const RULES_ENABLED: &str = "multi_factor_auth_enabled";
/// The MFA rules.
pub const RULES: &str = "multi_factor_auth_rules";

/// Maximum rules per user.
const RULES_MAX: usize = 16;
/// Maximum methods per rule.
const METHODS_MAX: usize = 8;
/// Maximum length of a method name.
const METHOD_BYTES_MAX: usize = 64;

/// Sets of methods, of which a login needs one.
pub type Rules = Vec<Vec<String>>;

/// The options of a user that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserOptions {
    /// The boolean options, by name.
    pub switches: BTreeMap<String, bool>,
    /// The rules.
    pub rules: Option<Rules>,
}

/// Changes to options; `None` removes one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OptionsPatch {
    /// The boolean options, by name.
    pub switches: BTreeMap<&'static str, Option<bool>>,
    /// The rules; `None` leaves them unchanged.
    pub rules: Option<Option<Rules>>,
}

impl UserOptions {
    /// Whether an option is true.
    pub fn is_on(&self, name: &str) -> bool {
        self.switches.get(name).copied().unwrap_or(false)
    }

    /// The rules that a login must satisfy.
    pub fn rules(&self) -> &[Vec<String>] {
        let enabled = self.switches.get(RULES_ENABLED).copied().unwrap_or(true);
        self.rules.as_deref().filter(|_| enabled).unwrap_or_default()
    }

    pub(crate) fn apply(&mut self, patch: &OptionsPatch) {
        for (name, value) in &patch.switches {
            match value {
                Some(value) => drop(self.switches.insert((*name).to_owned(), *value)),
                None => drop(self.switches.remove(*name)),
            }
        }
        if let Some(rules) = &patch.rules {
            self.rules.clone_from(rules);
        }
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let rules = self.rules.as_deref().unwrap_or_default();
        let is_bad = |method: &String| method.is_empty() || method.len() > METHOD_BYTES_MAX;
        let twice = |rule: &Vec<String>| rule.iter().collect::<BTreeSet<_>>().len() < rule.len();
        let problem = if rules.len() > RULES_MAX || rules.iter().any(|rule| rule.len() > METHODS_MAX) {
            format!("there are at most {RULES_MAX} rules of {METHODS_MAX} methods")
        } else if rules.iter().any(|rule| rule.is_empty() || twice(rule) || rule.iter().any(is_bad)) {
            "each rule must be a list of distinct method names".to_owned()
        } else if rules.iter().collect::<BTreeSet<_>>().len() < rules.len() {
            "a rule is duplicated".to_owned()
        } else {
            return Ok(());
        };
        Err(Error::Invalid(format!("Invalid input for field 'options/{RULES}': {problem}")))
    }

    pub(crate) fn to_stored(&self) -> Option<stored::UserOptions> {
        let rule = |methods: &Vec<String>| stored::AuthRule { methods: methods.clone() };
        let rules = self.rules.as_ref().map(|rules| stored::AuthRules { rules: rules.iter().map(rule).collect() });
        (*self != UserOptions::default()).then(|| stored::UserOptions { switches: self.switches.clone(), rules })
    }

    pub(crate) fn from_stored(stored: Option<stored::UserOptions>) -> UserOptions {
        let stored::UserOptions { switches, rules } = stored.unwrap_or_default();
        let rules = rules.map(|all| all.rules.into_iter().map(|rule| rule.methods).collect());
        UserOptions { switches, rules }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_patched_individually() {
        let mut options = UserOptions::default();
        assert_eq!(options.to_stored(), None, "a user without options is stored as before");
        let rules = vec![vec!["password".to_owned(), "totp".to_owned()]];
        options.apply(&OptionsPatch {
            switches: BTreeMap::from([(LOCK_PASSWORD, Some(true)), (IGNORE_EXPIRY, Some(false))]),
            rules: Some(Some(rules.clone())),
        });
        assert!(options.is_on(LOCK_PASSWORD) && !options.is_on(IGNORE_EXPIRY) && !options.is_on(IGNORE_LOCKOUT));
        assert_eq!((options.rules(), UserOptions::from_stored(options.to_stored())), (&rules[..], options.clone()));
        let off = |value| OptionsPatch { switches: BTreeMap::from([(RULES_ENABLED, value)]), rules: None };
        options.apply(&off(Some(false)));
        assert!(options.rules().is_empty() && options.rules.is_some());
        options.apply(&off(None));
        assert_eq!(options.rules(), rules);
        options.apply(&OptionsPatch {
            switches: BTreeMap::from([(LOCK_PASSWORD, None), (IGNORE_EXPIRY, None)]),
            rules: Some(None),
        });
        assert_eq!(options, UserOptions::default());
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let checked = |rules: &[&[&str]]| {
            let rules = rules.iter().map(|rule| rule.iter().map(|&method| method.to_owned()).collect()).collect();
            UserOptions { rules: Some(rules), ..UserOptions::default() }.check()
        };
        assert_eq!(checked(&[&["password"], &["password", "totp"]]), Ok(()));
        let bad: [&[&[&str]]; 5] = [&[&[]], &[&["a", "a"]], &[&["a"], &["a"]], &[&[""]], &[&["a"; 9]]];
        for bad in bad {
            assert!(checked(bad).is_err(), "{bad:?}");
        }
    }
}

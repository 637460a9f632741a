//! A configuration value that lists identity roles without cloud-wide rights.

use std::collections::BTreeSet;
use std::fmt;

/// The maximum length of a role's name, as in the identity API.
const NAME_MAX: usize = 255;
/// The roles with rights over the whole cloud.
const PRIVILEGED: [&str; 2] = ["admin", "service"];

/// Names of roles: `heat_stack_user, creator`. Never `admin` or `service`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleNames(BTreeSet<String>);

impl RoleNames {
    pub(crate) fn parse(text: &str) -> Option<RoleNames> {
        let mut names = BTreeSet::new();
        for name in super::parts(text) {
            let is_valid = (1..=NAME_MAX).contains(&name.len()) && !name.chars().any(char::is_control);
            let is_privileged = PRIVILEGED.iter().any(|role| name.eq_ignore_ascii_case(role));
            if !is_valid || is_privileged || !names.insert(name.to_owned()) {
                return None;
            }
        }
        Some(RoleNames(names))
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// All of them.
    pub fn into_names(self) -> BTreeSet<String> {
        self.0
    }
}

impl fmt::Display for RoleNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<&str> = self.0.iter().map(String::as_str).collect();
        f.write_str(&all.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn privileged_and_repeated_roles_are_rejected() {
        let check = |text: &str, canonical: Option<&str>| {
            assert_eq!(RoleNames::parse(text).map(|roles| roles.to_string()).as_deref(), canonical, "{text:?}");
        };
        check("", Some(""));
        check(" heat_stack_user ,key-manager:admin", Some("heat_stack_user, key-manager:admin"));
        for bad in ["admin", "a, Admin", " service ", "a,", "a, a", "a\nb"] {
            check(bad, None);
        }
    }
}

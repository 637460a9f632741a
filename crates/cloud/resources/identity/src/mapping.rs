//! Keystone's mapping rules, which turn a provider's claims into a user, groups and projects. Pure.
//!
//! Keystone joins a claim's values with `;`, formats them into the rules, and parses the result as Python. Here only the
//! rules are parsed, before any claim is known, so a value is never syntax.
//!
//! - `parse`: from JSON to [`Rules`], with `template` for placeholders and `pattern` for regular expressions.
//! - `claims`: the names and values of claims. `condition`: a rule's `remote` part. `local`: its `local` part.
//! - `outcome`: the result and its explanation. `budget`: the limit on an evaluation's cost.
//!
//! Out of scope: whether the resulting domains, groups and roles exist.

mod budget;
mod claims;
mod condition;
mod local;
mod outcome;
mod parse;
mod pattern;
mod template;

#[cfg(test)]
mod tests;

use serde_json::Value;

use self::budget::Budget;
pub use self::claims::Claims;
use self::local::MatchedRule;
pub use self::local::{GROUPS_MAX, PROJECTS_MAX};
pub use self::outcome::{
    DomainRef, Evaluation, GroupName, MappedIdentity, MappedProject, MappedUser, MappingError, Mismatch, Note,
    RuleOutcome, UserType,
};
use self::parse::Rule;
pub use self::parse::{RuleError, SchemaVersion, UnknownSchemaVersion};
pub use self::template::escape_template;

/// The validated rules of a mapping.
#[derive(Clone, Debug)]
pub struct Rules {
    rules: Vec<Rule>,
    version: SchemaVersion,
}

impl Rules {
    /// Validates the `rules` of a mapping.
    pub fn parse(rules: &Value, version: SchemaVersion) -> Result<Rules, RuleError> {
        Ok(Rules { rules: parse::parse_rules(rules, version)?, version })
    }

    /// Applies all rules that match the claims.
    pub fn evaluate(&self, claims: &Claims) -> Evaluation {
        let mut rules = Vec::new();
        let result = self.apply(claims, &mut rules);
        Evaluation { rules, result }
    }

    fn apply(&self, claims: &Claims, outcomes: &mut Vec<RuleOutcome>) -> Result<MappedIdentity, MappingError> {
        let budget = Budget::new();
        let mut matched = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let mut outcome = RuleOutcome { number: index + 1, mismatch: None, notes: Vec::new() };
            if let Some(captures) = condition::match_all(&rule.remote, claims, &budget, &mut outcome)? {
                matched.push(MatchedRule { index, local: &rule.local, captures });
            }
            outcomes.push(outcome);
        }
        local::note_overrides(&matched, outcomes);
        let mut mapped = local::combine(&matched, self.version >= SchemaVersion::V2)?;
        let user = &mut mapped.user;
        if user.name.is_none() && user.kind == UserType::Ephemeral {
            user.name = claims.remote_user().map(str::to_owned);
        }
        if user.id.is_none() && user.name.is_none() {
            return Err(MappingError::NoUser);
        }
        Ok(mapped)
    }
}

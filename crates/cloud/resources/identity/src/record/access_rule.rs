//! Access rules: which requests an application credential may make.

use std::sync::Arc;

use proto::identity::state::v1 as stored;
use store::{About, OwnerField, Record, RecordLimit, Redaction, WrittenBy};

use super::id;
use auth::{AccessRule, UserId};

/// Converts a rule to its stored form.
pub(super) fn stored_rule(rule: &AccessRule) -> stored::AccessRule {
    let AccessRule { id, service, method, path } = rule.clone();
    stored::AccessRule { id, service, method, path }
}

/// Converts rules from their stored form.
pub(super) fn rules(stored: Vec<stored::AccessRule>) -> Arc<[AccessRule]> {
    let rule = |stored: stored::AccessRule| {
        let stored::AccessRule { id, service, method, path } = stored;
        AccessRule { id, service, method, path }
    };
    stored.into_iter().map(rule).collect()
}

/// All access rules of a user. They share one record, which the commit that creates a credential also writes, so a rule
/// cannot be deleted while a credential acquires it. Deleted with the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRules {
    /// The user.
    pub user: UserId,
    /// Each rule appears once, even if no credential uses it any more.
    pub rules: Vec<AccessRule>,
}

impl Record for AccessRules {
    const TABLE: &'static str = "access-rules/";
    const ABOUT: About<AccessRules> =
        About::new("list of access rules", WrittenBy::Api, RecordLimit::Bytes(OwnerField::user(&[1])))
            .with_redaction(Redaction::Withheld);
    type Stored = stored::AccessRules;
    type Id = UserId;

    fn id(&self) -> String {
        self.user.to_string()
    }
    fn to_stored(&self) -> stored::AccessRules {
        let rules = self.rules.iter().map(stored_rule).collect();
        stored::AccessRules { user_id: self.user.to_string(), rules }
    }
    fn from_stored(stored: stored::AccessRules) -> Result<AccessRules, String> {
        Ok(AccessRules { user: id(&stored.user_id)?, rules: rules(stored.rules).to_vec() })
    }
}

//! `options` of users: exemptions from the password policy, and multi-factor authentication rules.

use api::body::{Flag, List, Nullable};
use identity::record::UserOptions;
use identity::record::options::{
    IGNORE_EXPIRY, IGNORE_FIRST_USE, IGNORE_INACTIVITY, IGNORE_LOCKOUT, LOCK_PASSWORD, OptionsPatch, RULES,
    RULES_ENABLED,
};
use serde_json::{Value, json};

use crate::field_types::AnyText;

api::body! {
    /// Options of a user. null unsets one.
    pub(crate) struct Options {
        /// A password set by an administrator need not be changed at first use.
        "ignore_change_password_upon_first_use" => first_use: Nullable<Flag>,
        /// The password does not expire.
        "ignore_password_expiry" => expiry: Nullable<Flag>,
        /// Wrong passwords do not lock the user.
        "ignore_lockout_failure_attempts" => lockout: Nullable<Flag>,
        /// The user cannot change its password itself.
        "lock_password" => lock_password: Nullable<Flag>,
        /// Only stored. Users are never disabled for inactivity.
        "ignore_user_inactivity" => inactivity: Nullable<Flag>,
        /// Whether the MFA rules apply. They do unless this is false.
        "multi_factor_auth_enabled" => rules_enabled: Nullable<Flag>,
        /// Lists of methods. A login needs all methods of one list.
        "multi_factor_auth_rules" => rules: Nullable<List<List<AnyText, 1>>>,
    }
}

/// Converts the options to a patch.
pub(crate) fn patch(options: Option<Options>) -> OptionsPatch {
    let Some(options) = options else { return OptionsPatch::default() };
    let switches = [
        (IGNORE_FIRST_USE, options.first_use),
        (IGNORE_EXPIRY, options.expiry),
        (IGNORE_LOCKOUT, options.lockout),
        (LOCK_PASSWORD, options.lock_password),
        (IGNORE_INACTIVITY, options.inactivity),
        (RULES_ENABLED, options.rules_enabled),
    ];
    let switches = switches.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    OptionsPatch { switches, rules: options.rules }
}

/// Renders the options that are set.
pub(crate) fn to_json(options: &UserOptions) -> Value {
    let mut body = json!(options.switches);
    if let Some(rules) = &options.rules {
        body[RULES] = json!(rules);
    }
    body
}

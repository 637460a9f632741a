//! Extra attributes: unknown members that clients attach to a resource, which Keystone stores and returns.
//!
//! A record has a field of type [`Extra`], stored as text in `extra_json`. The API collects such members with `Rest`,
//! drops its own, and passes on the others. Call [`Extra::apply`] inside the transaction that updates the record, so
//! that concurrent changes both take effect.

use serde_json::{Map, Value};

use crate::check;
use crate::error::Error;

/// Members by name.
pub type Members = Map<String, Value>;

/// Extra attributes as the text of a JSON object, or empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extra(String);

impl Extra {
    /// The extra attributes of a new resource.
    pub fn new(members: Members) -> Extra {
        let mut extra = Extra::default();
        extra.apply(&members);
        extra
    }

    /// Converts from the stored form.
    pub(crate) fn from_stored(text: String) -> Extra {
        Extra(text)
    }

    /// Converts to the stored form.
    pub(crate) fn to_stored(&self) -> String {
        self.0.clone()
    }

    /// All members.
    pub fn members(&self) -> Members {
        serde_json::from_str(&self.0).unwrap_or_default()
    }

    /// Adds and replaces members; null removes one.
    pub fn apply(&mut self, changes: &Members) {
        if changes.is_empty() {
            return;
        }
        let mut all = self.members();
        for (name, value) in changes {
            if value.is_null() {
                all.remove(name);
            } else {
                all.insert(name.clone(), value.clone());
            }
        }
        self.0 = if all.is_empty() { String::new() } else { Value::Object(all).to_string() };
    }

    /// Rejects oversized attributes.
    pub(crate) fn check(&self) -> Result<(), Error> {
        check::text("extra", &self.0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn members(value: Value) -> Members {
        value.as_object().unwrap().clone()
    }

    #[test]
    fn extra_members_merge_and_null_removes() {
        let mut extra = Extra::new(members(json!({ "team": "x", "floor": 3, "none": null })));
        extra.apply(&members(json!({ "team": null, "room": [1, { "a": "b" }] })));
        let again = Extra::from_stored(extra.to_stored());
        assert_eq!(Value::Object(again.members()), json!({ "floor": 3, "room": [1, { "a": "b" }] }));
        extra.apply(&members(json!({ "floor": null, "room": null })));
        assert_eq!(extra, Extra::default(), "no members are stored as an empty string");
    }

    #[test]
    fn oversized_extra_is_rejected() {
        let extra = Extra::new(members(json!({ "a": "x".repeat(check::TEXT_BYTES_MAX) })));
        assert!(matches!(extra.check(), Err(Error::Invalid(text)) if text.contains("extra")));
    }
}

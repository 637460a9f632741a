//! Reads the members of a JSON object, and remembers which were read, so that none is dropped silently.
//!
//! Null counts as absent. A refusal names the member but not its value, which may be secret.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::de::DeserializeOwned;
use serde_json::Value;
use world::Wall;

/// The prefix of the members that readers add.
const ADDED: &str = "mainstay:";

/// Why a document cannot be imported: the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

impl Refusal {
    /// A refusal with this text.
    pub fn new(text: impl fmt::Display) -> Refusal {
        Refusal(text.to_string())
    }

    fn of_member(name: &str, expected: &str) -> Refusal {
        Refusal(format!("its attribute {name} is not {expected}"))
    }
}

/// The members of one object.
pub struct Members<'a> {
    object: &'a Value,
    read: RefCell<BTreeSet<&'a str>>,
}

impl<'a> Members<'a> {
    /// The members of `object`. Any other value has none.
    pub fn new(object: &'a Value) -> Members<'a> {
        Members { object, read: RefCell::default() }
    }

    /// A member of any type.
    pub fn get(&self, name: &str) -> &'a Value {
        let Some((name, value)) = self.object.as_object().and_then(|object| object.get_key_value(name)) else {
            return &Value::Null;
        };
        self.read.borrow_mut().insert(name);
        value
    }

    /// Declares members that have no meaning outside the source.
    pub fn ignore(&self, names: &[&str]) {
        for name in names {
            self.get(name);
        }
    }

    /// A string; empty if it is absent.
    pub fn text(&self, name: &str) -> Result<&'a str, Refusal> {
        Ok(self.convert(name, "a string", Value::as_str)?.unwrap_or_default())
    }

    /// A boolean, which may be written as a string.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, Refusal> {
        self.convert(name, "a boolean", |value| value.as_bool().or_else(|| world::boolean::parse(value.as_str()?)))
    }

    /// An integer, which may be written as a string.
    pub fn number<T: TryFrom<i64>>(&self, name: &str) -> Result<Option<T>, Refusal> {
        self.convert(name, "an integer in the supported range", |value| {
            T::try_from(value.as_i64().or_else(|| value.as_str()?.trim().parse().ok())?).ok()
        })
    }

    /// A required string with a syntax, such as an id or an address.
    pub fn parse<T: FromStr>(&self, name: &str) -> Result<T, Refusal> {
        self.parse_optional(name)?.ok_or_else(|| Refusal::of_member(name, "set"))
    }

    /// An optional string with a syntax.
    pub fn parse_optional<T: FromStr>(&self, name: &str) -> Result<Option<T>, Refusal> {
        self.convert(name, "in a form that Mainstay supports", |value| value.as_str()?.parse().ok())
    }

    /// A structured value; the default if it is absent.
    pub fn decode<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, Refusal> {
        Ok(self
            .convert(name, "in a form that Mainstay supports", |value| T::deserialize(value).ok())?
            .unwrap_or_default())
    }

    /// An array; empty if it is absent.
    pub fn list(&self, name: &str) -> Result<&'a [Value], Refusal> {
        Ok(self.convert(name, "a list", Value::as_array)?.map(Vec::as_slice).unwrap_or_default())
    }

    /// A time in ISO 8601.
    pub fn time(&self, name: &str) -> Result<Option<Wall>, Refusal> {
        self.convert(name, "a time", |value| api::time::parse(value.as_str()?))
    }

    /// The names of the source's members that have a value, and were neither read nor ignored.
    pub fn list_unread(&self) -> Vec<&'a str> {
        let read = self.read.borrow();
        let set = self.object.as_object().into_iter().flatten().filter(|(_, value)| is_set(value));
        set.map(|(name, _)| name.as_str()).filter(|name| !read.contains(name) && !name.starts_with(ADDED)).collect()
    }

    fn convert<T>(
        &self,
        name: &str,
        expected: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Refusal> {
        let value = self.get(name);
        // OpenStack writes an empty string for absent values of other types, such as a flavor's swap.
        if value.is_null() || value == "" {
            return Ok(None);
        }
        convert(value).map(Some).ok_or_else(|| Refusal::of_member(name, expected))
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(_) => true,
        Value::String(text) => !text.is_empty(),
        Value::Array(values) => !values.is_empty(),
        Value::Object(members) => !members.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unread_members_with_a_value_are_named() {
        let body =
            json!({"swap": "", "ram": "5", "links": [1], "tags": [], "vendor:x": 0, "mainstay:y": 1, "key": "secret"});
        let members = Members::new(&body);
        members.ignore(&["links"]);
        assert_eq!(members.number::<u32>("swap"), Ok(None));
        assert_eq!(members.number::<u32>("ram"), Ok(Some(5)));
        assert_eq!(members.flag("key"), Err(Refusal::new("its attribute key is not a boolean")));
        assert_eq!(members.list_unread(), ["vendor:x"]);
    }
}

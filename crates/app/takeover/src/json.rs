//! Lenient access to the source's JSON: a value that is absent, or of another type, counts as empty.

use serde_json::Value;

pub(crate) fn as_text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn get_text<'a>(object: &'a Value, name: &str) -> &'a str {
    as_text(&object[name])
}

pub(crate) fn get_list<'a>(object: &'a Value, name: &str) -> &'a [Value] {
    as_list(&object[name])
}

//! Parsing and quoting of values, and each dialect's validation messages. Client input is quoted, and truncated to one
//! line.

use serde_json::Value;

use super::check::{Problem, ValidationError};
use crate::fault::{Dialect, Fault};

/// The maximum characters of a document that an error message quotes.
const QUOTED_MAX: usize = 200;

/// An integer, in any JSON notation.
pub fn whole(value: &Value) -> Option<i128> {
    let number = value.as_number()?;
    let plain = number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from));
    // The cast saturates; such a large value is out of range anyway.
    plain.or_else(|| number.as_f64().filter(|number| number.fract() == 0.0).map(|number| number as i128))
}

/// An integer, or a string that contains one.
pub(crate) fn count(value: &Value) -> Option<i128> {
    match value {
        Value::String(text) => text.parse().ok(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => whole(value),
    }
}

/// A boolean, in any of the spellings that clients use.
pub fn parse_bool(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(given) => Some(*given),
        Value::Number(number) => match number.as_i64() {
            Some(0) => Some(false),
            Some(1) => Some(true),
            Some(_) | None => None,
        },
        // OpenStack's schemas list the words without white space.
        Value::String(text) => world::boolean::parse(text).filter(|_| text.trim() == text),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Parses a UUID in any notation.
pub fn uuid(text: &str) -> Option<world::ids::uuid::Uuid> {
    world::ids::uuid::Uuid::try_parse(text).ok()
}

/// Parses a UUID in its hyphenated form.
pub fn dashed(text: &str) -> Option<world::ids::uuid::Uuid> {
    uuid(text).filter(|_| text.len() == 36)
}

/// The message in the wording of JSON Schema validators, and the violated keyword.
pub(super) fn of_schema(problem: &Problem, value: &str) -> (String, &'static str) {
    match problem {
        Problem::Type(kind) => (format!("{value} is not of type {kind}"), "type"),
        Problem::Uuid => (format!("{value} is not a 'uuid'"), "format"),
        Problem::NotBoolean => (format!("{value} is not one of [True, False]"), "enum"),
        Problem::Short(1) => (format!("{value} should be non-empty"), "minLength"),
        Problem::Short(_) => (format!("{value} is too short"), "minLength"),
        Problem::Few(keyword) => (format!("{value} should be non-empty"), keyword),
        Problem::Long(_) => (format!("{value} is too long"), "maxLength"),
        Problem::Many(_) => (format!("{value} is too long"), "maxItems"),
        Problem::Form(format_name, "") => (format!("{value} is not a {format_name}"), "format"),
        Problem::Form(_, pattern) => (format!("{value} does not match '{pattern}'"), "pattern"),
        Problem::Below(least) => (format!("{value} is less than the minimum of {least}"), "minimum"),
        Problem::Above(most) => (format!("{value} is greater than the maximum of {most}"), "maximum"),
        Problem::Unsupported => (format!("{value} is not supported by this cloud"), "not"),
        Problem::Duplicate => (format!("{value} has non-unique elements"), "uniqueItems"),
        Problem::Missing(name) => (format!("'{name}' is a required property"), "required"),
        Problem::Unknown(name, None) => {
            let text = format!("Additional properties are not allowed ({} was unexpected)", quote(name));
            (text, "additionalProperties")
        }
        Problem::Unknown(name, Some(pattern)) => {
            let text = format!("{} does not match any of the regexes: '{pattern}'", quote(name));
            (text, "additionalProperties")
        }
    }
}

/// The error response for an invalid document.
pub(super) fn fault(error: &ValidationError, dialect: Dialect) -> Fault {
    let ValidationError { problem, value, path, .. } = error;
    let (text, _) = of_schema(problem, value);
    if let Problem::Unsupported = problem {
        let name = path.last().map_or("", String::as_str);
        return Fault::not_implemented(format!("The attribute {name} is not supported by this cloud."));
    }
    Fault::bad_request(match dialect {
        Dialect::Nova | Dialect::Cinder | Dialect::Octavia if path.is_empty() => text,
        Dialect::Nova | Dialect::Cinder | Dialect::Octavia => {
            format!("Invalid input for field/attribute {}. Value: {value}. {text}", path.join("."))
        }
        Dialect::Keystone if path.is_empty() => text,
        Dialect::Keystone => format!("Invalid input for field '{}': {text}", path.join("/")),
        Dialect::Barbican if !path.is_empty() => {
            format!("Provided object does not match schema: {text}. Invalid property: '{}'", path.join("."))
        }
        Dialect::Barbican | Dialect::Glance => format!("Provided object does not match schema: {text}"),
        Dialect::Placement => format!("JSON does not validate: {}", error.in_schema_words()),
        Dialect::Neutron => of_neutron(error),
    })
}

/// The first name in a path is the resource's, and the second one an attribute's.
fn of_neutron(error: &ValidationError) -> String {
    let reason = error.in_neutron_words();
    match (&error.problem, error.member_names().as_slice()) {
        (Problem::Missing(name), []) => format!("Unable to find '{name}' in request body"),
        (Problem::Missing(name), [_]) => format!("Failed to parse request. Required attribute '{name}' not specified"),
        (Problem::Unknown(name, _), [] | [_]) => format!("Unrecognized attribute(s) {}", quote(name)),
        (_, []) => format!("Body contains invalid data. Resource body required: {reason}."),
        (Problem::Type("'object'"), [name]) if error.value == "None" => {
            format!("Unable to find '{name}' in request body")
        }
        (Problem::Type("'object'"), [name]) => format!("Object '{name}' contains invalid data: {reason}."),
        (Problem::Few(_), [name]) => format!("Resources required: {name} is empty."),
        (_, [name] | [_, name]) => format!("Invalid input for {name}. Reason: {reason}."),
        (_, [_, name, .., member]) => format!("Invalid input for {name}. Reason: {reason}. Correct its {member}."),
    }
}

pub(super) fn describe_for_neutron(problem: &Problem, value: &str) -> String {
    match problem {
        Problem::Missing(name) => format!("Validation of dictionary's keys failed. Expected keys: '{name}'"),
        Problem::Unknown(name, _) => format!("Unexpected keys supplied: {}", truncate(name.clone())),
        Problem::Type("'string'") => format!("'{value}' is not a valid string"),
        Problem::Type("'object'") => format!("'{value}' is not a dictionary"),
        Problem::Type("'array'") => format!("'{value}' is not a list"),
        Problem::Type(_) => format!("'{value}' is not an integer"),
        Problem::Uuid => format!("'{value}' is not a valid UUID"),
        Problem::NotBoolean => format!("'{value}' cannot be converted to boolean"),
        Problem::Long(most) => format!("'{value}' exceeds maximum length of {most}"),
        Problem::Form(format_name, _) => format!("'{value}' is not a valid {format_name}"),
        Problem::Short(_) => format!("'{value}' Blank strings are not permitted"),
        Problem::Few(_) => "List should not be empty".to_owned(),
        Problem::Many(most) => format!("at most {most} are possible in one request: send several"),
        Problem::Below(least) => format!("'{value}' is too small - must be at least '{least}'"),
        Problem::Above(most) => format!("'{value}' is too large - must be no larger than '{most}'"),
        Problem::Duplicate => format!("Duplicate items in the list: {value}"),
        Problem::Unsupported => of_schema(problem, value).0,
    }
}

/// A value in Python notation, as OpenStack's validators print it, truncated to one line.
pub(super) fn quoted(value: &Value) -> String {
    let mut out = String::new();
    write(value, &mut out);
    truncate(out)
}

pub(super) fn quote(text: &str) -> String {
    truncate(format!("'{text}'"))
}

pub(super) fn truncate(text: String) -> String {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn write(value: &Value, out: &mut String) {
    if out.len() > 4 * QUOTED_MAX {
        return;
    }
    let list = |out: &mut String, number: usize| out.push_str(if number > 0 { ", " } else { "" });
    match value {
        Value::Null => out.push_str("None"),
        Value::Bool(yes) => out.push_str(if *yes { "True" } else { "False" }),
        Value::Number(number) => out.push_str(&number.to_string()),
        Value::String(text) => out.push_str(&quote(text)),
        Value::Array(all) => {
            out.push('[');
            for (number, item) in all.iter().enumerate().take(QUOTED_MAX) {
                list(out, number);
                write(item, out);
            }
            out.push(']');
        }
        Value::Object(members) => {
            out.push('{');
            for (number, (name, member)) in members.iter().enumerate().take(QUOTED_MAX) {
                list(out, number);
                out.push_str(&quote(name));
                out.push_str(": ");
                write(member, out);
            }
            out.push('}');
        }
    }
}

//! Validates a document against its schema. Of several errors, the outermost is reported.

use serde_json::{Map, Value};

use super::words::{self, dashed, parse_bool, uuid, whole};
use super::{Form, ITEMS_MAX, Object, Schema};
use crate::fault::{Dialect, Fault};
use crate::microversion::Microversion;

/// The reason why a value is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// It is not of this type.
    Type(&'static str),
    /// It is not a UUID.
    Uuid,
    /// It is not a boolean.
    NotBoolean,
    /// It is shorter than this minimum length.
    Short(usize),
    /// It is longer than this maximum length.
    Long(usize),
    /// It does not match a format, given by name and pattern.
    Form(&'static str, &'static str),
    /// It is below the minimum.
    Below(i64),
    /// It is above the maximum.
    Above(String),
    /// The list has too few items, or the object too few members.
    Few(&'static str),
    /// The list has more items than this.
    Many(usize),
    /// The list has duplicates.
    Duplicate,
    /// It requests an unsupported feature.
    Unsupported,
    /// A member is missing.
    Missing(&'static str),
    /// A member is unknown. Includes the pattern for member names, if any.
    Unknown(String, Option<&'static str>),
}

/// One segment of a path into a document.
#[derive(Clone, Copy)]
enum Step<'a> {
    Member(&'a str),
    Named(&'a str, &'static Form),
    Item(usize),
}

/// A location in a document.
#[derive(Clone, Copy)]
struct Location<'a> {
    up: Option<&'a Location<'a>>,
    step: Step<'a>,
    depth: usize,
}

/// A schema validation error.
#[derive(Clone, Debug)]
pub struct ValidationError {
    /// The reason.
    pub problem: Problem,
    /// The value, as it is quoted.
    pub(super) value: String,
    /// The member names and indexes of its path.
    pub(super) path: Vec<String>,
    /// The schema path of the violated rule, in the notation of JSON Schema validators.
    pub(super) rule: String,
    depth: usize,
}

impl ValidationError {
    /// The message in the wording of JSON Schema validators, which clients match on.
    pub fn in_schema_words(&self) -> String {
        let (text, keyword) = words::of_schema(&self.problem, &self.value);
        format!("{text}\n\nFailed validating '{keyword}' in schema{}", self.rule)
    }

    /// The value as Neutron prints it: without the quotes of a string.
    pub fn unquoted_value(&self) -> &str {
        self.value.strip_prefix('\'').map_or(self.value.as_str(), |text| text.strip_suffix('\'').unwrap_or(text))
    }

    /// The members of its path, without the indexes of lists.
    pub fn member_names(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).filter(|step| !step.bytes().all(|byte| byte.is_ascii_digit())).collect()
    }

    /// The reason in the wording of Neutron's validators.
    pub fn in_neutron_words(&self) -> String {
        words::describe_for_neutron(&self.problem, self.unquoted_value())
    }

    /// The error response in a dialect.
    pub fn fault(&self, dialect: Dialect) -> Fault {
        words::fault(self, dialect)
    }
}

/// Validates `value` for a client that uses the microversion `version`.
///
/// # Errors
/// The outermost error.
pub fn check(value: &Value, schema: &Schema, version: Microversion) -> Result<(), ValidationError> {
    let mut validator = Validator { version, found: None };
    validator.validate(value, schema, None);
    validator.found.map_or(Ok(()), Err)
}

struct Validator {
    version: Microversion,
    found: Option<ValidationError>,
}

impl Validator {
    fn report(&mut self, value: &Value, location: Option<&Location<'_>>, problem: Problem) {
        // Report an unsupported attribute before a missing one, which it may have been meant to replace.
        let is_supported = problem != Problem::Unsupported;
        let depth = if is_supported { location.map_or(0, |location| location.depth) } else { 0 };
        let is_first =
            |found: &ValidationError| depth < found.depth || !is_supported && found.problem != Problem::Unsupported;
        if self.found.as_ref().is_none_or(is_first) {
            let (path, rule) = (path(location), rule(location));
            self.found = Some(ValidationError { problem, value: words::quoted(value), path, rule, depth });
        }
    }

    fn validate(&mut self, value: &Value, schema: &Schema, location: Option<&Location<'_>>) {
        match (schema, value) {
            (Schema::Unsupported, _) if is_set(value) => self.report(value, location, Problem::Unsupported),
            (Schema::Any | Schema::Unsupported, _)
            | (Schema::UuidOrNull | Schema::WholeOrNull | Schema::Nullable(_), Value::Null) => {}
            (Schema::Flag, Value::Bool(_)) => {}
            (Schema::OrBlank(of), _) if !(value.is_null() || value == "") => self.validate(value, of, location),
            (Schema::OrBlank(_), _) => {}
            (Schema::OneOrList(of), Value::Array(all)) => self.list(value, all, of, (0, usize::MAX), location),
            (Schema::Nullable(of) | Schema::OneOrList(of), _) => self.validate(value, of, location),
            (Schema::Text(least, most, form), Value::String(text)) => {
                let length = text.chars().count();
                let form = form.filter(|form| !(form.matches)(text));
                if length < *least {
                    self.report(value, location, Problem::Short(*least));
                } else if length > *most {
                    self.report(value, location, Problem::Long(*most));
                } else if let Some(form) = form {
                    self.report(value, location, Problem::Form(form.name, form.pattern));
                }
            }
            (Schema::Uuid | Schema::UuidOrNull, Value::String(text)) if uuid(text).is_none() => {
                self.report(value, location, Problem::Uuid);
            }
            (Schema::DashedUuid, Value::String(text)) if dashed(text).is_none() => {
                self.report(value, location, Problem::Uuid);
            }
            (Schema::Uuid | Schema::UuidOrNull | Schema::DashedUuid, Value::String(_)) => {}
            (Schema::LenientBool, _) if parse_bool(value).is_none() => {
                self.report(value, location, Problem::NotBoolean)
            }
            (Schema::LenientBool, _) => {}
            (Schema::Whole(least, most), _) => match whole(value) {
                Some(number) => self.range(value, number, (*least, *most), location),
                None => self.report(value, location, Problem::Type("'integer'")),
            },
            (Schema::Count(least, most), _) => match words::count(value) {
                Some(number) => self.range(value, number, (Some(*least), Some(*most)), location),
                None => self.report(value, location, Problem::Type("'integer'")),
            },
            (Schema::WholeOrNull, _) if whole(value).is_some() => {}
            (Schema::WholeOrNull, _) => self.report(value, location, Problem::Type("'integer', 'null'")),
            (Schema::Number(most), Value::Number(number)) => {
                if number.as_f64().is_none_or(|number| number > *most) {
                    self.report(value, location, Problem::Above(format!("{most:e}")));
                }
            }
            (Schema::List(of, least, most), Value::Array(all)) => self.list(value, all, of, (*least, *most), location),
            (Schema::Set(of), Value::Array(all)) => {
                let mut texts: Vec<&str> = all.iter().filter_map(Value::as_str).collect();
                texts.sort_unstable();
                if texts.windows(2).any(|pair| pair[0] == pair[1]) {
                    self.report(value, location, Problem::Duplicate);
                }
                self.list(value, all, of, (0, usize::MAX), location);
            }
            (Schema::Object(object), Value::Object(members)) => self.object(value, members, object, location),
            (Schema::OneOrMany(one, many), Value::Object(members)) => {
                let is_many = many.known.iter().any(|member| members.contains_key(member.name));
                self.object(value, members, if is_many { many } else { one }, location);
            }
            (Schema::Text(..) | Schema::Uuid | Schema::UuidOrNull | Schema::DashedUuid, _) => {
                self.report(value, location, Problem::Type("'string'"))
            }
            (Schema::Flag, _) => self.report(value, location, Problem::Type("'boolean'")),
            (Schema::Number(_), _) => self.report(value, location, Problem::Type("'number'")),
            (Schema::List(..) | Schema::Set(_), _) => self.report(value, location, Problem::Type("'array'")),
            (Schema::Object(_) | Schema::OneOrMany(..), _) => self.report(value, location, Problem::Type("'object'")),
        }
    }

    fn range(
        &mut self,
        value: &Value,
        number: i128,
        (least, most): (Option<i64>, Option<i64>),
        location: Option<&Location<'_>>,
    ) {
        if let Some(least) = least.filter(|least| number < i128::from(*least)) {
            self.report(value, location, Problem::Below(least));
        } else if let Some(most) = most.filter(|most| number > i128::from(*most)) {
            self.report(value, location, Problem::Above(most.to_string()));
        }
    }

    fn list(
        &mut self,
        value: &Value,
        all: &[Value],
        of: &Schema,
        (least, most): (usize, usize),
        location: Option<&Location<'_>>,
    ) {
        let most = if most == usize::MAX { ITEMS_MAX } else { most };
        if all.len() < least {
            self.report(value, location, Problem::Few("minItems"));
        } else if all.len() > most {
            self.report(value, location, Problem::Many(most));
            return;
        }
        for (number, item) in all.iter().enumerate() {
            self.validate(item, of, Some(&within(location, Step::Item(number))));
        }
    }

    fn object(
        &mut self,
        value: &Value,
        members: &Map<String, Value>,
        object: &Object,
        location: Option<&Location<'_>>,
    ) {
        if members.len() < object.least {
            self.report(value, location, Problem::Few("minProperties"));
        }
        let version = self.version;
        let own = object.known.iter().filter(|member| member.required && member.is_in(version));
        for name in own.map(|member| member.name).chain(object.required.iter().copied()) {
            if !members.contains_key(name) {
                self.report(value, location, Problem::Missing(name));
            }
        }
        for (name, member) in members {
            let known = object.known.iter().find(|known| known.name == name && known.is_in(self.version));
            match (known, object.named.filter(|(form, _)| (form.matches)(name))) {
                (Some(known), _) => self.validate(member, &known.schema, Some(&within(location, Step::Member(name)))),
                (None, Some((form, schema))) => {
                    self.validate(member, schema, Some(&within(location, Step::Named(name, form))));
                }
                (None, None) if object.is_open_in(version) => {}
                (None, None) => {
                    let pattern = object.named.map(|(form, _)| form.pattern);
                    self.report(value, location, Problem::Unknown(name.clone(), pattern));
                }
            }
        }
    }
}

/// Whether a value is other than null, false or empty.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::Bool(true) | Value::Number(_) => true,
    }
}

fn within<'a>(up: Option<&'a Location<'a>>, step: Step<'a>) -> Location<'a> {
    Location { up, step, depth: up.map_or(0, |up| up.depth) + 1 }
}

fn path(location: Option<&Location<'_>>) -> Vec<String> {
    let Some(location) = location else { return Vec::new() };
    let mut path = path(location.up);
    path.push(match location.step {
        Step::Member(name) | Step::Named(name, _) => words::truncate(name.to_owned()),
        Step::Item(number) => number.to_string(),
    });
    path
}

fn rule(location: Option<&Location<'_>>) -> String {
    let Some(location) = location else { return String::new() };
    let step = match location.step {
        Step::Member(name) => format!("['properties']['{name}']"),
        Step::Named(_, form) => format!("['patternProperties']['{}']", form.pattern),
        Step::Item(_) => "['items']".to_owned(),
    };
    let at = match location.step {
        Step::Member(_) => String::new(),
        Step::Named(name, _) => format!(" (at {})", words::quote(name)),
        Step::Item(number) => format!(" (at {number})"),
    };
    format!("{}{step}{at}", rule(location.up))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::Member;
    use super::*;

    const UPPER: Form = Form {
        name: "upper-case word",
        pattern: "^[A-Z]+$",
        matches: |text| text.bytes().all(|b| b.is_ascii_uppercase()),
    };
    static INNER: Schema =
        Schema::Object(&Object::of(&[Member::new("total", Schema::Whole(Some(1), Some(10)))], &["total"]));
    static OUTER: Schema = Schema::Object(&Object::of(
        &[
            Member::new("all", Schema::Object(&Object::map(&UPPER, &INNER, 0))),
            Member::new("ids", Schema::Set(&Schema::Uuid)),
            Member::new("ratio", Schema::Number(2.0)),
            Member::new("seen", Schema::WholeOrNull),
            Member { since: Some(Microversion(2, 5)), ..Member::new("late", Schema::LenientBool) },
        ],
        &[],
    ));

    fn found(value: &Value) -> Option<String> {
        check(value, &OUTER, Microversion(2, 1)).err().map(|error| error.in_schema_words())
    }

    fn expect(value: &Value, expected: Option<&str>) {
        let found = found(value);
        match expected {
            Some(expected) => assert!(found.as_ref().is_some_and(|text| text.contains(expected)), "{value}: {found:?}"),
            None => assert_eq!(found, None, "{value}"),
        }
    }

    #[test]
    fn outermost_error_is_reported_in_schema_wording() {
        let id = "83a3d69d-8920-48e2-8914-cadfd8fa2f91";
        expect(&json!({ "all": { "A": { "total": 3.0 } }, "ids": [id], "ratio": 1, "seen": null }), None);
        expect(&json!([]), Some("[] is not of type 'object'"));
        expect(&json!({ "all": { "A": { "total": 0 } }, "more": 1 }), Some("('more' was unexpected)"));
        expect(&json!({ "all": { "a": {} } }), Some("'a' does not match any of the regexes: '^[A-Z]+$'"));
        expect(&json!({ "all": { "A": {} } }), Some("'total' is a required property"));
        expect(&json!({ "all": { "A": { "total": 11 } } }), Some("11 is greater than the maximum of 10"));
        expect(&json!({ "all": { "A": { "total": 0 } } }), Some("['patternProperties']['^[A-Z]+$']"));
        expect(&json!({ "all": { "A": { "total": true } } }), Some("True is not of type 'integer'"));
        expect(&json!({ "ids": [id, id] }), Some("has non-unique elements"));
        expect(&json!({ "ids": ["harry"] }), Some("'harry' is not a 'uuid'"));
        expect(&json!({ "ratio": 2.5 }), Some("Failed validating 'maximum'"));
        expect(&json!({ "seen": "1" }), Some("'1' is not of type 'integer', 'null'"));
        let long = found(&json!({ "seen": "x".repeat(100_000) })).unwrap();
        assert!(long.len() < 1000, "{}", long.len());
    }

    #[test]
    fn members_are_gated_by_microversion() {
        let body = json!({ "late": "yes" });
        assert!(check(&body, &OUTER, Microversion(2, 4)).is_err());
        assert!(check(&body, &OUTER, Microversion(2, 5)).is_ok());
        assert!(check(&json!({ "late": "perhaps" }), &OUTER, Microversion(2, 5)).is_err());
    }
}

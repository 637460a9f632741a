//! Document schemas as data. They validate requests ([`check()`]) and generate the API description.

mod check;
mod words;

use serde_json::{Map, Value, json};

use crate::microversion::Microversion;

pub use check::{Problem, ValidationError, check};
pub(crate) use words::count;
pub use words::{dashed, parse_bool, uuid, whole};

/// The maximum length of a list whose schema declares none. Handlers may therefore compare a list's items in pairs.
pub const ITEMS_MAX: usize = 1024;

/// The description of a member with [`Schema::Unsupported`].
pub(crate) const UNSUPPORTED: &str = "Not supported: refused unless it is null, false or empty.";

/// The schema of a value.
#[derive(Debug)]
pub enum Schema {
    /// Anything.
    Any,
    /// An unsupported feature: the value must be null, false or empty.
    Unsupported,
    /// A string with a minimum and maximum length, and optionally a format.
    Text(usize, usize, Option<&'static Form>),
    /// A UUID string, with or without dashes.
    Uuid,
    /// The same, or null.
    UuidOrNull,
    /// A UUID string with dashes.
    DashedUuid,
    /// True or false.
    Flag,
    /// A boolean, or one of the strings and numbers that clients use for one.
    LenientBool,
    /// An integer in a range.
    Whole(Option<i64>, Option<i64>),
    /// The same, or a string that contains one.
    Count(i64, i64),
    /// An integer, or null.
    WholeOrNull,
    /// A number with a maximum.
    Number(f64),
    /// A list with a minimum and maximum length.
    List(&'static Schema, usize, usize),
    /// A list without duplicates.
    Set(&'static Schema),
    /// An object.
    Object(&'static Object),
    /// This, or null.
    Nullable(&'static Schema),
    /// This, null, or an empty string.
    OrBlank(&'static Schema),
    /// This, or a list of such.
    OneOrList(&'static Schema),
    /// An object with one of two members: a single item, or a list of items.
    OneOrMany(&'static Object, &'static Object),
}

/// The schema of an object.
#[derive(Debug)]
pub struct Object {
    /// Members by name.
    pub known: &'static [Member],
    /// Required members, in addition to those that are marked as required.
    pub required: &'static [&'static str],
    /// Members whose names match a format.
    pub named: Option<(&'static Form, &'static Schema)>,
    /// The minimum number of members.
    pub least: usize,
    /// Whether unknown members are accepted.
    pub open: bool,
}

/// A member of an object.
#[derive(Debug)]
pub struct Member {
    /// Its name.
    pub name: &'static str,
    /// Its schema.
    pub schema: Schema,
    /// Whether it is required.
    pub required: bool,
    /// The first microversion that supports it.
    pub since: Option<Microversion>,
    /// The first microversion that no longer supports it.
    pub until: Option<Microversion>,
    /// Its description.
    pub doc: &'static str,
}

impl Member {
    /// An optional member, in all versions.
    pub const fn new(name: &'static str, schema: Schema) -> Member {
        Member { name, schema, required: false, since: None, until: None, doc: "" }
    }

    /// Whether `version` supports it.
    pub(crate) fn is_in(&self, version: Microversion) -> bool {
        self.since.is_none_or(|since| version >= since) && self.until.is_none_or(|until| version < until)
    }
}

impl Object {
    /// Whether `version` accepts unknown members. The member `*` can be limited to versions like any other.
    fn is_open_in(&self, version: Microversion) -> bool {
        self.open && self.known.iter().all(|member| member.name != "*" || member.is_in(version))
    }

    /// One with these members and no others.
    pub const fn of(known: &'static [Member], required: &'static [&'static str]) -> Object {
        Object { known, required, named: None, least: 0, open: false }
    }

    /// One with these members, and any whose names match a format.
    pub const fn with(known: &'static [Member], form: &'static Form, of: &'static Schema) -> Object {
        Object { known, required: &[], named: Some((form, of)), least: 0, open: false }
    }

    /// One with a minimum number of members whose names match a format.
    pub const fn map(form: &'static Form, of: &'static Schema, least: usize) -> Object {
        Object { known: &[], required: &[], named: Some((form, of)), least, open: false }
    }
}

/// Whether one of these names is `*`, which makes an object accept unknown members.
pub const fn is_open(names: &[&str]) -> bool {
    let mut at = 0;
    while at < names.len() {
        if let [b'*'] = names[at].as_bytes() {
            return true;
        }
        at += 1;
    }
    false
}

/// A string format.
#[derive(Debug)]
pub struct Form {
    /// The human-readable name, such as `IP address`.
    pub name: &'static str,
    /// A regular expression; empty if there is no short one.
    pub pattern: &'static str,
    /// Whether a string matches.
    pub matches: fn(&str) -> bool,
}

impl Schema {
    /// Converts to JSON Schema.
    pub fn to_json(&self) -> Value {
        match self {
            Schema::Any => json!({}),
            Schema::Unsupported => json!({ "description": UNSUPPORTED }),
            Schema::Text(least, most, form) => text(*least, *most, *form),
            Schema::Uuid | Schema::DashedUuid => json!({ "type": "string", "format": "uuid" }),
            Schema::UuidOrNull => json!({ "type": ["string", "null"], "format": "uuid" }),
            Schema::Flag | Schema::LenientBool => json!({ "type": "boolean" }),
            Schema::Whole(least, most) => number(*least, *most),
            Schema::Count(least, most) => number(Some(*least), Some(*most)),
            Schema::WholeOrNull => json!({ "type": ["integer", "null"] }),
            Schema::Number(most) => json!({ "type": "number", "maximum": most }),
            Schema::List(of, least, most) => {
                let mut list = json!({ "type": "array", "items": of.to_json() });
                if *least > 0 {
                    list["minItems"] = json!(least);
                }
                if *most < usize::MAX {
                    list["maxItems"] = json!(most);
                }
                list
            }
            Schema::Set(of) => json!({ "type": "array", "items": of.to_json(), "uniqueItems": true }),
            Schema::Object(object) => object.to_json(),
            Schema::Nullable(of) => json!({ "anyOf": [of.to_json(), { "type": "null" }] }),
            Schema::OrBlank(of) => {
                json!({ "anyOf": [of.to_json(), { "type": "null" }, { "type": "string", "maxLength": 0 }] })
            }
            Schema::OneOrList(of) => json!({ "anyOf": [of.to_json(), { "type": "array", "items": of.to_json() }] }),
            Schema::OneOrMany(one, many) => json!({ "oneOf": [one.to_json(), many.to_json()] }),
        }
    }
}

fn text(least: usize, most: usize, form: Option<&Form>) -> Value {
    let mut text = json!({ "type": "string" });
    if least > 0 {
        text["minLength"] = json!(least);
    }
    if most < usize::MAX {
        text["maxLength"] = json!(most);
    }
    match form {
        Some(form) if !form.pattern.is_empty() => text["pattern"] = json!(form.pattern),
        Some(form) => text["format"] = json!(form.name),
        None => {}
    }
    text
}

fn number(least: Option<i64>, most: Option<i64>) -> Value {
    let mut number = json!({ "type": "integer" });
    if let Some(least) = least {
        number["minimum"] = json!(least);
    }
    if let Some(most) = most {
        number["maximum"] = json!(most);
    }
    number
}

impl Object {
    fn to_json(&self) -> Value {
        let member = |member: &Member| {
            let mut schema = member.schema.to_json();
            let since = member.since.map(|version| format!("Since {version}."));
            let until = member.until.map(|version| format!("Before {version}."));
            let parts = [Some(member.doc.trim().to_owned()), since, until];
            let parts: Vec<String> = parts.into_iter().flatten().filter(|text| !text.is_empty()).collect();
            if !parts.is_empty() {
                let before = schema["description"].as_str().map(|text| format!(" {text}")).unwrap_or_default();
                schema["description"] = json!(parts.join(" ") + &before);
            }
            (member.name.to_owned(), schema)
        };
        let members: Map<String, Value> = self.known.iter().filter(|known| known.name != "*").map(member).collect();
        let own = self.known.iter().filter(|member| member.required).map(|member| member.name);
        let required: Vec<&str> = own.chain(self.required.iter().copied()).collect();
        let mut object = json!({ "type": "object", "properties": members });
        if !required.is_empty() {
            object["required"] = json!(required);
        }
        if let Some((form, of)) = self.named {
            object["patternProperties"] = json!({ form.pattern: of.to_json() });
        }
        if !self.open {
            object["additionalProperties"] = json!(false);
        }
        object
    }
}

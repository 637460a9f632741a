//! `PATCH /v2/images/{id}`: JSON patch in the two forms that clients send.
//!
//! The newer form is RFC 6902 with `add`, `replace` and `remove`; the older one has the path as the value of the verb.
//! Operations are applied in order, each to the result of the previous ones, and atomically.

use std::collections::BTreeMap;

use api::extract::{JSON_BYTES_MAX, read_body};
use api::schema::{Member, Object, Schema};
use api::{Fault, Json, Path, RequestCx};
use axum::body::Body;
use http::{HeaderMap, header};
use images::{Change, Image};
use serde_json::Value;

use crate::{Call, attributes, fault, viewer, wire};

const NEWER: &str = "application/openstack-images-v2.1-json-patch";
const OLDER: &str = "application/openstack-images-v2.0-json-patch";
/// Maximum operations per patch: more than an image has attributes, properties and tags.
const OPERATIONS_MAX: usize = 1000;

/// A patch in the newer form, for the API description only. [`parse`] does the validation.
pub(crate) static SCHEMA: Schema = Schema::List(&OPERATION, 0, OPERATIONS_MAX);

static OPERATION: Schema = Schema::Object(&Object {
    known: &[
        Member {
            doc: "`add`, `replace` or `remove`. The body's media type is `application/openstack-images-v2.1-json-patch`.",
            ..Member::new("op", Schema::Text(0, usize::MAX, None))
        },
        Member {
            doc: "An attribute or a custom property, such as `/name`, or a tag by index, such as `/tags/0`.",
            ..Member::new("path", Schema::Text(0, usize::MAX, None))
        },
        Member { doc: "The new value. Not used by `remove`.", ..Member::new("value", Schema::Any) },
    ],
    required: &["op", "path"],
    named: None,
    least: 0,
    open: true,
});

/// `PATCH /v2/images/{id}`.
pub(crate) async fn update(
    Call { cloud: images, cx, caller }: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, Fault> {
    let id = fault::image_id(&id)?;
    let form = Form::of(&headers)?;
    let bytes = read_body(&cx, &headers, body, JSON_BYTES_MAX).await?;
    let operations = parse(form, &bytes)?;
    let changed = images.update(&viewer(&caller)?, id, |image| changes(&cx, form, image, &operations)).await;
    Ok(Json(wire::image(&changed.map_err(fault::update(id))?)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Newer,
    Older,
}

impl Form {
    fn of(headers: &HeaderMap) -> Result<Form, Fault> {
        let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
        match content_type.split(';').next().unwrap_or("").trim() {
            NEWER => Ok(Form::Newer),
            OLDER => Ok(Form::Older),
            _ => Err(Fault::bad_media_type(format!("The content type of an image patch must be {NEWER} or {OLDER}."))),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Add,
    Replace,
    Remove,
}

#[derive(Clone, Debug, PartialEq)]
struct Operation {
    verb: Verb,
    name: String,
    /// The pointer segment after the name. Only tags have one.
    part: Option<String>,
    value: Value,
}

fn parse(form: Form, bytes: &[u8]) -> Result<Vec<Operation>, Fault> {
    api::json_limit::check(bytes)?;
    let body: Value =
        serde_json::from_slice(bytes).map_err(|error| Fault::bad_request(format!("Malformed JSON: {error}")))?;
    let Value::Array(items) = body else {
        return Err(Fault::bad_request("The body of a patch must be an array of operations."));
    };
    if items.len() > OPERATIONS_MAX {
        return Err(Fault::too_large(format!("A patch has at most {OPERATIONS_MAX} operations.")));
    }
    items.iter().map(|item| operation(form, item)).collect()
}

fn operation(form: Form, item: &Value) -> Result<Operation, Fault> {
    let verb_of = |word: &str| match word {
        "add" => Some(Verb::Add),
        "replace" => Some(Verb::Replace),
        "remove" => Some(Verb::Remove),
        _ => None,
    };
    let found = match form {
        Form::Newer => item.get("op").and_then(Value::as_str).and_then(verb_of).zip(item.get("path")),
        Form::Older => ["add", "replace", "remove"].iter().find_map(|word| verb_of(word).zip(item.get(*word))),
    };
    let (verb, path) = found.ok_or_else(|| {
        Fault::bad_request("Each operation of a patch must be add, replace or remove, and have a path.")
    })?;
    let value = match (verb, item.get("value")) {
        (Verb::Remove, _) => Value::Null,
        (Verb::Add | Verb::Replace, Some(value)) => value.clone(),
        (Verb::Add | Verb::Replace, None) => return Err(Fault::bad_request("Operation without \"value\".")),
    };
    let (name, part) = pointer(path.as_str().unwrap_or(""))?;
    Ok(Operation { verb, name, part, value })
}

/// Parses a JSON pointer with one segment, or two under `tags`.
fn pointer(text: &str) -> Result<(String, Option<String>), Fault> {
    let bad = || Fault::bad_request(format!("Invalid JSON pointer for this resource: '{text}'."));
    let mut parts = text.strip_prefix('/').ok_or_else(bad)?.split('/').map(unescape);
    let name = parts.next().flatten().filter(|name| !name.is_empty()).ok_or_else(bad)?;
    let part = match parts.next() {
        None => None,
        Some(Some(part)) if name == "tags" && !part.is_empty() => Some(part),
        Some(_) => return Err(bad()),
    };
    if parts.next().is_some() { Err(bad()) } else { Ok((name, part)) }
}

/// `~1` is `/`, `~0` is `~`; `None` if a `~` stands alone.
fn unescape(part: &str) -> Option<String> {
    let mut segments = part.split('~');
    let mut plain = segments.next().unwrap_or("").to_owned();
    for segment in segments {
        match segment.as_bytes().first() {
            Some(b'0') => plain.push('~'),
            Some(b'1') => plain.push('/'),
            Some(_) | None => return None,
        }
        plain.push_str(&segment[1..]);
    }
    Some(plain)
}

/// The image's properties and tags after the operations applied so far.
struct PatchState<'a> {
    cx: &'a RequestCx,
    form: Form,
    properties: BTreeMap<String, String>,
    tags: Vec<String>,
}

fn changes(cx: &RequestCx, form: Form, image: &Image, operations: &[Operation]) -> Result<Vec<Change>, Fault> {
    let (properties, tags) = (image.properties.clone(), image.tags.iter().cloned().collect());
    let mut state = PatchState { cx, form, properties, tags };
    let mut changes = Vec::new();
    for operation in operations {
        changes.extend(state.change(operation)?);
    }
    // Once, because a copy of the tags for each operation would be quadratic.
    if operations.iter().any(|operation| operation.part.is_some()) {
        changes.push(Change::Tags(state.tags));
    }
    Ok(changes)
}

impl PatchState<'_> {
    fn change(&mut self, operation: &Operation) -> Result<Vec<Change>, Fault> {
        if let Some(part) = &operation.part {
            self.change_tag(operation, part)?;
            return Ok(Vec::new());
        }
        attributes::check_name(&operation.name)?;
        if attributes::is_attribute(&operation.name) {
            self.change_attribute(operation)
        } else {
            Ok(vec![self.change_property(operation)?])
        }
    }

    fn change_attribute(&mut self, operation: &Operation) -> Result<Vec<Change>, Fault> {
        let name = &operation.name;
        match operation.verb {
            Verb::Remove => Err(Fault::forbidden(format!("Property {name} may not be removed."))),
            Verb::Add if self.form == Form::Older => Err(Fault::conflict(format!("Property {name} already present."))),
            Verb::Add | Verb::Replace => {
                let changes = attributes::set(self.cx, name, &operation.value)?;
                for change in &changes {
                    if let Change::Tags(tags) = change {
                        self.tags.clone_from(tags);
                    }
                }
                Ok(changes)
            }
        }
    }

    fn change_property(&mut self, operation: &Operation) -> Result<Change, Fault> {
        let name = &operation.name;
        match (operation.verb, self.properties.contains_key(name)) {
            (Verb::Replace | Verb::Remove, false) => Err(Fault::conflict(format!("Property {name} does not exist."))),
            (Verb::Add, true) if self.form == Form::Older => {
                Err(Fault::conflict(format!("Property {name} already present.")))
            }
            (Verb::Remove, true) => {
                self.properties.remove(name);
                Ok(Change::RemoveProperty(name.clone()))
            }
            (Verb::Add, _) | (Verb::Replace, true) => {
                let value = attributes::text(name, &operation.value)?;
                self.properties.insert(name.clone(), value.clone());
                Ok(Change::SetProperty(name.clone(), value))
            }
        }
    }

    /// Tags are a set, but are shown sorted, so a client may address one by index.
    fn change_tag(&mut self, operation: &Operation, part: &str) -> Result<(), Fault> {
        let bad = || Fault::conflict(format!("The image has no tag at index {part}."));
        let index = if part == "-" { Some(self.tags.len()) } else { part.parse::<usize>().ok() };
        let index = index.ok_or_else(bad)?;
        match operation.verb {
            Verb::Add if index <= self.tags.len() => {
                self.tags.insert(index, attributes::text("tags", &operation.value)?);
            }
            Verb::Replace if index < self.tags.len() => {
                self.tags[index] = attributes::text("tags", &operation.value)?;
            }
            Verb::Remove if index < self.tags.len() => {
                self.tags.remove(index);
            }
            Verb::Add | Verb::Replace | Verb::Remove => return Err(bad()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, expected: Option<(&str, Option<&str>)>) {
        let found = pointer(path).ok();
        let found = found.as_ref().map(|(name, part)| (name.as_str(), part.as_deref()));
        assert_eq!(found, expected, "{path}");
    }

    #[test]
    fn json_pointers_are_parsed() {
        check("/name", Some(("name", None)));
        check("/a~1b~0c", Some(("a/b~c", None)));
        check("/~01", Some(("~1", None)));
        check("/tags/-", Some(("tags", Some("-"))));
        for bad in ["", "/", "name", "/name/", "/a/b", "/tags/1/2", "/a~", "/a~2", "//a"] {
            check(bad, None);
        }
    }
}

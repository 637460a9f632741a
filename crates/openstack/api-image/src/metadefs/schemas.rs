//! JSON schemas of metadata definitions, from which clients generate their models.

use api::{Caller, Fault, Json, Path};
use serde_json::{Value, json};

/// `GET /v2/schemas/metadefs/{name}`.
pub(crate) async fn show(_caller: Caller, Path(name): Path<String>) -> Result<Json<Value>, Fault> {
    let found = match name.as_str() {
        "namespace" => namespace(),
        "namespaces" => list("namespaces", namespace()),
        "resource_type" => resource_type(),
        "resource_types" => list("resource_type_associations", resource_type()),
        "object" => object(),
        "objects" => list("objects", object()),
        "property" => property(),
        "properties" => json!({
            "name": "properties",
            "properties": { "properties": { "type": "object", "additionalProperties": property() } },
        }),
        "tag" => tag(),
        "tags" => list("tags", tag()),
        _ => return Err(Fault::not_found(format!("There is no schema metadefs/{name}."))),
    };
    Ok(Json(found))
}

fn list(name: &str, item: Value) -> Value {
    json!({
        "name": name,
        "properties": {
            name: { "type": "array", "items": item },
            "first": { "type": "string" },
            "next": { "type": "string" },
            "schema": { "type": "string" },
        },
        "links": [
            { "rel": "first", "href": "{first}" },
            { "rel": "next", "href": "{next}" },
            { "rel": "describedby", "href": "{schema}" },
        ],
    })
}

fn text(description: &str) -> Value {
    json!({ "type": "string", "description": description })
}

fn name() -> Value {
    json!({ "type": "string", "maxLength": 255 })
}

fn timestamp(description: &str) -> Value {
    json!({ "type": "string", "format": "date-time", "readOnly": true, "description": description })
}

fn namespace() -> Value {
    json!({
        "name": "namespace",
        "required": ["namespace"],
        "properties": {
            "namespace": { "type": "string", "maxLength": 80, "description": "The unique name of the namespace" },
            "display_name": { "type": "string", "maxLength": 80, "description": "The display name" },
            "description": { "type": "string", "maxLength": 500, "description": "The purpose of the namespace" },
            "visibility": { "type": "string", "enum": ["public", "private"], "description": "The visibility of the namespace" },
            "protected": { "type": "boolean", "description": "If true, the namespace and its contents cannot be deleted" },
            "owner": { "type": "string", "maxLength": 255, "description": "The project that owns it" },
            "created_at": timestamp("When it was created"),
            "updated_at": timestamp("When it was last changed"),
            "schema": { "type": "string", "readOnly": true },
            "self": { "type": "string", "readOnly": true },
            "properties": { "type": "object", "additionalProperties": property() },
            "objects": { "type": "array", "items": object() },
            "tags": { "type": "array", "items": tag() },
            "resource_type_associations": { "type": "array", "items": resource_type() },
        },
    })
}

fn object() -> Value {
    json!({
        "name": "object",
        "required": ["name"],
        "properties": {
            "name": name(),
            "description": text("The purpose of the properties"),
            "properties": { "type": "object", "additionalProperties": property() },
            "required": { "type": "array", "items": { "type": "string" }, "uniqueItems": true },
            "created_at": timestamp("When it was created"),
            "updated_at": timestamp("When it was last changed"),
            "schema": { "type": "string", "readOnly": true },
            "self": { "type": "string", "readOnly": true },
        },
    })
}

fn property() -> Value {
    let amount = || json!({ "type": "integer", "minimum": 0 });
    json!({
        "name": "property",
        "required": ["title", "type"],
        "properties": {
            "name": name(),
            "title": text("The display name"),
            "description": text("The meaning of the property"),
            "type": { "type": "string", "enum": ["array", "boolean", "integer", "number", "object", "string"] },
            "operators": { "type": "array", "items": { "type": "string" } },
            "required": { "type": "array", "items": { "type": "string" }, "uniqueItems": true },
            "enum": { "type": "array" },
            "items": { "type": "object" },
            "default": {},
            "pattern": { "type": "string", "format": "regex" },
            "minimum": { "type": "number" },
            "maximum": { "type": "number" },
            "minLength": amount(),
            "maxLength": amount(),
            "minItems": amount(),
            "maxItems": amount(),
            "uniqueItems": { "type": "boolean" },
            "additionalItems": { "type": "boolean" },
            "readonly": { "type": "boolean" },
        },
    })
}

fn tag() -> Value {
    json!({
        "name": "tag",
        "required": ["name"],
        "properties": {
            "name": name(),
            "created_at": timestamp("When it was created"),
            "updated_at": timestamp("When it was last changed"),
        },
    })
}

fn resource_type() -> Value {
    json!({
        "name": "resource_type_association",
        "required": ["name"],
        "properties": {
            "name": name(),
            "prefix": text("The prefix of property names on resources of this type"),
            "properties_target": text("The targeted set of properties, if there are several"),
            "created_at": timestamp("When it was created"),
            "updated_at": timestamp("When it was last changed"),
        },
    })
}

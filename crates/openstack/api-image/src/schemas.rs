//! JSON schemas of this API's resources. Clients read the supported formats from them.

use api::{Caller, Fault, Json, Path};
use images::{ContainerFormat, DiskFormat, MemberStatus, Visibility};
use serde_json::{Value, json};

/// `GET /v2/schemas/{name}`.
pub(crate) async fn show(_caller: Caller, Path(name): Path<String>) -> Result<Json<Value>, Fault> {
    match name.as_str() {
        "image" => Ok(Json(image())),
        "images" => Ok(Json(collection("images", image()))),
        "member" => Ok(Json(member())),
        "members" => Ok(Json(collection("members", member()))),
        "task" => Ok(Json(task(true))),
        "tasks" => Ok(Json(collection("tasks", task(false)))),
        _ => Err(Fault::not_found(format!("There is no schema {name}."))),
    }
}

fn collection(name: &str, item: Value) -> Value {
    let mut properties = json!({
        name: { "type": "array", "items": item },
        "schema": { "type": "string" },
    });
    let mut links = json!([{ "rel": "describedby", "href": "{schema}" }]);
    if name == "images" {
        properties["first"] = json!({ "type": "string" });
        properties["next"] = json!({ "type": "string" });
        links = json!([
            { "rel": "first", "href": "{first}" },
            { "rel": "next", "href": "{next}" },
            { "rel": "describedby", "href": "{schema}" },
        ]);
    }
    json!({ "name": name, "properties": properties, "links": links })
}

fn text(description: &str) -> Value {
    json!({ "type": "string", "description": description })
}

fn optional_text(description: &str, length_max: usize) -> Value {
    json!({ "type": ["null", "string"], "maxLength": length_max, "description": description })
}

fn read_only(mut schema: Value) -> Value {
    schema["readOnly"] = Value::Bool(true);
    schema
}

fn choice<T: Copy>(description: &str, all: &[T], name: impl Fn(T) -> &'static str, optional: bool) -> Value {
    let mut values: Vec<Value> = all.iter().map(|value| Value::from(name(*value))).collect();
    if optional {
        values.insert(0, Value::Null);
    }
    let kind = if optional { json!(["null", "string"]) } else { json!("string") };
    json!({ "type": kind, "enum": values, "description": description })
}

const UUID: &str = "^([0-9a-fA-F]){8}-([0-9a-fA-F]){4}-([0-9a-fA-F]){4}-([0-9a-fA-F]){4}-([0-9a-fA-F]){12}$";

fn image() -> Value {
    let number = |description: &str| json!({ "type": "integer", "minimum": 0, "description": description });
    let measured = |description: &str| read_only(json!({ "type": ["null", "integer"], "description": description }));
    json!({
        "name": "image",
        "properties": {
            "id": { "type": "string", "pattern": UUID, "description": "An identifier for the image" },
            "name": optional_text("Descriptive name for the image", 255),
            "owner": optional_text("The project that owns the image", 255),
            "status": read_only(json!({
                "type": "string",
                "enum": ["queued", "saving", "uploading", "importing", "active", "deactivated"],
                "description": "The status of the image",
            })),
            "visibility": choice("The visibility of the image", Visibility::ALL, Visibility::name, false),
            "protected": { "type": "boolean", "description": "If true, the image cannot be deleted" },
            "os_hidden": { "type": "boolean", "description": "If true, lists omit the image by default" },
            "disk_format": choice("The format of the disk", DiskFormat::ALL, DiskFormat::name, true),
            "container_format": choice("The format of the container", ContainerFormat::ALL, ContainerFormat::name, true),
            "min_disk": number("Minimum root disk size of a server, in GiB"),
            "min_ram": number("Minimum memory of a server, in MiB"),
            "size": measured("Size of the image data in bytes"),
            "virtual_size": measured("Virtual size of the disk in bytes"),
            "checksum": read_only(optional_text("MD5 of the image data", 32)),
            "os_hash_algo": read_only(optional_text("The algorithm of os_hash_value", 64)),
            "os_hash_value": read_only(optional_text("Hash of the image data", 128)),
            "tags": {
                "type": "array",
                "items": { "type": "string", "maxLength": 255 },
                "description": "Tags of the image",
            },
            "created_at": read_only(text("When the image was created")),
            "updated_at": read_only(text("When the image was last changed")),
            "self": read_only(text("The URL of the image")),
            "file": read_only(text("The URL of the image data")),
            "schema": read_only(text("The URL of this schema")),
        },
        "additionalProperties": { "type": "string" },
        "links": [
            { "rel": "self", "href": "{self}" },
            { "rel": "enclosure", "href": "{file}" },
            { "rel": "describedby", "href": "{schema}" },
        ],
    })
}

fn task(detailed: bool) -> Value {
    let object = |description: &str| json!({ "type": ["null", "object"], "description": description });
    let mut properties = json!({
        "id": { "type": "string", "pattern": UUID, "description": "An identifier for the task" },
        "type": { "type": "string", "enum": ["import", "api_image_import"], "description": "The type of the task" },
        "status": {
            "type": "string",
            "enum": ["pending", "processing", "success", "failure"],
            "description": "The status of the task",
        },
        "owner": text("The project that requested the task"),
        "created_at": text("When it was accepted"),
        "updated_at": text("When it changed last"),
        "expires_at": { "type": ["null", "string"], "description": "When the task expires" },
        "self": read_only(text("The URL of the task")),
        "schema": read_only(text("The URL of this schema")),
    });
    if detailed {
        properties["input"] = object("The parameters of the task");
        properties["result"] = object("The result of the task");
        properties["message"] = text("Why it failed");
        properties["image_id"] = text("The image");
        properties["request_id"] = text("The request that created the task");
        properties["user_id"] = text("The user that created the task");
    }
    json!({ "name": "task", "properties": properties })
}

fn member() -> Value {
    json!({
        "name": "member",
        "properties": {
            "member_id": text("The project that the image is shared with"),
            "image_id": { "type": "string", "pattern": UUID, "description": "The image" },
            "status": choice("The project's response to the share", MemberStatus::ALL, MemberStatus::name, false),
            "created_at": text("When the project was added"),
            "updated_at": text("When the status last changed"),
            "schema": read_only(text("The URL of this schema")),
        },
    })
}

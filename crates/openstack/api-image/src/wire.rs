//! An image as JSON.

use api::time::rfc3339;
use images::{ContainerFormat, DiskFormat, Image, Outcome, Status};
use serde_json::{Map, Value, json};

use crate::stores::STORE;

/// Renders an image. Custom properties appear alongside its attributes.
pub(crate) fn image(image: &Image) -> Value {
    let content = image.content();
    let mut body = Map::new();
    for (name, value) in &image.properties {
        body.insert(name.clone(), Value::from(value.as_str()));
    }
    if content.is_some() {
        body.insert("stores".to_owned(), Value::from(STORE));
    }
    // Report import progress as a multi-store Glance does: clients poll these properties.
    let import = image.imports.last().map(|import| &import.outcome);
    let import_property = match import {
        Some(Outcome::Running) => Some("os_glance_importing_to_stores"),
        Some(Outcome::Failed(_)) if image.status == Status::Queued => Some("os_glance_failed_import"),
        Some(Outcome::Succeeded | Outcome::Failed(_)) | None => None,
    };
    if let Some(name) = import_property {
        body.insert(name.to_owned(), Value::from(STORE));
    }
    let own = json!({
        "id": image.id.to_string(),
        "name": image.name,
        "owner": image.owner.as_str(),
        "status": image.status.name(),
        "visibility": image.visibility.name(),
        "protected": image.protected,
        "os_hidden": image.hidden,
        "disk_format": image.disk_format.map(DiskFormat::name),
        "container_format": image.container_format.map(ContainerFormat::name),
        "min_disk": image.min_disk_gib,
        "min_ram": image.min_ram_mib,
        "size": image.file_bytes(),
        "virtual_size": content.map(|content| content.virtual_bytes),
        "checksum": image.checksums().map(|content| hex::encode(content.md5)),
        "os_hash_algo": image.checksums().map(|_| "sha512"),
        "os_hash_value": image.checksums().map(|content| hex::encode(content.sha512)),
        "tags": image.tags,
        "created_at": rfc3339(image.created),
        "updated_at": rfc3339(image.updated),
        "self": path(image),
        "file": format!("{}/file", path(image)),
        "schema": "/v2/schemas/image",
    });
    // Attributes take precedence, so a property cannot shadow one.
    if let Value::Object(own) = own {
        body.extend(own);
    }
    Value::Object(body)
}

/// The image's path, relative to the API root.
pub(crate) fn path(image: &Image) -> String {
    format!("/v2/images/{}", image.id)
}

//! Reads Glance. All images are shared: their data is copied without downtime.

use serde_json::Value;

use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::options::Options;
use crate::source::{Call, Source, SourceError, parallel_map};
use crate::translate::identity::SOURCE;
use crate::translate::image::{DEFAULT_OWNER, MEMBERS, is_temporary};

pub(super) fn read_shared(source: &Source, _options: &Options, inventory: &mut Inventory) -> Result<(), SourceError> {
    // Even an administrator's list omits hidden images, and the community images of other projects.
    let hidden = ["false".to_owned(), "true".to_owned()];
    let mut images = source.list_by(Call::image("images"), "images", "os_hidden", &hidden)?;
    images.extend(source.list_by(
        Call::image("images").query("visibility", "community"),
        "images",
        "os_hidden",
        &hidden,
    )?);
    images.retain(|image| !is_temporary(image, source.project_id()));
    inventory.extend(parallel_map(&images, |image| read_image(source, image))?);
    Ok(())
}

pub(super) fn read_projects(
    _source: &Source,
    _options: &Options,
    _projects: Projects<'_>,
    _inventory: &mut Inventory,
) -> Result<(), SourceError> {
    Ok(())
}

fn read_image(source: &Source, image: &Value) -> Result<Document, SourceError> {
    let id = image["id"].as_str().ok_or_else(|| SourceError::malformed("GET images", "an image has no id"))?;
    let mut body = image.clone();
    // Each of these is always set, because a tenant can give a property the same name.
    body[SOURCE] = source.fingerprint().into();
    body[DEFAULT_OWNER] = source.project_id().into();
    body[MEMBERS] = Value::Null;
    if image["visibility"] == "shared" {
        let listed = source.find(Call::image("images").segment(id).segment("members"))?;
        body[MEMBERS] = listed.unwrap_or_default()["members"].clone();
    }
    Ok(Document { kind: ItemKind::Image, id: id.to_owned(), project: None, body })
}

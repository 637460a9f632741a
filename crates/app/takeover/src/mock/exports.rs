//! The mock's image data, and its requests that write disks to images. Data is text, in the member [`DATA`] of its resource.

use md5::{Digest, Md5};
use serde_json::{Value, json};

use super::api::{State, merge};
use super::sample::{ADMIN_PROJECT, VOLUME};
use super::{Request, Response};

/// The import ignores this prefix in images.
pub(crate) const DATA: &str = "os_glance_data";

/// Adds an active raw image of the administrator, and returns it.
pub(crate) fn add_image<'a>(state: &'a mut State, name: &str, data: &str) -> &'a mut Value {
    let id = format!("e0000000-0000-4000-8000-{:06}{:06}", state.requests.len(), state.list("image/images").len());
    let image = json!({
        "id": id, "name": name, "owner": ADMIN_PROJECT, "status": "active", "visibility": "private", "os_hidden": false,
        "disk_format": "raw", "container_format": "bare", "size": data.len(), "checksum": hex::encode(Md5::digest(data)),
        DATA: data,
    });
    state.insert("image/images", image);
    state.find("image/images", &id).unwrap()
}

pub(super) fn execute(state: &mut State, segments: &[&str], request: &Request) -> Option<Response> {
    let body = &request.body;
    match *segments {
        ["image", "images", id, "file"] => Some(Response::new(200, read_data(state, "image/images", id)?)),
        ["compute", "servers", id, "action"] => {
            let data = read_data(state, "compute/servers", id)?;
            add_image(state, body["createImage"]["name"].as_str()?, &data);
            Some(Response::new(202, json!({ "image_id": "unread" })))
        }
        ["volume", "volumes"] if request.method == "POST" => {
            // The sample's volume stands in for an empty one.
            let origin = body["volume"]["source_volid"].as_str().unwrap_or(VOLUME);
            let metadata = state.find("volume/volumes", origin)?["volume_image_metadata"].clone();
            let clone = json!({
                "id": format!("clone-{}", state.requests.len()), "name": body["volume"]["name"], "status": "available",
                "os-vol-tenant-attr:tenant_id": ADMIN_PROJECT,
                "volume_image_metadata": metadata, DATA: read_data(state, "volume/volumes", origin)?,
            });
            state.insert("volume/volumes", clone.clone());
            Some(Response::new(202, json!({ "volume": clone })))
        }
        ["volume", "volumes", id, "action"] if state.find("volume/volumes", id)?["status"] == "available" => {
            let metadata = &mut state.find("volume/volumes", id)?["volume_image_metadata"];
            if let Some(key) = body["os-unset_image_metadata"]["key"].as_str() {
                metadata.as_object_mut()?.remove(key);
                return Some(Response::new(200, ""));
            }
            let inherited = metadata.clone();
            let upload = &body["os-volume_upload_image"];
            let data = read_data(state, "volume/volumes", id)?;
            // It converts nothing, so only a raw image is valid.
            let image = add_image(state, upload["image_name"].as_str()?, &data);
            image["disk_format"] = upload["disk_format"].clone();
            merge(image, &inherited);
            Some(Response::new(202, body))
        }
        _ => None,
    }
}

fn read_data(state: &mut State, collection: &str, id: &str) -> Option<String> {
    Some(state.find(collection, id)?[DATA].as_str().unwrap_or("a disk").to_owned())
}

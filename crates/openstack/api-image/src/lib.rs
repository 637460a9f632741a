//! The image API: Glance v2 as its clients use it, on top of the `images` crate.
//!
//! - [`versions`] and [`schemas`]: discovery. [`wire`]: an image as JSON. [`attributes`]: client-settable attributes.
//! - [`records`]: create, show, update, delete, tags, deactivate. [`list`]: paginated results of a [`query`].
//! - [`patch`]: JSON patch, in both forms that clients send. [`data`]: upload and download. [`members`]: sharing.
//! - [`import`]: import of staged or downloaded data. [`tasks`]: imports for older clients. [`stores`]: the single
//!   store. [`metadefs`]: metadata definitions for images and other resources.
//!
//! The newest advertised version is 2.9.
//!
//! Deliberately unsupported: multiple stores, locations, caching. Their paths return 404.

mod attributes;
mod data;
mod fault;
mod field;
mod field_types;
mod filter;
mod import;
mod list;
mod members;
mod metadefs;
mod patch;
mod query;
mod records;
mod schemas;
mod server_backups;
mod sort;
mod stores;
mod tasks;
#[cfg(test)]
mod tests;
mod usage;
mod versions;
mod wire;

use std::sync::Arc;

use api::{Dialect, Repeat, Routes};
use http::StatusCode;
use images::{Image, Images, Project, Viewer};
use store::Record;

/// An authenticated request.
type Call = api::Call<Arc<Images>>;

/// All routes of the image API, mounted under `/image`.
pub fn routes() -> Routes<Arc<Images>> {
    Routes::new(Dialect::Glance)
        .titled("Image")
        .get("/", versions::root)
        .get("/versions", versions::versions)
        .get("/v2", versions::versions)
        .get("/v2/", versions::versions)
        .get("/v2/info/import", import::discover)
        .get("/v2/info/stores", stores::list)
        .get("/v2/info/usage", usage::show)
        .get("/v2/schemas/{name}", schemas::show)
        .get("/v2/schemas/metadefs/{name}", metadefs::schemas::show)
        .get("/v2/images", list::list)
        .post("/v2/images", records::create, Repeat::creates(Image::TABLE, StatusCode::CREATED))
        .get("/v2/images/{id}", records::show)
        .patch("/v2/images/{id}", patch::update)
        .takes(Some(&patch::SCHEMA), None)
        .delete("/v2/images/{id}", records::delete)
        .get("/v2/images/{id}/file", data::download)
        .put("/v2/images/{id}/file", data::upload)
        .ignores(data::UPLOAD_IGNORED)
        .put("/v2/images/{id}/stage", data::stage)
        .post("/v2/images/{id}/import", import::import, Repeat::status_only(StatusCode::ACCEPTED))
        .put("/v2/images/{id}/tags/{tag}", records::add_tag)
        .delete("/v2/images/{id}/tags/{tag}", records::remove_tag)
        .post("/v2/images/{id}/actions/deactivate", records::deactivate, Repeat::status_only(StatusCode::NO_CONTENT))
        .post("/v2/images/{id}/actions/reactivate", records::reactivate, Repeat::status_only(StatusCode::NO_CONTENT))
        .get("/v2/images/{id}/tasks", tasks::of_image)
        .get("/v2/images/{id}/members", members::list)
        .post("/v2/images/{id}/members", members::add, Repeat::custom())
        .replay("/v2/images/{id}/members", members::replay_add)
        .get("/v2/images/{id}/members/{member}", members::show)
        .put("/v2/images/{id}/members/{member}", members::update_status)
        .delete("/v2/images/{id}/members/{member}", members::remove)
        .get("/v2/tasks", tasks::list)
        .post("/v2/tasks", tasks::create, Repeat::creates_custom(Image::TABLE))
        .replay("/v2/tasks", tasks::replay_create)
        .get("/v2/tasks/{task}", tasks::show)
        .merge(metadefs::routes())
}

/// Converts the caller to the principal of the image access rules.
fn viewer(caller: &api::Caller) -> Result<Viewer, api::Fault> {
    if !caller.is_admin() {
        caller.require("reader")?;
    }
    Ok(Viewer {
        project: caller.project.as_ref().map(|scope| Project::new(scope.id.as_str())),
        admin: caller.is_admin(),
        writes: caller.is_admin() || caller.has_role("member"),
    })
}

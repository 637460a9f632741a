//! Single-image handlers: create, show, delete, tags, deactivate and reactivate. Updates are in [`crate::patch`].

use api::{Body, Caller, Fault, Json, Path};
use http::{HeaderName, StatusCode, header};
use images::{Change, ImageId, Images, Project};
use serde_json::Value;

use crate::attributes::Attributes;
use crate::{Call, fault, import, stores, viewer, wire};

/// The create response advertises the import methods and stores.
const IMPORT_METHODS: HeaderName = HeaderName::from_static("openstack-image-import-methods");
const STORE_IDS: HeaderName = HeaderName::from_static("openstack-image-store-ids");

/// `POST /v2/images`.
pub(crate) async fn create(
    Call { cloud: images, cx, caller }: Call,
    Body(attributes): Body<Attributes>,
) -> Result<(StatusCode, [(HeaderName, String); 3], Json<Value>), Fault> {
    let owner = Project::new(caller.project()?.as_str());
    let id = attributes.id;
    let result = images.create(&viewer(&caller)?, owner, id, attributes.changes()?).await;
    let image = result.map_err(|error| match id {
        Some(id) => fault::image(id)(error),
        None => fault::image(ImageId::random(&cx.platform.world))(error),
    })?;
    let location = format!("{}/image{}", cx.platform.public_url, wire::path(&image));
    let headers = [
        (header::LOCATION, location),
        (IMPORT_METHODS, import::methods(&images).join(",")),
        (STORE_IDS, stores::STORE.to_owned()),
    ];
    Ok((StatusCode::CREATED, headers, Json(wire::image(&image))))
}

/// `GET /v2/images/{id}`.
pub(crate) async fn show(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
) -> Result<Json<Value>, Fault> {
    let id = fault::image_id(&id)?;
    let image = images.get(&viewer(&caller)?, id).await.map_err(fault::image(id))?;
    Ok(Json(crate::server_backups::show(&images, &viewer(&caller)?, &[image]).await.swap_remove(0)))
}

/// `DELETE /v2/images/{id}`.
pub(crate) async fn delete(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
) -> Result<StatusCode, Fault> {
    let id = fault::image_id(&id)?;
    images.delete_with(&viewer(&caller)?, id, servers::backup::delete_parts).await.map_err(fault::deletion(id))?;
    Ok(StatusCode::NO_CONTENT)
}

async fn change(images: &Images, caller: &Caller, id: &str, change: Change) -> Result<StatusCode, Fault> {
    let id = fault::image_id(id)?;
    let changed = images.update(&viewer(caller)?, id, |_| Ok(vec![change.clone()])).await;
    changed.map_err(fault::update(id))?;
    Ok(StatusCode::NO_CONTENT)
}

/// `PUT /v2/images/{id}/tags/{tag}`.
pub(crate) async fn add_tag(
    Call { cloud: images, caller, .. }: Call,
    Path((id, tag)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    change(&images, &caller, &id, Change::AddTag(tag)).await
}

/// `DELETE /v2/images/{id}/tags/{tag}`.
pub(crate) async fn remove_tag(
    Call { cloud: images, caller, .. }: Call,
    Path((id, tag)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    change(&images, &caller, &id, Change::RemoveTag(tag)).await
}

/// `POST /v2/images/{id}/actions/deactivate`.
pub(crate) async fn deactivate(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
) -> Result<StatusCode, Fault> {
    change(&images, &caller, &id, Change::Deactivated(true)).await
}

/// `POST /v2/images/{id}/actions/reactivate`.
pub(crate) async fn reactivate(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
) -> Result<StatusCode, Fault> {
    change(&images, &caller, &id, Change::Deactivated(false)).await
}

//! Images in Nova's legacy format, for microversions before 2.36, whose clients use them for server snapshots.
//!
//! Requests use the same logic as the image API; metadata items (until 2.38) are custom properties there. All other
//! image features are only in the image API.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::list::FilterBudget;
use api::time::rfc3339;
use api::{
    Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, ReplayPath, RequestCx, Routes,
};
use http::StatusCode;
use images::{
    Change, Image, ImageId, ImageList, MemberStatus, Part, Project, SortOrder, Status, UpdateError, Viewer, Visibility,
};
use serde_json::{Value, json};

use crate::common::{self, Call, LIMIT, MARKER, until};
use crate::metadata::{Item, Items, check_items, no_item};
use crate::{Compute, fault};

const PAGE_ENTRIES_MAX: usize = 1000;
/// The properties that hold a snapshot's type and its server.
const IMAGE_TYPE: &str = "image_type";
const SERVER: &str = "instance_uuid";

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/images", brief)
        .get("/images/detail", detail)
        .get("/images/{id}", show)
        .delete("/images/{id}", delete)
        .get("/images/{id}/metadata", metadata)
        .post("/images/{id}/metadata", merge, Repeat::updates(ReplayPath::Same))
        .put("/images/{id}/metadata", replace)
        .get("/images/{id}/metadata/{key}", metadata_item)
        .put("/images/{id}/metadata/{key}", set)
        .delete("/images/{id}/metadata/{key}", remove)
}

fn viewer(caller: &Caller) -> Result<Viewer, Fault> {
    common::require_role(caller, "reader", "get_images")?;
    Ok(Viewer {
        project: caller.project.as_ref().map(|scope| Project::new(scope.id.as_str())),
        admin: caller.is_admin(),
        writes: caller.is_admin() || caller.has_role("member"),
    })
}

fn missing() -> Fault {
    Fault::not_found("Image not found.")
}

fn id_of(text: &str) -> Result<ImageId, Fault> {
    text.parse().map_err(|_| missing())
}

fn status(image: &Image) -> (&'static str, u8) {
    match image.status {
        Status::Queued => ("SAVING", 25),
        Status::Saving(_) | Status::StagedData(_) => ("SAVING", 50),
        Status::Active(_) => ("ACTIVE", 100),
        Status::Deactivated(_) => ("UNKNOWN", 100),
    }
}

fn named(cx: &RequestCx, image: &Image) -> Value {
    let url = &cx.platform.public_url;
    let mut links = common::links(url, &format!("images/{}", image.id));
    if let Some(links) = links.as_array_mut() {
        let href = format!("{url}/image/v2/images/{}", image.id);
        links.push(json!({ "rel": "alternate", "type": "application/vnd.openstack.image", "href": href }));
    }
    json!({ "id": image.id.to_string(), "name": image.name, "links": links })
}

fn detailed(cx: &RequestCx, image: &Image) -> Value {
    let mut out = named(cx, image);
    let (status, progress) = status(image);
    out["status"] = json!(status);
    out["progress"] = json!(progress);
    out["created"] = json!(rfc3339(image.created));
    out["updated"] = json!(rfc3339(image.updated));
    out["minDisk"] = json!(image.min_disk_gib);
    out["minRam"] = json!(image.min_ram_mib);
    out["metadata"] = json!(image.properties);
    out["OS-EXT-IMG-SIZE:size"] = json!(image.file_bytes().unwrap_or_default());
    if let Some(server) = image.properties.get(SERVER) {
        let links = common::links(&cx.platform.public_url, &format!("servers/{server}"));
        out["server"] = json!({ "id": server, "links": links });
    }
    out
}

/// The query parameters of the image list.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("name", "The exact name."),
        Param::new("status", "`ACTIVE`, `SAVING` or `UNKNOWN`."),
        Param::new("server", "The server of which it is a snapshot: its id, or a link to it."),
        Param::new("type", "`snapshot` or `base`."),
        Param::new("minDisk", "The disk that it needs, in GiB."),
        Param::new("minRam", "The memory that it needs, in MiB."),
        Param::new("changes-since", "The earliest time of the last change."),
        LIMIT,
        MARKER,
        Param::ignored("offset", "Nova does not pass it to the image service either."),
        Param::ignored("page_size", "It only sizes Nova's own requests to the image service."),
    ];
}

/// Whether a list with these parameters has the image.
fn admits(pairs: &[&(String, String)], image: &Image) -> bool {
    let property = |name: &str| image.properties.get(name).map(String::as_str);
    pairs.iter().all(|(name, value)| match name.as_str() {
        "name" => image.name.as_deref() == Some(value),
        "status" => status(image).0.eq_ignore_ascii_case(value),
        // Given as an id or as a link.
        "server" => property(SERVER).is_some_and(|server| value.rsplit('/').next() == Some(server)),
        "type" => property(IMAGE_TYPE).unwrap_or("base").eq_ignore_ascii_case(value),
        "minDisk" => value.parse() == Ok(image.min_disk_gib),
        "minRam" => value.parse() == Ok(image.min_ram_mib),
        "changes-since" => api::time::parse(value).is_some_and(|since| image.updated.as_secs() >= since.as_secs()),
        _ => true,
    })
}

async fn found(cloud: &Compute, caller: &Caller, pairs: &[(String, String)]) -> Result<Vec<Image>, Fault> {
    if let Some(text) = common::last(pairs, "changes-since").filter(|text| api::time::parse(text).is_none()) {
        return Err(Fault::bad_request(format!("Invalid changes-since value: '{text:.64}' is not a time.")));
    }
    let (mut budget, mut filters) = (FilterBudget::default(), Vec::new());
    for pair in pairs {
        if budget.admit(&pair.0, &pair.1)? {
            filters.push(pair);
        }
    }
    let mut parts = vec![Part::All(Visibility::Public)];
    if let Some(project) = viewer(caller)?.project {
        parts.extend(Visibility::ALL.iter().map(|visibility| Part::Owned(project.clone(), *visibility)));
        parts.push(Part::Offered(project, MemberStatus::Accepted));
    }
    let list = ImageList { parts, hidden: false, name: None };
    let all = cloud.images.read(|reader| {
        list.in_order(reader, SortOrder::default(), None).filter(|image| admits(&filters, image)).collect::<Vec<_>>()
    });
    let mut all = all.await?;
    all.sort_by_key(|image| (std::cmp::Reverse(image.created.sort_key()), image.id));
    Ok(all)
}

async fn list(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    (pairs, path): (&[(String, String)], &str),
    shown: impl Fn(&RequestCx, &Image) -> Value,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, 36)?;
    caller.project()?;
    let all = found(cloud, caller, pairs).await?;
    let paged = common::page(pairs).cut(all, PAGE_ENTRIES_MAX, |image| image.id.to_string())?;
    let mut body = json!({ "images": paged.entries.iter().map(|image| shown(cx, image)).collect::<Vec<_>>() });
    if let Some(last) = paged.entries.last().filter(|_| paged.more) {
        body["images_links"] = common::next(cx, path, pairs, &last.id.to_string());
    }
    Ok(Json(body))
}

/// `GET /images`
async fn brief(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    list(&cloud, &cx, &caller, (&pairs, "images"), named).await
}

/// `GET /images/detail`
async fn detail(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    list(&cloud, &cx, &caller, (&pairs, "images/detail"), detailed).await
}

async fn get(cloud: &Compute, caller: &Caller, id: &str) -> Result<Image, Fault> {
    cloud.images.get(&viewer(caller)?, id_of(id)?).await.map_err(fault::image)
}

/// `GET /images/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    until(cx.microversion, 36)?;
    Ok(Json(json!({ "image": detailed(&cx, &get(&cloud, &caller, &id).await?) })))
}

/// `DELETE /images/{id}`
async fn delete(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    until(cx.microversion, 36)?;
    cloud
        .images
        .delete_with(&viewer(&caller)?, id_of(&id)?, servers::backup::delete_parts)
        .await
        .map_err(fault::image)?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /images/{id}/metadata`
async fn metadata(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    until(cx.microversion, 39)?;
    Ok(Json(json!({ "metadata": get(&cloud, &caller, &id).await?.properties })))
}

async fn change(
    cloud: &Compute,
    (cx, caller, id): (&RequestCx, &Caller, &str),
    mutate: impl Fn(&Image) -> Result<Vec<Change>, Fault> + Send,
) -> Result<BTreeMap<String, String>, Fault> {
    until(cx.microversion, 39)?;
    let changed = cloud.images.update(&viewer(caller)?, id_of(id)?, mutate).await;
    let image = changed.map_err(|error| match error {
        UpdateError::Rejected(fault) => fault,
        UpdateError::Image(error) => fault::image(error),
    })?;
    Ok(image.properties)
}

/// Sets items, leaving the others unchanged.
async fn merge_metadata(
    cloud: &Compute,
    (cx, caller, id): (&RequestCx, &Caller, &str),
    items: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Fault> {
    until(cx.microversion, 39)?;
    let existing = get(cloud, caller, id).await?.properties;
    let new = items.keys().filter(|name| !existing.contains_key(*name)).count();
    if new > 0 {
        check_items(cloud, caller, existing.len() + new).await?;
    }
    change(cloud, (cx, caller, id), |_| Ok(set_all(items))).await
}

fn set_all(all: &BTreeMap<String, String>) -> Vec<Change> {
    all.iter().map(|(name, value)| Change::SetProperty(name.clone(), value.clone())).collect()
}

/// `POST /images/{id}/metadata`: adds items, replacing those with the same keys.
async fn merge(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(Items { items }): Body<Items>,
) -> Result<Json<Value>, Fault> {
    let all = merge_metadata(&cloud, (&cx, &caller, &id), &items).await?;
    Ok(Json(json!({ "metadata": all })))
}

/// `PUT /images/{id}/metadata`: these and no others.
async fn replace(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(Items { items }): Body<Items>,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, 39)?;
    check_items(&cloud, &caller, items.len()).await?;
    let all = change(&cloud, (&cx, &caller, &id), |image| {
        let gone = image.properties.keys().filter(|name| !items.contains_key(*name));
        Ok(gone.cloned().map(Change::RemoveProperty).chain(set_all(&items)).collect())
    });
    Ok(Json(json!({ "metadata": all.await? })))
}

/// `GET /images/{id}/metadata/{key}`
async fn metadata_item(
    Call { cloud, cx, caller }: Call,
    Path((id, key)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, 39)?;
    let image = get(&cloud, &caller, &id).await?;
    let value = image.properties.get(&key).ok_or_else(no_item)?;
    Ok(Json(json!({ "meta": { key.as_str(): value } })))
}

/// `PUT /images/{id}/metadata/{key}`
async fn set(
    Call { cloud, cx, caller }: Call,
    Path((id, key)): Path<(String, String)>,
    Body(item): Body<Item>,
) -> Result<Json<Value>, Fault> {
    let items = item.named(&key)?;
    merge_metadata(&cloud, (&cx, &caller, &id), &items).await?;
    Ok(Json(json!({ "meta": items })))
}

/// `DELETE /images/{id}/metadata/{key}`
async fn remove(
    Call { cloud, cx, caller }: Call,
    Path((id, key)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    change(&cloud, (&cx, &caller, &id), |image| {
        if image.properties.contains_key(&key) { Ok(vec![Change::RemoveProperty(key.clone())]) } else { Err(no_item()) }
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

//! Server metadata: key-value pairs of short strings.

use std::collections::BTreeMap;

use api::{Body, Caller, Fault, Json, Path, RequestCx};
use http::StatusCode;
use serde_json::{Value, json};

use super::records::with_server;
use crate::common::Call;
use crate::metadata::{Item, Items, no_item};
use crate::{Compute, fault};

async fn change(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    id: &str,
    name: &'static str,
    change: impl Fn(&mut BTreeMap<String, String>),
) -> Result<BTreeMap<String, String>, Fault> {
    let (call, mut span) = cloud.open(cx, name, Some(id));
    let changed = cloud.servers.update_metadata(&call, caller, id, change).await;
    let server = span.note(changed).map_err(fault::accept)?;
    Ok(server.metadata)
}

/// `GET /servers/{id}/metadata`
pub(crate) async fn list(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let metadata = with_server(&cloud, &caller, &id, |_, server| Ok(server.metadata)).await?;
    Ok(Json(json!({ "metadata": metadata })))
}

/// `POST /servers/{id}/metadata`: adds items or overwrites those with the same keys.
pub(crate) async fn merge(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(Items { items }): Body<Items>,
) -> Result<Json<Value>, Fault> {
    let merge = |metadata: &mut BTreeMap<String, String>| metadata.extend(items.clone());
    let metadata = change(&cloud, &cx, &caller, &id, "POST /servers/{id}/metadata", merge).await?;
    Ok(Json(json!({ "metadata": metadata })))
}

/// `PUT /servers/{id}/metadata`: replaces all items.
pub(crate) async fn replace(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(Items { items }): Body<Items>,
) -> Result<Json<Value>, Fault> {
    let set = |metadata: &mut BTreeMap<String, String>| metadata.clone_from(&items);
    let metadata = change(&cloud, &cx, &caller, &id, "PUT /servers/{id}/metadata", set).await?;
    Ok(Json(json!({ "metadata": metadata })))
}

/// `GET /servers/{id}/metadata/{key}`
pub(crate) async fn show(
    Call { cloud, caller, .. }: Call,
    Path((id, key)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let metadata = with_server(&cloud, &caller, &id, |_, server| Ok(server.metadata)).await?;
    let value = metadata.get(&key).ok_or_else(no_item)?;
    Ok(Json(json!({ "meta": { key.as_str(): value } })))
}

/// `PUT /servers/{id}/metadata/{key}`
pub(crate) async fn set(
    Call { cloud, cx, caller }: Call,
    Path((id, key)): Path<(String, String)>,
    Body(item): Body<Item>,
) -> Result<Json<Value>, Fault> {
    let items = item.named(&key)?;
    let set = |metadata: &mut BTreeMap<String, String>| metadata.extend(items.clone());
    change(&cloud, &cx, &caller, &id, "PUT /servers/{id}/metadata/{key}", set).await?;
    Ok(Json(json!({ "meta": items })))
}

/// `DELETE /servers/{id}/metadata/{key}`
pub(crate) async fn remove(
    Call { cloud, cx, caller }: Call,
    Path((id, key)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    if !with_server(&cloud, &caller, &id, |_, server| Ok(server.metadata.contains_key(&key))).await? {
        return Err(no_item());
    }
    let remove_key = |metadata: &mut BTreeMap<String, String>| drop(metadata.remove(&key));
    change(&cloud, &cx, &caller, &id, "DELETE /servers/{id}/metadata/{key}", remove_key).await?;
    Ok(StatusCode::NO_CONTENT)
}

//! `/projects/{id}/tags`: project tags.

use std::sync::Arc;

use api::body::{IgnoredMembers, Set};
use api::{Body, Caller, Dialect, Fault, Json, Path, RequestCx, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::tags::TagChange;
use serde_json::{Value, json};

use crate::field_types::AnyText;
use crate::resource::base;
use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/projects/{project_id}/tags", list)
        .put("/projects/{project_id}/tags", replace)
        .delete("/projects/{project_id}/tags", clear)
        .get("/projects/{project_id}/tags/{tag}", has)
        .put("/projects/{project_id}/tags/{tag}", add)
        .delete("/projects/{project_id}/tags/{tag}", remove)
}

api::body! {
    /// The new, complete set of a project's tags.
    struct Tags {
        "tags" => tags: Set<AnyText>,
        "*" => _others: IgnoredMembers,
    }
}

async fn read(caller: &Caller, cloud: &Identity, id: &str) -> Result<Vec<String>, Fault> {
    let own = caller.project.as_ref().is_some_and(|project| project.id.as_str() == id);
    policy::reads_or(own, caller, "get_project_tag")?.node(cloud, id).await?;
    Ok(cloud.tags(id).await?)
}

async fn write(caller: &Caller, cloud: &Identity, id: &str, change: TagChange) -> Result<Vec<String>, Fault> {
    let action = "update_project_tags";
    policy::manages(caller, action)?.changeable_node(cloud, id, action).await?;
    Ok(cloud.change_tags(id, &change).await?)
}

fn response(cx: &RequestCx, id: &str, tags: &[String]) -> Json<Value> {
    let itself = format!("{}/projects/{id}/tags", base(cx));
    Json(json!({ "tags": tags, "links": { "self": itself, "next": null, "previous": null } }))
}

async fn list(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    Ok(response(&cx, &id, &read(&caller, &cloud, &id).await?))
}

async fn replace(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(Tags { tags, .. }): Body<Tags>,
) -> Result<Json<Value>, Fault> {
    Ok(response(&cx, &id, &write(&caller, &cloud, &id, TagChange::Set(tags)).await?))
}

async fn clear(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    write(&caller, &cloud, &id, TagChange::Set(Vec::new())).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn has(Call { caller, cloud, .. }: Call, Path((id, tag)): Path<(String, String)>) -> Result<StatusCode, Fault> {
    if read(&caller, &cloud, &id).await?.contains(&tag) {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(Fault::not_found(format!("Could not find project tag: {tag}.")))
    }
}

async fn add(Call { caller, cloud, .. }: Call, Path((id, tag)): Path<(String, String)>) -> Result<StatusCode, Fault> {
    write(&caller, &cloud, &id, TagChange::Add(tag)).await?;
    Ok(StatusCode::CREATED)
}

async fn remove(
    Call { caller, cloud, .. }: Call,
    Path((id, tag)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    write(&caller, &cloud, &id, TagChange::Remove(tag)).await?;
    Ok(StatusCode::NO_CONTENT)
}

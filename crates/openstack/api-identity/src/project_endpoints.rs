//! `/OS-EP-FILTER`: the endpoints in individual projects' catalogs. A project without associations sees all endpoints.

use std::sync::Arc;

use api::{Dialect, Fault, Json, Path, Routes};
use http::StatusCode;
use identity::Identity;
use identity::record::EndpointSelector;
use serde_json::{Value, json};

use crate::resource::base;
use crate::{Call, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/OS-EP-FILTER/endpoints/{endpoint_id}/projects", projects_of_endpoint)
        .get("/OS-EP-FILTER/projects/{project_id}/endpoints", endpoints)
        .put("/OS-EP-FILTER/projects/{project_id}/endpoints/{endpoint_id}", add_endpoint)
        .get("/OS-EP-FILTER/projects/{project_id}/endpoints/{endpoint_id}", has_endpoint)
        .delete("/OS-EP-FILTER/projects/{project_id}/endpoints/{endpoint_id}", remove_endpoint)
        .get("/OS-EP-FILTER/projects/{project_id}/endpoint_groups", groups)
        .get("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}/endpoints", endpoints_of_group)
        .get("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}/projects", projects_of_group)
        .put("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}/projects/{project_id}", add_group)
        .get("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}/projects/{project_id}", show_group)
        .delete("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}/projects/{project_id}", remove_group)
}

async fn projects_of_endpoint(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_projects_for_endpoint")?;
    let path = format!("/OS-EP-FILTER/endpoints/{id}/projects");
    list::page(&cx, &path, &[], cloud.projects_with(&EndpointSelector::Endpoint(id)).await?)
}

async fn endpoints(Call { caller, cx, cloud }: Call, Path(project): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_endpoints_for_project")?;
    let path = format!("/OS-EP-FILTER/projects/{project}/endpoints");
    list::page(&cx, &path, &[], cloud.region().translate(cloud.endpoints_of(&project).await)?)
}

async fn add_endpoint(
    Call { caller, cloud, .. }: Call,
    Path((project, id)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "add_endpoint_to_project")?;
    cloud.associate(&project, &EndpointSelector::Endpoint(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn has_endpoint(
    Call { caller, cloud, .. }: Call,
    Path((project, id)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::reader(&caller, "check_endpoint_in_project")?;
    cloud.require_association(&project, &EndpointSelector::Endpoint(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_endpoint(
    Call { caller, cloud, .. }: Call,
    Path((project, id)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "remove_endpoint_from_project")?;
    cloud.dissociate(&project, &EndpointSelector::Endpoint(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn groups(Call { caller, cx, cloud }: Call, Path(project): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_endpoint_groups_for_project")?;
    let path = format!("/OS-EP-FILTER/projects/{project}/endpoint_groups");
    list::page(&cx, &path, &[], cloud.region().translate(cloud.endpoint_groups_of(&project).await)?)
}

async fn endpoints_of_group(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_endpoints_associated_with_endpoint_group")?;
    let path = format!("/OS-EP-FILTER/endpoint_groups/{id}/endpoints");
    list::page(&cx, &path, &[], cloud.region().translate(cloud.endpoints_of_group(&id).await)?)
}

async fn projects_of_group(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_projects_associated_with_endpoint_group")?;
    let path = format!("/OS-EP-FILTER/endpoint_groups/{id}/projects");
    list::page(&cx, &path, &[], cloud.projects_with(&EndpointSelector::Group(id)).await?)
}

async fn add_group(
    Call { caller, cloud, .. }: Call,
    Path((id, project)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "add_endpoint_group_to_project")?;
    cloud.associate(&project, &EndpointSelector::Group(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn show_group(
    Call { caller, cx, cloud }: Call,
    Path((id, project)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_endpoint_group_in_project")?;
    cloud.require_association(&project, &EndpointSelector::Group(id.clone())).await?;
    let itself = format!("{}/OS-EP-FILTER/endpoint_groups/{id}/projects/{project}", base(&cx));
    Ok(Json(json!({ "project_endpoint_group": {
        "endpoint_group_id": id, "project_id": project, "links": { "self": itself },
    } })))
}

async fn remove_group(
    Call { caller, cloud, .. }: Call,
    Path((id, project)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "remove_endpoint_group_from_project")?;
    cloud.dissociate(&project, &EndpointSelector::Group(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

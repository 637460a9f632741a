//! `/auth/projects`, `/auth/domains` and `/auth/system`: the scopes available to the caller. The first two also have
//! older paths below `/OS-FEDERATION`.

use std::sync::Arc;

use api::{Dialect, Fault, Json, QueryParams, Routes};
use identity::Identity;
use serde_json::{Value, json};

use crate::resource::base;
use crate::{Call, domains, list, projects};

pub(super) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/auth/projects", projects)
        .get("/auth/domains", domains)
        .get("/auth/system", system)
        .get("/OS-FEDERATION/projects", projects)
        .get("/OS-FEDERATION/domains", domains)
}

async fn projects(
    Call { caller, cx, cloud }: Call,
    params: QueryParams<projects::Filters>,
) -> Result<Json<Value>, Fault> {
    let mut found = cloud.projects_of(caller.user_id.as_str()).await?;
    found.retain(|project| project.enabled && !project.deleting);
    list::from_items(&cx, "/auth/projects", &params, found)
}

async fn domains(
    Call { caller, cx, cloud }: Call,
    params: QueryParams<domains::Filters>,
) -> Result<Json<Value>, Fault> {
    let mut found = cloud.domains_of(caller.user_id.as_str()).await?;
    found.retain(|domain| domain.enabled && !domain.deleting);
    list::from_items(&cx, "/auth/domains", &params, found)
}

async fn system(Call { caller, cx, cloud }: Call) -> Result<Json<Value>, Fault> {
    let has = cloud.has_system_role(caller.user_id.as_str()).await?;
    let system = if has { json!([{ "all": true }]) } else { json!([]) };
    Ok(Json(json!({ "system": system, "links": { "self": format!("{}/auth/system", base(&cx)) } })))
}

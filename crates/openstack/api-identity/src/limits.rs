//! `/limits`: resource limits of individual projects and domains.
//!
//! For resources that this cloud counts, these are the compute and network quotas: a value set through either API
//! appears in both.

use std::sync::Arc;

use api::body::{List, OrNull, Text};
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use auth::{DomainId, ProjectId};
use http::StatusCode;
use identity::Identity;
use identity::ops::project_limits::{LimitFilter, NewLimit};
use identity::record::{Limit, LimitOwner, LimitScope, Project};
use serde_json::{Value, json};

use crate::field_types::{AnyText, ClearableText, Envelope};
use crate::params::{LIMIT, MARKER, SORT_DIR, SORT_KEY, get};
use crate::registered_limits::Amount;
use crate::resource::{Field, Resource, fields, non_empty, object, one};
use crate::{Call, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/limits", list)
        .post("/limits", create, Repeat::custom())
        .replay("/limits", replay_create)
        .get("/limits/model", model)
        .get("/limits/{limit_id}", show)
        .patch("/limits/{limit_id}", update)
        .delete("/limits/{limit_id}", delete)
}

fn project(owner: &LimitOwner) -> Option<&str> {
    match owner {
        LimitOwner::Project(id) => Some(id.as_str()),
        LimitOwner::Domain(_) => None,
    }
}

fn domain(owner: &LimitOwner) -> Option<&str> {
    match owner {
        LimitOwner::Project(_) => None,
        LimitOwner::Domain(id) => Some(id.as_str()),
    }
}

impl Resource for Limit {
    const ONE: &'static str = "limit";
    const MANY: &'static str = "limits";
    const FIELDS: &'static [&'static [Field<Limit>]] = &[fields![
        "id" => |it| it.id,
        "project_id" => |it| project(&it.owner),
        "domain_id" => |it| domain(&it.owner),
        "service_id" => |it| it.of.service,
        "region_id" => |it| it.of.region,
        "resource_name" => |it| it.of.resource,
        "resource_limit" => |it| it.limit,
        "description" => |it| non_empty(&it.description),
    ]];
}

/// Parameters of the list of limits.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("service_id", "The service."),
        Param::new("region_id", "The region."),
        Param::new("resource_name", "The resource name."),
        Param::new("project_id", "The project that the limit applies to."),
        Param::new("domain_id", "The domain that the limit applies to."),
        LIMIT,
        MARKER,
        SORT_KEY,
        SORT_DIR,
    ];
}

api::body! {
    /// A limit to create.
    struct CreateRequest {
        "service_id" => service: AnyText,
        /// If omitted, the limit applies to all regions.
        "region_id" => region: OrNull<AnyText>,
        /// The resource name, as defined by the service.
        "resource_name" => resource: Text<1, 255>,
        /// -1: unlimited.
        "resource_limit" => limit: Amount,
        /// Either this or `domain_id`.
        "project_id" => project: OrNull<AnyText>,
        "domain_id" => domain: OrNull<AnyText>,
        "description" => description: ClearableText,
    }
}

api::body! {
    /// Limits to create atomically.
    struct BulkCreateRequest {
        "limits" => limits: List<CreateRequest, 1>,
    }
}

api::body! {
    /// Changes to a limit.
    struct UpdateRequest in "limit" {
        "resource_limit" => limit: Option<Amount>,
        "description" => description: ClearableText,
    }
}

impl CreateRequest {
    fn read(self) -> Result<NewLimit, Fault> {
        let wrong = |name: &str| Fault::bad_request(format!("Invalid input for field '{name}': it is not an id"));
        let text = |id: Option<String>| id.filter(|id| !id.is_empty());
        let owner = match (text(self.project), text(self.domain)) {
            (Some(project), None) => LimitOwner::Project(project.parse().map_err(|_| wrong("project_id"))?),
            (None, Some(domain)) => LimitOwner::Domain(domain.parse().map_err(|_| wrong("domain_id"))?),
            (None, None) | (Some(_), Some(_)) => {
                return Err(Fault::bad_request("A limit needs either a project_id or a domain_id."));
            }
        };
        let of = LimitScope { service: self.service, region: text(self.region), resource: self.resource };
        Ok(NewLimit { owner, of, limit: self.limit, description: self.description.unwrap_or_default() })
    }
}

fn read(bulk: BulkCreateRequest) -> Result<Vec<NewLimit>, Fault> {
    bulk.limits.into_iter().map(CreateRequest::read).collect()
}

/// The limits that `caller` may see: all for administrators and services, otherwise those in its scope. `None`: no
/// limits.
fn visible(caller: &Caller) -> Option<LimitFilter> {
    if caller.is_admin() || caller.is_system() || caller.has_role("service") {
        return Some(LimitFilter::All);
    }
    match (&caller.project, &caller.domain) {
        (Some(project), _) => Some(LimitFilter::Of(LimitOwner::Project(project.id.clone()))),
        (None, Some((domain, _))) => Some(LimitFilter::Within(domain.clone())),
        (None, None) => None,
    }
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    let param = |name: &str| get(&params.pairs, name);
    // The limits of one owner are found without scanning all others.
    let filter = match (visible(&caller), param("project_id"), param("domain_id")) {
        (Some(LimitFilter::All), Some(project), None) => {
            project.parse::<ProjectId>().ok().map(|id| LimitFilter::Of(LimitOwner::Project(id)))
        }
        (Some(LimitFilter::All), None, Some(domain)) => {
            domain.parse::<DomainId>().ok().map(|id| LimitFilter::Of(LimitOwner::Domain(id)))
        }
        (filter, _, _) => filter,
    };
    let found = match filter {
        Some(filter) => cloud.region().translate(cloud.limits(&filter).await)?,
        None => Vec::new(),
    };
    list::from_items(&cx, "/limits", &params, found)
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let limit = cloud.region().translate(cloud.limit(&id).await)?;
    let is_visible = match visible(&caller) {
        None => false,
        Some(LimitFilter::All) => true,
        Some(LimitFilter::Of(owner)) => owner == limit.owner,
        Some(LimitFilter::Within(domain)) => match &limit.owner {
            LimitOwner::Domain(id) => *id == domain,
            LimitOwner::Project(id) => cloud.get::<Project>("project", id.as_str()).await?.domain == domain,
        },
    };
    // Another project's limit is reported as not found.
    if !is_visible {
        return Err(Fault::not_found(format!("Could not find limit: {id}.")));
    }
    Ok(one(&cx, &limit))
}

fn created_response(cx: &RequestCx, limits: &[Limit]) -> (StatusCode, Json<Value>) {
    let limits: Vec<_> = limits.iter().map(|limit| object(cx, limit)).collect();
    (StatusCode::CREATED, Json(json!({ Limit::MANY: limits })))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(bulk): Body<BulkCreateRequest>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_limits")?;
    let limits = cloud.create_limits(&cloud.region().translate(read(bulk)?)).await?;
    Ok(created_response(&cx, &cloud.region().translate(limits)))
}

/// Replays a completed `POST /limits`: returns the current limits.
async fn replay_create(
    Call { cx, cloud, .. }: Call,
    Body(bulk): Body<BulkCreateRequest>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let limits = cloud.created_limits(&cloud.region().translate(read(bulk)?)).await?;
    Ok(created_response(&cx, &cloud.region().translate(limits)))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_limit")?;
    Ok(one(&cx, &cloud.region().translate(cloud.update_limit(&id, changed.limit, changed.description).await)?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_limit")?;
    cloud.delete_limit(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn model(_caller: Caller) -> Json<Value> {
    let text = "A limit applies to one project or domain, regardless of the project hierarchy.";
    Json(json!({ "model": { "name": "flat", "description": text } }))
}

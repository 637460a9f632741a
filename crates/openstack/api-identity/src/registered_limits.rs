//! `/registered_limits`: the default resource limits of projects.
//!
//! For resources that this cloud counts, these are the default compute and network quotas. Others are only stored for
//! clients to read. Limits of individual projects and domains are in [`crate::limits`].

use std::sync::Arc;

use api::body::{Count, List, Nullable, OrNull, Text};
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, ReplayInfo, RequestCx, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::limits::LimitPatch;
use identity::record::{LimitScope, RegisteredLimit};
use serde_json::{Value, json};
use store::Record;

use crate::field_types::{AnyText, ClearableText, Envelope};
use crate::params::{LIMIT, MARKER, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Resource, fields, non_empty, object, one};
use crate::{Call, fresh_id, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/registered_limits", list)
        .post("/registered_limits", create, Repeat::creates_custom(RegisteredLimit::TABLE))
        .replay("/registered_limits", replay_create)
        .get("/registered_limits/{registered_limit_id}", show)
        .patch("/registered_limits/{registered_limit_id}", update)
        .delete("/registered_limits/{registered_limit_id}", delete)
}

impl Resource for RegisteredLimit {
    const ONE: &'static str = "registered_limit";
    const MANY: &'static str = "registered_limits";
    const FIELDS: &'static [&'static [Field<RegisteredLimit>]] = &[fields![
        "id" => |it| it.id,
        "service_id" => |it| it.of.service,
        "region_id" => |it| it.of.region,
        "resource_name" => |it| it.of.resource,
        "default_limit" => |it| it.default_limit,
        "description" => |it| non_empty(&it.description),
    ]];
}

/// Parameters of the list of registered limits.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("service_id", "The service."),
        Param::new("region_id", "The region."),
        Param::new("resource_name", "The resource name."),
        LIMIT,
        MARKER,
        SORT_KEY,
        SORT_DIR,
    ];
}

/// A limit; -1: unlimited.
pub(crate) type Amount = Count<-1, { i32::MAX as i64 }>;

api::body! {
    /// A registered limit to create.
    struct CreateRequest {
        "service_id" => service: AnyText,
        /// If omitted, the limit applies to all regions.
        "region_id" => region: OrNull<AnyText>,
        /// The resource name, as defined by the service.
        "resource_name" => resource: Text<1, 255>,
        /// -1: unlimited.
        "default_limit" => default_limit: Amount,
        "description" => description: ClearableText,
    }
}

api::body! {
    /// Registered limits to create atomically.
    struct BulkCreateRequest {
        "registered_limits" => limits: List<CreateRequest, 1>,
    }
}

api::body! {
    /// Changes to a registered limit.
    struct UpdateRequest in "registered_limit" {
        "service_id" => service: Option<AnyText>,
        "region_id" => region: Nullable<AnyText>,
        "resource_name" => resource: Option<Text<1, 255>>,
        "default_limit" => default_limit: Option<Amount>,
        "description" => description: ClearableText,
    }
}

async fn list(Call { cx, cloud, .. }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    list::from_items(&cx, "/registered_limits", &params, cloud.region().translate(cloud.registered_limits().await)?)
}

async fn show(Call { cx, cloud, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    Ok(one(&cx, &cloud.region().translate(cloud.registered_limit(&id).await)?))
}

fn created_response(cx: &RequestCx, limits: &[RegisteredLimit]) -> (StatusCode, Json<Value>) {
    let limits: Vec<_> = limits.iter().map(|limit| object(cx, limit)).collect();
    (StatusCode::CREATED, Json(json!({ RegisteredLimit::MANY: limits })))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(BulkCreateRequest { limits }): Body<BulkCreateRequest>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_registered_limits")?;
    let limit = |new: CreateRequest| RegisteredLimit {
        id: fresh_id(&cloud),
        of: LimitScope { service: new.service, region: new.region, resource: new.resource },
        default_limit: new.default_limit,
        description: new.description.unwrap_or_default(),
    };
    let limits: Vec<_> = limits.into_iter().map(limit).collect();
    cloud.create_registered_limits(&cloud.region().translate(limits.clone())).await?;
    Ok(created_response(&cx, &limits))
}

/// Replays a completed `POST /registered_limits`: returns the current limits.
async fn replay_create(Call { cx, cloud, .. }: Call, before: ReplayInfo) -> Result<(StatusCode, Json<Value>), Fault> {
    let mut limits = Vec::new();
    for id in before.ids() {
        limits.push(cloud.region().translate(cloud.registered_limit(id).await)?);
    }
    Ok(created_response(&cx, &limits))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_registered_limit")?;
    let UpdateRequest { service, region, resource, default_limit, description } = changed;
    let region = cloud.region().translate(region);
    let patch = LimitPatch { service, region, resource, default_limit, description };
    Ok(one(&cx, &cloud.region().translate(cloud.update_registered_limit(&id, &patch).await)?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_registered_limit")?;
    cloud.delete_registered_limit(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

//! `/regions`.

use std::sync::Arc;

use api::body::{Nullable, OrNull, Rest};
use api::{Body, Dialect, Fault, IdempotentId, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use http::StatusCode;
use identity::Identity;
use identity::record::{Extra, Region};
use serde_json::Value;

use crate::field_types::{AnyText, ClearableText, Envelope};

use crate::params::{LIMIT, MARKER, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Object, Resource, check_unchanged, created, extra_members, fields, one};
use crate::{Call, fresh_id, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/regions", list)
        .post("/regions", create, Repeat::custom())
        .replay("/regions", replay_create)
        .get("/regions/{region_id}", show)
        .put("/regions/{region_id}", put)
        .patch("/regions/{region_id}", update)
        .delete("/regions/{region_id}", delete)
}

impl Resource for Region {
    const ONE: &'static str = "region";
    const MANY: &'static str = "regions";
    const FIELDS: &'static [&'static [Field<Region>]] = &[fields![
        "id" => |it| it.id,
        "description" => |it| it.description,
        "parent_region_id" => |it| it.parent,
    ]];

    fn extra_attributes(&self) -> Object {
        self.extra.members()
    }
}

/// Parameters of the list of regions.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] =
        &[Param::new("parent_region_id", "The parent region."), LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

api::body! {
    /// A region, or changes to one.
    struct Fields in "region" {
        /// 1 to 255 characters. Generated if omitted. Immutable.
        "id" => id: OrNull<AnyText>,
        "description" => description: ClearableText,
        /// The parent region; null: none.
        "parent_region_id" => parent: Nullable<AnyText>,
        "*" => extra: Rest,
    }
}

async fn list(Call { cx, cloud, .. }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    list::from_items(&cx, "/regions", &params, cloud.region().translate(cloud.all::<Region>().await?))
}

async fn find(cloud: &Identity, id: String) -> Result<Region, identity::Error> {
    let name = cloud.region();
    name.translate(cloud.get::<Region>("region", &name.translate(id)).await)
}

async fn show(Call { cx, cloud, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    Ok(one(&cx, &find(&cloud, id).await?))
}

/// The id of a new region. A generated id is derived from the idempotency key, if any, so that [`replay_create`] finds
/// the region.
fn id_for(cloud: &Identity, fields: &Fields, key: IdempotentId) -> String {
    let generated = || key.0.map_or_else(|| fresh_id(cloud), |key| key.simple().to_string());
    fields.id.clone().filter(|id| !id.is_empty()).unwrap_or_else(generated)
}

async fn create_with_id(
    cx: &RequestCx,
    cloud: &Identity,
    id: String,
    fields: Fields,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let region = Region {
        id,
        description: fields.description.unwrap_or_default(),
        parent: fields.parent.flatten(),
        extra: Extra::new(extra_members::<Region>(fields.extra)),
    };
    let name = cloud.region();
    let stored = cloud.create_region(name.translate(region)).await;
    Ok(created(cx, &name.translate(stored)?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    key: IdempotentId,
    Body(region): Body<Envelope<Fields>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_region")?;
    create_with_id(&cx, &cloud, id_for(&cloud, &region, key), region).await
}

/// Replays a completed `POST /regions`: returns the current region.
async fn replay_create(
    Call { cx, cloud, .. }: Call,
    key: IdempotentId,
    Body(region): Body<Envelope<Fields>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    Ok(created(&cx, &find(&cloud, id_for(&cloud, &region, key)).await?))
}

async fn put(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(region): Body<Envelope<Fields>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_region")?;
    if region.id.as_ref().is_some_and(|other| *other != id) {
        return Err(Fault::bad_request("The id in the body is not the one in the path."));
    }
    create_with_id(&cx, &cloud, id, region).await
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(region): Body<Envelope<Fields>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_region")?;
    check_unchanged("Region ID", region.id.as_deref(), Some(&id))?;
    let extra = extra_members::<Region>(region.extra);
    let name = cloud.region();
    let stored =
        cloud.update_region(&name.translate(id), region.description, name.translate(region.parent), &extra).await;
    Ok(one(&cx, &name.translate(stored)?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_region")?;
    let region = find(&cloud, id).await?;
    cloud.delete_region(&cloud.region().translate(region.id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

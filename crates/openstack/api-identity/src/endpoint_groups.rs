//! `/OS-EP-FILTER/endpoint_groups`: sets of endpoints selected by a filter. Their project associations are in
//! [`crate::project_endpoints`].

use std::sync::Arc;

use api::body::{Nullable, Text};
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::filters::GroupPatch;
use identity::record::{EndpointFilter, EndpointGroup};
use serde_json::{Map, Value, json};
use store::Record;

use crate::endpoints::interface;
use crate::field_types::{AnyText, ClearableText, Envelope};

use crate::params::{LIMIT, MARKER, NAME, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Resource, created, fields, non_empty, one};
use crate::{Call, fresh_id, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/OS-EP-FILTER/endpoint_groups", list)
        .post("/OS-EP-FILTER/endpoint_groups", create, Repeat::creates(EndpointGroup::TABLE, StatusCode::CREATED))
        .get("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}", show)
        .patch("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}", update)
        .delete("/OS-EP-FILTER/endpoint_groups/{endpoint_group_id}", delete)
}

impl Resource for EndpointGroup {
    const ONE: &'static str = "endpoint_group";
    const MANY: &'static str = "endpoint_groups";
    const EXTENSION: &'static str = "/OS-EP-FILTER";
    const FIELDS: &'static [&'static [Field<EndpointGroup>]] = &[fields![
        "id" => |it| it.id,
        "name" => |it| it.name,
        "description" => |it| non_empty(&it.description),
        "filters" => |it| filter_json(&it.filter),
    ]];
}

fn filter_json(filter: &EndpointFilter) -> Map<String, Value> {
    let service = filter.service.as_ref().map(|id| json!(id));
    let region = filter.region.as_ref().map(|id| json!(id));
    let interface = filter.interface.map(|interface| json!(interface.as_str()));
    let all = [("service_id", service), ("region_id", region), ("interface", interface)];
    all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// Parameters of the list of endpoint groups.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[NAME, LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

api::body! {
    /// The criteria that select a group's endpoints.
    struct Criteria {
        "service_id" => service: Option<AnyText>,
        /// null: endpoints without a region.
        "region_id" => region: Nullable<AnyText>,
        /// `public`, `internal` or `admin`.
        "interface" => interface: Option<AnyText>,
    }
}

api::body! {
    /// An endpoint group to create.
    struct CreateRequest in "endpoint_group" {
        "name" => name: Text<1, 255>,
        "description" => description: ClearableText,
        /// At least one criterion.
        "filters" => filter: Criteria,
    }
}

api::body! {
    /// Changes to an endpoint group.
    struct UpdateRequest in "endpoint_group" {
        "name" => name: Option<Text<1, 255>>,
        "description" => description: ClearableText,
        /// Replaces all criteria.
        "filters" => filter: Option<Criteria>,
    }
}

fn filter(criteria: Criteria) -> Result<EndpointFilter, Fault> {
    let Criteria { service, region, interface: kind } = criteria;
    Ok(EndpointFilter { service, region, interface: kind.as_deref().map(interface).transpose()? })
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_endpoint_groups")?;
    list::from_items(
        &cx,
        "/OS-EP-FILTER/endpoint_groups",
        &params,
        cloud.region().translate(cloud.all::<EndpointGroup>().await?),
    )
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_endpoint_group")?;
    Ok(one(&cx, &cloud.region().translate(cloud.get::<EndpointGroup>("endpoint group", &id).await)?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_endpoint_group")?;
    let group = EndpointGroup {
        id: fresh_id(&cloud),
        name: new.name,
        description: new.description.unwrap_or_default(),
        filter: cloud.region().translate(filter(new.filter)?),
    };
    Ok(created(&cx, &cloud.region().translate(cloud.create_endpoint_group(group).await)?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_endpoint_group")?;
    let UpdateRequest { name, description, filter: criteria } = changed;
    let patch = GroupPatch { name, description, filter: cloud.region().translate(criteria.map(filter).transpose()?) };
    Ok(one(&cx, &cloud.region().translate(cloud.update_endpoint_group(&id, &patch).await)?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_endpoint_group")?;
    cloud.delete_endpoint_group(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

//! `/endpoints`: the addresses of services.

use std::sync::Arc;

use api::body::{Flag, Nullable, OrNull, Rest};
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::catalog::EndpointPatch;
use identity::record::{Endpoint, Extra, Interface, Service};
use serde_json::{Value, json};
use store::Record;

use crate::field_types::{AnyText, Envelope};

use crate::params::{LIMIT, MARKER, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Object, Resource, check_unchanged, created, extra_members, fields, one};
use crate::{Call, fresh_id, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/endpoints", list)
        .post("/endpoints", create, Repeat::creates(Endpoint::TABLE, StatusCode::CREATED))
        .get("/endpoints/{endpoint_id}", show)
        .patch("/endpoints/{endpoint_id}", update)
        .delete("/endpoints/{endpoint_id}", delete)
}

impl Resource for Endpoint {
    const ONE: &'static str = "endpoint";
    const MANY: &'static str = "endpoints";
    const FIELDS: &'static [&'static [Field<Endpoint>]] = &[fields![
        "id" => |it| it.id,
        "service_id" => |it| it.service,
        "region_id" => |it| it.region,
        "region" => |it| it.region,
        "interface" => |it| it.interface.as_str(),
        "url" => |it| it.url,
        "enabled" => |it| it.enabled,
    ]];

    fn extra_attributes(&self) -> Object {
        self.extra.members()
    }

    /// Shows the same URL as the catalog.
    fn complete(&self, cx: &RequestCx, object: &mut Object) {
        object.insert("url".to_owned(), json!(self.url_at(&cx.platform.public_url)));
    }
}

/// Parameters of the list of endpoints.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("interface", "`public`, `internal` or `admin`."),
        Param::new("service_id", "The service."),
        Param::new("region_id", "The region."),
        Param::new("region", "The old name of `region_id`."),
        LIMIT,
        MARKER,
        SORT_KEY,
        SORT_DIR,
    ];
}

api::body! {
    /// An endpoint to create.
    struct CreateRequest in "endpoint" {
        "service_id" => service: AnyText,
        /// `public`, `internal` or `admin`.
        "interface" => interface: AnyText,
        /// `$(public_endpoint)s` is a placeholder for the address at which the client reached the API.
        "url" => url: AnyText,
        /// The region is created if it does not exist.
        "region_id" => region: OrNull<AnyText>,
        /// The old name of `region_id`.
        "region" => old_region: OrNull<AnyText>,
        /// Whether the catalog shows it.
        "enabled" => enabled: OrNull<Flag>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to an endpoint.
    struct UpdateRequest in "endpoint" {
        /// Immutable; must match if present.
        "id" => id: OrNull<AnyText>,
        "service_id" => service: OrNull<AnyText>,
        /// `public`, `internal` or `admin`.
        "interface" => interface: OrNull<AnyText>,
        "url" => url: OrNull<AnyText>,
        /// The region is created if it does not exist; null: none.
        "region_id" => region: Nullable<AnyText>,
        /// The old name of `region_id`.
        "region" => old_region: Nullable<AnyText>,
        /// Whether the catalog shows it.
        "enabled" => enabled: OrNull<Flag>,
        "*" => extra: Rest,
    }
}

pub(crate) fn interface(text: &str) -> Result<Interface, Fault> {
    text.parse().map_err(|error| Fault::bad_request(format!("Invalid input for field 'interface': {error}")))
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_endpoints")?;
    let hidden = identity::ops::key_manager::find_hidden(&cloud.all::<Service>().await?);
    let mut endpoints = cloud.all::<Endpoint>().await?;
    endpoints.retain(|endpoint| hidden.as_ref() != Some(&endpoint.service));
    list::from_items(&cx, "/endpoints", &params, cloud.region().translate(endpoints))
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_endpoint")?;
    Ok(one(&cx, &cloud.region().translate(cloud.get::<Endpoint>("endpoint", &id).await)?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_endpoint")?;
    if cloud.all::<Service>().await?.iter().all(|service| service.id != new.service) {
        return Err(Fault::bad_request(format!("Endpoint validation failed: no service {:.64}.", new.service)));
    }
    let endpoint = Endpoint {
        id: fresh_id(&cloud),
        service: new.service,
        region: cloud.region().translate(new.region.or(new.old_region)),
        interface: interface(&new.interface)?,
        url: new.url,
        enabled: new.enabled.unwrap_or(true),
        extra: Extra::new(extra_members::<Endpoint>(new.extra)),
    };
    Ok(created(&cx, &cloud.region().translate(cloud.create_endpoint(endpoint).await)?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_endpoint")?;
    check_unchanged("Endpoint ID", changed.id.as_deref(), Some(&id))?;
    // A client that sends back the expanded URL does not intend to change it.
    let shown = cloud.get::<Endpoint>("endpoint", &id).await?.url_at(&cx.platform.public_url);
    let patch = EndpointPatch {
        service: changed.service,
        region: cloud.region().translate(changed.region.or(changed.old_region)),
        interface: changed.interface.as_deref().map(interface).transpose()?,
        url: changed.url.filter(|url| *url != shown),
        enabled: changed.enabled,
        extra: extra_members::<Endpoint>(changed.extra),
    };
    Ok(one(&cx, &cloud.region().translate(cloud.update_endpoint(&id, &patch).await)?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_endpoint")?;
    cloud.delete_endpoint(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

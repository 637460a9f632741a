//! `/services`: the APIs in the catalog.

use std::sync::Arc;

use api::body::{Flag, OrNull, Rest};
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::catalog::ServicePatch;
use identity::record::{Extra, Service};
use serde_json::Value;
use store::Record;

use crate::field_types::{AnyText, ClearableText, Envelope};
use crate::list;
use crate::params::{ENABLED, LIMIT, MARKER, NAME, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Object, Resource, check_unchanged, created, extra_members, fields, one};
use crate::{Call, fresh_id, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/services", list)
        .post("/services", create, Repeat::creates(Service::TABLE, StatusCode::CREATED))
        .get("/services/{service_id}", show)
        .patch("/services/{service_id}", update)
        .delete("/services/{service_id}", delete)
}

impl Resource for Service {
    const ONE: &'static str = "service";
    const MANY: &'static str = "services";
    const FIELDS: &'static [&'static [Field<Service>]] = &[fields![
        "id" => |it| it.id,
        "type" => |it| it.kind,
        "name" => |it| it.name,
        "description" => |it| it.description,
        "enabled" => |it| it.enabled,
    ]];

    fn extra_attributes(&self) -> Object {
        self.extra.members()
    }
}

/// Parameters of the list of services.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("type", "The type: `compute`, `network` and the like."),
        NAME,
        ENABLED,
        LIMIT,
        MARKER,
        SORT_KEY,
        SORT_DIR,
    ];
}

api::body! {
    /// A service to create.
    struct CreateRequest in "service" {
        /// `compute`, `network` and the like: 1 to 255 bytes.
        "type" => kind: AnyText,
        "name" => name: ClearableText,
        "description" => description: ClearableText,
        /// Whether the catalog shows it.
        "enabled" => enabled: OrNull<Flag>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to a service.
    struct UpdateRequest in "service" {
        /// Immutable; must match if present.
        "id" => id: OrNull<AnyText>,
        "type" => kind: OrNull<AnyText>,
        "name" => name: ClearableText,
        "description" => description: ClearableText,
        /// Whether the catalog shows it.
        "enabled" => enabled: OrNull<Flag>,
        "*" => extra: Rest,
    }
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_services")?;
    let mut services = cloud.all::<Service>().await?;
    // Clients find a service by its type, and fail if two have it.
    let hidden = identity::ops::key_manager::find_hidden(&services);
    services.retain(|service| hidden.as_ref() != Some(&service.id));
    list::from_items(&cx, "/services", &params, services)
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_service")?;
    Ok(one(&cx, &cloud.get::<Service>("service", &id).await?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_service")?;
    let service = Service {
        id: fresh_id(&cloud),
        kind: new.kind,
        name: new.name.unwrap_or_default(),
        description: new.description.unwrap_or_default(),
        enabled: new.enabled.unwrap_or(true),
        extra: Extra::new(extra_members::<Service>(new.extra)),
    };
    Ok(created(&cx, &cloud.create_service(service).await?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_service")?;
    check_unchanged("Service ID", changed.id.as_deref(), Some(&id))?;
    let UpdateRequest { kind, name, description, enabled, extra, .. } = changed;
    let patch = ServicePatch { kind, name, description, enabled, extra: extra_members::<Service>(extra) };
    Ok(one(&cx, &cloud.update_service(&id, &patch).await?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_service")?;
    cloud.delete_service(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

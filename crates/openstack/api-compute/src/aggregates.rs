//! Host aggregates, optionally exposed as availability zones.

use std::sync::Arc;

use api::body::{ByName, Name, Nullable, OrNull, Text};
use api::time::iso_micro;
use api::{
    Body, Caller, Dialect, Fault, Json, Microversion, One, Path, Repeat, ReplayPath, RequestCx, Routes, Support,
};
use http::StatusCode;
use nodes::aggregate::{self, Aggregate, AggregateChange};
use serde_json::{Value, json};
use store::Record;

use crate::body_types::ZoneName;
use crate::common::{self, Call, since};
use crate::{Compute, fault};

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-aggregates", list)
        .post("/os-aggregates", create, Repeat::creates(Aggregate::TABLE, StatusCode::OK))
        .get("/os-aggregates/{id}", show)
        .put("/os-aggregates/{id}", update)
        .delete("/os-aggregates/{id}", delete)
        .post("/os-aggregates/{id}/action", run_action, Repeat::updates(ReplayPath::Parent))
        .post("/os-aggregates/{id}/images", cache_images, Repeat::harmless())
        .is(Support::Refused)
}

fn shown(aggregate: &Aggregate, version: Microversion) -> Value {
    let mut metadata = aggregate.metadata.clone();
    if let Some(zone) = &aggregate.zone {
        metadata.insert("availability_zone".into(), zone.clone());
    }
    let mut out = json!({
        "id": aggregate.id,
        "name": aggregate.name,
        "availability_zone": aggregate.zone,
        "hosts": aggregate.hosts,
        "metadata": metadata,
        "created_at": iso_micro(aggregate.created),
        "updated_at": aggregate.updated.map(iso_micro),
        "deleted_at": null,
        "deleted": false,
    });
    if version.at_least(2, 41) {
        out["uuid"] = Value::from(aggregate.uuid.to_string());
    }
    out
}

api::body! {
    /// An aggregate to create.
    struct NewAggregate in "aggregate" {
        "name" => name: Name,
        /// The availability zone that its hosts are in.
        "availability_zone" => zone: OrNull<ZoneName>,
    }
}

api::body! {
    /// Changes to an aggregate.
    struct AggregateUpdate in "aggregate" {
        "name" => name: Option<Name>,
        /// null: none.
        "availability_zone" => zone: Nullable<ZoneName>,
    }
}

api::body! {
    /// A host by its name.
    struct Host {
        "host" => name: Text<1, 255>,
    }
}

api::body! {
    /// Changes to the metadata of an aggregate.
    struct Metadata {
        /// null: the item is removed.
        "metadata" => changes: ByName<OrNull<Text<0, 255>>, 255>,
    }
}

api::body! {
    /// An action on an aggregate: exactly one member.
    struct Action {
        "add_host" => added: Option<Host>,
        "remove_host" => removed: Option<Host>,
        "set_metadata" => metadata: Option<Metadata>,
    }
}

/// `GET /os-aggregates`
async fn list(Call { cloud, cx, caller }: Call) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-aggregates:index")?;
    let found = cloud.view.read(|reader| {
        let all = reader.all::<Aggregate>().map(|found| found.map(|(aggregate, _)| shown(&aggregate, cx.microversion)));
        all.collect::<Result<Vec<_>, _>>()
    });
    Ok(Json(json!({ "aggregates": found.await?? })))
}

/// `POST /os-aggregates`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(NewAggregate { name, zone }): Body<One<NewAggregate>>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-aggregates:create")?;
    let (call, mut span) = cloud.open(&cx, "POST /os-aggregates", None);
    let created = cloud.hosts.create_aggregate(&call, &name, zone.as_deref()).await;
    let created = span.note(created).map_err(fault::host)?;
    let mut out = shown(&created, cx.microversion);
    // Nova's response to this request has neither.
    if let Value::Object(members) = &mut out {
        members.remove("hosts");
        members.remove("metadata");
    }
    Ok(Json(json!({ "aggregate": out })))
}

/// `GET /os-aggregates/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-aggregates:show")?;
    let found = cloud.view.read(|reader| aggregate::required(reader, &id)).await?;
    let (aggregate, _) = found.map_err(fault::host)?;
    Ok(Json(json!({ "aggregate": shown(&aggregate, cx.microversion) })))
}

async fn change(
    cloud: &Compute,
    cx: &RequestCx,
    id: &str,
    name: &'static str,
    changes: &[AggregateChange],
) -> Result<Json<Value>, Fault> {
    let (call, mut span) = cloud.open(cx, name, Some(id));
    let changed = span.note(cloud.hosts.change_aggregate(&call, id, changes).await).map_err(fault::host)?;
    Ok(Json(json!({ "aggregate": shown(&changed, cx.microversion) })))
}

/// `PUT /os-aggregates/{id}`
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(AggregateUpdate { name, zone }): Body<One<AggregateUpdate>>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-aggregates:update")?;
    let changes = name.map(AggregateChange::Name).into_iter().chain(zone.map(AggregateChange::Zone));
    let changes: Vec<AggregateChange> = changes.collect();
    if changes.is_empty() {
        return Err(Fault::bad_request("Invalid input for field/attribute aggregate: a name or a zone is expected"));
    }
    change(&cloud, &cx, &id, "PUT /os-aggregates/{id}", &changes).await
}

/// `DELETE /os-aggregates/{id}`
async fn delete(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<(), Fault> {
    common::admin(&caller, "os_compute_api:os-aggregates:delete")?;
    let (call, mut span) = cloud.open(&cx, "DELETE /os-aggregates/{id}", Some(&id));
    span.note(cloud.hosts.delete_aggregate(&call, &id).await).map_err(fault::host)
}

/// `POST /os-aggregates/{id}/action`
async fn run_action(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(action): Body<Action>,
) -> Result<Json<Value>, Fault> {
    let (verb, wanted) = match (action.added, action.removed, action.metadata) {
        (Some(host), None, None) => ("add_host", AggregateChange::AddHost(host.name)),
        (None, Some(host), None) => ("remove_host", AggregateChange::RemoveHost(host.name)),
        (None, None, Some(metadata)) => ("set_metadata", AggregateChange::Metadata(metadata.changes)),
        _ => return Err(Fault::bad_request("Malformed request body: exactly one action is expected")),
    };
    common::admin(&caller, &format!("os_compute_api:os-aggregates:{verb}"))?;
    change(&cloud, &cx, &id, "POST /os-aggregates/{id}/action", &[wanted]).await
}

/// `POST /os-aggregates/{id}/images`
async fn cache_images(cx: RequestCx, caller: Caller) -> Result<(), Fault> {
    since(cx.microversion, 81)?;
    common::admin(&caller, "compute:aggregates:images")?;
    Err(fault::not_yet("pre-cache images on hosts"))
}

//! The quotas of projects.

use std::collections::BTreeMap;

use api::body::{Count, Nullable};
use api::{Body, Dialect, Fault, Json, One, Param, Parameters, QueryParams, Routes};
use balancers::{ObjectKind, Quota, quota};
use http::StatusCode;
use networks::ProjectId;
use serde_json::{Value, json};

use crate::call::{Call, LoadBalancing};
use crate::fault::fault;
use crate::object::Object;

pub(crate) fn routes() -> Routes<LoadBalancing> {
    Routes::new(Dialect::Octavia)
        .get("/lbaas/quotas", list)
        .get("/lbaas/quotas/defaults", defaults)
        .get("/lbaas/quotas/{project}", show)
        .put("/lbaas/quotas/{project}", update)
        .delete("/lbaas/quotas/{project}", reset)
        .get("/lbaas/quotas/{project}/default", project_defaults)
        // gophercloud omits the prefix.
        .get("/quotas/{project}", show)
        .put("/quotas/{project}", update)
        .delete("/quotas/{project}", reset)
}

/// All limits, of which two have a second spelling. -1 is unlimited.
fn limits(limit: impl Fn(ObjectKind) -> Option<u64>) -> Object {
    let names = ObjectKind::ALL.map(|kind| (kind.name(), kind));
    let names =
        names.into_iter().chain([("loadbalancer", ObjectKind::Balancer), ("healthmonitor", ObjectKind::Monitor)]);
    names.map(|(name, kind)| (name.to_owned(), limit(kind).map_or(json!(-1), Value::from))).collect()
}

fn object(quota: &Quota) -> Object {
    let mut object = limits(|kind| quota.limit(kind));
    object.insert("project_id".to_owned(), quota.project.as_str().into());
    object
}

/// The project in the path: the caller's own, or any for an administrator.
fn project(call: &Call) -> Result<ProjectId, Fault> {
    let project = call.params.first().and_then(|text| text.parse::<ProjectId>().ok());
    let project = project.ok_or_else(|| Fault::not_found("There is no such project."))?;
    if call.requester.owns(&project) {
        Ok(project)
    } else {
        Err(Fault::forbidden("Only an administrator may access the quotas of another project."))
    }
}

struct ListParams;

impl Parameters for ListParams {
    const ALL: &'static [Param] = &[
        Param::new("project_id", "Only this project's."),
        Param::ignored("limit", "all quotas are in one response."),
        Param::ignored("marker", "all quotas are in one response."),
        Param::ignored("fields", "quotas are shown in full."),
    ];
}

/// `GET /lbaas/quotas`: the visible quotas that were set.
async fn list(call: Call, query: QueryParams<ListParams>) -> Result<Json<Value>, Fault> {
    let named = query.pairs.iter().find(|(name, _)| name == "project_id").map(|(_, project)| project.as_str());
    let own = (!call.requester.admin).then(|| call.requester.project.as_str());
    let found = call.read(|reader| {
        Ok(match own.or(named) {
            Some(project) => Vec::from_iter(reader.get_by_text::<Quota>(&project)?),
            None => reader.all::<Quota>().collect::<Result<_, _>>()?,
        })
    });
    let found = found.await?;
    let wanted = found.iter().filter(|(quota, _)| named.is_none_or(|project| project == quota.project.as_str()));
    let quotas: Vec<Object> = wanted.map(|(quota, _)| object(quota)).collect();
    Ok(Json(json!({ "quotas": quotas, "quotas_links": [] })))
}

async fn defaults(_: Call) -> Json<Value> {
    Json(json!({ "quota": limits(quota::default_limit) }))
}

async fn project_defaults(call: Call) -> Result<Json<Value>, Fault> {
    project(&call)?;
    Ok(defaults(call).await)
}

async fn show(call: Call) -> Result<Json<Value>, Fault> {
    let project = project(&call)?;
    let quota = call.read(|reader| Ok(quota::of(reader, &project)?)).await?;
    Ok(Json(json!({ "quota": object(&quota) })))
}

/// A limit; -1: unlimited; null: the default.
type Limit = Nullable<Count<-1, 2_000_000_000>>;

api::body! {
    /// The limits of a project. -1 is unlimited, and null restores the default.
    struct Limits in "quota" {
        "loadbalancer" => balancers: Limit,
        /// The old name of `loadbalancer`.
        "load_balancer" => old_balancers: Limit,
        "listener" => listeners: Limit,
        "pool" => pools: Limit,
        "member" => members: Limit,
        "healthmonitor" => monitors: Limit,
        /// The old name of `healthmonitor`.
        "health_monitor" => old_monitors: Limit,
        "l7policy" => policies: Limit,
        "l7rule" => rules: Limit,
    }
}

async fn update(call: Call, Body(body): Body<One<Limits>>) -> Result<(StatusCode, Json<Value>), Fault> {
    let project = project(&call)?;
    call.caller.require_admin()?;
    let given = [
        (ObjectKind::Balancer, body.balancers.or(body.old_balancers)),
        (ObjectKind::Listener, body.listeners),
        (ObjectKind::Pool, body.pools),
        (ObjectKind::Member, body.members),
        (ObjectKind::Monitor, body.monitors.or(body.old_monitors)),
        (ObjectKind::L7Policy, body.policies),
        (ObjectKind::L7Rule, body.rules),
    ];
    let changes: BTreeMap<_, _> = given
        .into_iter()
        .filter_map(|(kind, limit)| Some((kind, limit?.map(|most| u64::try_from(most).ok()))))
        .collect();
    let (cx, _span) = call.open("set load balancer quota");
    let set = call.service().decide(&cx, |reader, txn| Ok(quota::set(reader, txn, &project, &changes)?));
    let quota = set.await.map_err(fault)?;
    Ok((StatusCode::ACCEPTED, Json(json!({ "quota": object(&quota) }))))
}

async fn reset(call: Call) -> Result<StatusCode, Fault> {
    let project = project(&call)?;
    call.caller.require_admin()?;
    let (cx, _span) = call.open("reset load balancer quota");
    let reset = call.service().decide(&cx, |reader, txn| {
        quota::reset(reader, txn, &project);
        Ok(())
    });
    reset.await.map_err(fault)?;
    Ok(StatusCode::ACCEPTED)
}

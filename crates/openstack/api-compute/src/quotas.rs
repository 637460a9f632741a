//! Limits and quotas.

mod absolute;
mod classes;
mod limits;

use std::sync::Arc;

use ::servers::accept::limits::used;
use api::{
    Body, Caller, Dialect, Fault, Json, Microversion, One, Param, Parameters, Path, QueryParams, RequestCx, Routes,
};
use auth::ProjectId;
use http::StatusCode;
use identity::record::Project;
use networks::quota::Resource;
use placement::quota::{self, DEFAULTS, EffectiveLimits};
use serde_json::{Map, Value, json};
use store::Reader;

use crate::common::{self, Call};
use crate::{Compute, fault};
use limits::OfProject;

/// The networking resources that Nova used to manage. Their limits are only stored and shown here.
const OF_NETWORKS: [&str; 4] = ["fixed_ips", "floating_ips", "security_groups", "security_group_rules"];

/// The query parameters for showing quotas. Since 2.75 all others are rejected.
struct ShowParameters;

impl Parameters for ShowParameters {
    const ALL: &'static [Param] = &[Param::ignored("user_id", "Users have no limits of their own within a project.")];
}

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/limits", absolute::limits)
        .get("/os-quota-sets/{project}", show)
        .put("/os-quota-sets/{project}", update)
        .delete("/os-quota-sets/{project}", reset)
        .get("/os-quota-sets/{project}/defaults", defaults)
        .get("/os-quota-sets/{project}/detail", detail)
        .get("/os-quota-class-sets/{class}", classes::show)
        .put("/os-quota-class-sets/{class}", classes::update)
}

/// The project with this id; an unknown project is a 400.
pub(crate) async fn existing(cloud: &Compute, id: &str) -> Result<ProjectId, Fault> {
    let wrong = || Fault::bad_request(format!("Project ID {id} is not a valid project."));
    let project: ProjectId = id.parse().map_err(|_| wrong())?;
    let found = cloud.view.read(|reader| reader.get::<Project>(&project)).await??;
    found.map(|_| project).ok_or_else(wrong)
}

/// The legacy quota resources that a microversion includes.
#[derive(Clone, Copy, Debug)]
struct LegacyResources {
    /// Networking resources.
    networks: bool,
    /// Injected files.
    files: bool,
}

impl LegacyResources {
    fn for_version(version: Microversion) -> LegacyResources {
        LegacyResources { networks: !version.at_least(2, 36), files: !version.at_least(2, 57) }
    }
}

/// The resources that have limits.
fn resources(legacy: LegacyResources) -> impl Iterator<Item = &'static str> {
    let own = DEFAULTS.iter().map(|(name, _)| *name).filter(move |name| legacy.files || !name.starts_with("injected_"));
    own.chain(OF_NETWORKS.into_iter().filter(move |_| legacy.networks))
}

fn limit(in_force: &EffectiveLimits, resource: &str) -> i64 {
    in_force.limit(resource).map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX))
}

fn set_of(version: Microversion, value: impl Fn(&str) -> Value) -> Map<String, Value> {
    resources(LegacyResources::for_version(version)).map(|name| (name.to_owned(), value(name))).collect()
}

fn may_see(caller: &Caller, project: &str) -> Result<(), Fault> {
    let own = caller.project.as_ref().is_some_and(|scope| scope.id.as_str() == project);
    common::require_role(caller, if own { "reader" } else { "admin" }, "os_compute_api:os-quota-sets:show")
}

fn named(mut set: Map<String, Value>, project: &str) -> Json<Value> {
    set.insert("id".into(), Value::from(project));
    Json(json!({ "quota_set": set }))
}

/// `GET /os-quota-sets/{project}`
async fn show(
    Call { cloud, cx, caller }: Call,
    Path(project): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    may_see(&caller, &project)?;
    common::check_known_params::<ShowParameters>(&pairs, cx.microversion, 75)?;
    Ok(named(current(&cloud, &cx, &project).await?, &project))
}

async fn current(cloud: &Compute, cx: &RequestCx, project: &str) -> Result<Map<String, Value>, Fault> {
    let in_force = cloud.view.read(|reader| quota::effective_limits(reader, project)).await??;
    Ok(set_of(cx.microversion, |name| json!(limit(&in_force, name))))
}

/// `GET /os-quota-sets/{project}/detail`
async fn detail(
    Call { cloud, cx, caller }: Call,
    Path(project): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    may_see(&caller, &project)?;
    common::check_known_params::<ShowParameters>(&pairs, cx.microversion, 75)?;
    let set = cloud.view.read(|reader| {
        let in_force = quota::effective_limits(reader, &project)?;
        let shown = |name: &str| {
            json!({ "limit": limit(&in_force, name), "in_use": in_use(reader, &project, name), "reserved": 0 })
        };
        Ok::<_, Fault>(set_of(cx.microversion, shown))
    });
    Ok(named(set.await??, &project))
}

fn in_use(reader: &Reader<'_>, project: &str, resource: &str) -> u64 {
    let of_networks = |resource| project.parse().map_or(0, |project| networks::quota::used(reader, &project, resource));
    match resource {
        // Counted for a user, and for a group: a project has none of its own.
        "key_pairs" | "server_group_members" | "metadata_items" => 0,
        "security_groups" => of_networks(Resource::SecurityGroup),
        "security_group_rules" => of_networks(Resource::SecurityRule),
        counted => used(reader, project, counted),
    }
}

/// `GET /os-quota-sets/{project}/defaults`
async fn defaults(Call { cloud, cx, caller }: Call, Path(project): Path<String>) -> Result<Json<Value>, Fault> {
    caller.project()?;
    let (defaults, _) = cloud.view.read(quota::defaults).await??;
    Ok(named(set_of(cx.microversion, |name| json!(defaults.limit(name))), &project))
}

/// The query parameters of a quota update.
struct ChangeParameters;

impl Parameters for ChangeParameters {
    const ALL: &'static [Param] = &[Param::new("user_id", "Refused: users have no limits of their own.")];
}

/// A change for one user must not become one for all.
fn reject_user_quota(pairs: &[(String, String)], version: Microversion) -> Result<(), Fault> {
    common::check_known_params::<ChangeParameters>(pairs, version, 75)?;
    match common::last(pairs, "user_id") {
        None => Ok(()),
        Some(_) => Err(Fault::bad_request("Quotas of single users within a project are not supported by this cloud.")),
    }
}

/// `PUT /os-quota-sets/{project}`
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(project): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ChangeParameters>,
    Body(request): Body<One<OfProject>>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-quota-sets:update")?;
    reject_user_quota(&pairs, cx.microversion)?;
    existing(&cloud, &project).await?;
    let (limits, force) = (request.wanted(), request.force.unwrap_or(false));
    let (call, mut span) = cloud.open(&cx, "PUT /os-quota-sets/{project}", Some(&project));
    span.note(cloud.servers.set_limits(&call, &project, &limits, force).await).map_err(fault::accept)?;
    Ok(Json(json!({ "quota_set": current(&cloud, &cx, &project).await? })))
}

/// `DELETE /os-quota-sets/{project}`: back to the defaults.
async fn reset(
    Call { cloud, cx, caller }: Call,
    Path(project): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ChangeParameters>,
) -> Result<StatusCode, Fault> {
    common::admin(&caller, "os_compute_api:os-quota-sets:delete")?;
    reject_user_quota(&pairs, cx.microversion)?;
    let (call, mut span) = cloud.open(&cx, "DELETE /os-quota-sets/{project}", Some(&project));
    span.note(cloud.servers.reset_limits(&call, &project).await).map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}

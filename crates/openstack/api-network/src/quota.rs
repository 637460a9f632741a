//! Quotas of projects.

use std::collections::BTreeMap;

use api::body::{LenientBool, OrBlank, Rest};
use api::{Caller, Fault, Json, One, Path, Routes};
use http::StatusCode;
use networks::quota::{self, DefaultQuota, Quota, Resource};
use networks::{InputError, NetError, ProjectId, Requester};
use serde_json::{Map, Value, json};

use crate::body::{Body, parse_integer};
use crate::common::{ChangeRequest, viewer};
use crate::fault::fault;
use crate::if_match::IfMatch;
use crate::kinds::Project;
use crate::{Call, Networking};

pub(crate) fn routes() -> Routes<Networking> {
    Routes::new(api::Dialect::Neutron)
        .get("/v2.0/quotas", list)
        .get("/v2.0/quotas/tenant", tenant)
        .get("/v2.0/quotas/project", tenant)
        .get("/v2.0/quotas/{project}", show)
        .put("/v2.0/quotas/{project}", update)
        .delete("/v2.0/quotas/{project}", delete)
        .get("/v2.0/quotas/{project}/default", default)
        .get("/v2.0/quotas/{project}/details", details)
        .get("/v2.0/quotas/{project}/details.json", details)
}

fn limit(most: Option<u64>) -> Value {
    most.map_or(json!(-1), Value::from)
}

fn object(quota: &Quota) -> Map<String, Value> {
    Resource::ALL.into_iter().map(|resource| (resource.name().to_owned(), limit(quota.limit(resource)))).collect()
}

/// The caller's own project, or any for an administrator.
fn project(caller: &Caller, text: &str) -> Result<(Requester, ProjectId), Fault> {
    let requester = viewer(caller)?;
    let project: ProjectId = text.parse().map_err(|_| Fault::not_found("There is no such project."))?;
    if requester.owns(&project) {
        Ok((requester, project))
    } else {
        Err(Fault::forbidden("Only an administrator may view the quotas of another project."))
    }
}

/// `GET /quotas`: the quotas that differ from the defaults.
async fn list(Call { cloud, caller, .. }: Call) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    if !requester.admin {
        return Err(Fault::forbidden("Only an administrator may list quotas."));
    }
    let found = cloud
        .networks
        .read(|reader| Ok((reader.all::<Quota>().collect::<Result<Vec<_>, _>>()?, DefaultQuota::read(reader)?.0)));
    let (found, defaults) = found.await.map_err(fault)?;
    let quotas = found.into_iter().map(|(quota, _)| {
        let quota = defaults.apply_to(quota);
        let mut object = object(&quota);
        object.insert("tenant_id".into(), json!(quota.project.as_str()));
        object.insert("project_id".into(), json!(quota.project.as_str()));
        object
    });
    Ok(Json(json!({ "quotas": quotas.collect::<Vec<_>>() })))
}

/// `GET /quotas/project`: the project of the request.
async fn tenant(caller: Caller) -> Result<Json<Value>, Fault> {
    let requester = viewer(&caller)?;
    let project = json!({ "tenant_id": requester.project.as_str(), "project_id": requester.project.as_str() });
    Ok(Json(json!({ "project": project, "tenant": project })))
}

/// `GET /quotas/{project}`
async fn show(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let (_, project) = project(&caller, &id)?;
    let quota = cloud.networks.read(|reader| quota::of(reader, &project)).await.map_err(fault)?;
    Ok(Json(json!({ "quota": object(&quota) })))
}

/// `GET /quotas/{project}/default`
async fn default(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let (_, project) = project(&caller, &id)?;
    let (defaults, _) = cloud.networks.read(|reader| Ok(DefaultQuota::read(reader)?)).await.map_err(fault)?;
    Ok(Json(json!({ "quota": object(&defaults.apply_to(Quota::default_of(project))) })))
}

/// `GET /quotas/{project}/details`
async fn details(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let (_, project) = project(&caller, &id)?;
    let details = cloud.networks.read(|reader| {
        let quota = quota::of(reader, &project)?;
        let one = |resource: Resource| {
            let used = quota::used(reader, &project, resource);
            let detail = json!({ "limit": limit(quota.limit(resource)), "used": used, "reserved": 0 });
            (resource.name().to_owned(), detail)
        };
        Ok(Resource::ALL.into_iter().map(one).collect::<Map<String, Value>>())
    });
    Ok(Json(json!({ "quota": details.await.map_err(fault)? })))
}

api::body! {
    /// Limits of a project.
    struct Limits in "quota" {
        "project_id" => _project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => _tenant: Option<Project>,
        /// Rejects a limit below the current usage.
        "check_limit" => check_limit: OrBlank<LenientBool>,
        /// Sets the limit regardless of usage.
        "force" => force: OrBlank<LenientBool>,
        /// By resource; -1: no limit.
        "*" => limits: Rest,
    }
}

/// Parses a limit. `None` means unlimited.
fn parse_limit(name: &str, value: &Value) -> Result<(Resource, Option<u64>), Fault> {
    let unknown = || Fault::bad_request(format!("Unrecognized attribute(s) '{name:.64}'"));
    let resource = Resource::named(name).ok_or_else(unknown)?;
    let not_integer = || fault(NetError::Invalid(format!("The limit for {name} is not an integer.")));
    let limit = parse_integer(value).ok_or_else(not_integer)?;
    if !(-1..=i64::from(i32::MAX)).contains(&limit) {
        let reason = format!("'{limit}' is not between -1 and {}", i32::MAX);
        return Err(fault(InputError::of_attribute(resource.name(), reason)));
    }
    Ok((resource, u64::try_from(limit).ok()))
}

/// `PUT /quotas/{project}`
async fn update(
    Call { cloud, caller, .. }: Call,
    Path(id): Path<String>,
    if_match: IfMatch,
    Body(requested): Body<One<Limits>>,
) -> Result<Json<Value>, Fault> {
    if_match.refuse()?;
    let (requester, project) = project(&caller, &id)?;
    caller.require_admin()?;
    let given = requested.limits.into_iter().filter(|(_, value)| !value.is_null());
    let changes = given.map(|(name, value)| parse_limit(&name, &value)).collect::<Result<BTreeMap<_, _>, _>>()?;
    let checked = requested.check_limit.unwrap_or(false) && !requested.force.unwrap_or(false);
    let quota = cloud.networks.decide(&requester, |plan| {
        for (resource, limit) in &changes {
            let used = quota::used(plan.reader(), &project, *resource);
            if let Some(limit) = limit.filter(|limit| checked && used > *limit) {
                return Err(InputError::QuotaBelowUsage { resource: resource.name(), limit, used }.into());
            }
        }
        let (txn, quota) = quota::set(plan.reader(), &project, &changes)?;
        plan.merge(txn);
        Ok(quota)
    });
    Ok(Json(json!({ "quota": object(&quota.await.map_err(fault)?) })))
}

/// `DELETE /quotas/{project}`: resets to the defaults.
async fn delete(request: ChangeRequest) -> Result<StatusCode, Fault> {
    request.if_match.refuse()?;
    let (requester, project) = project(&request.caller, &request.path)?;
    request.caller.require_admin()?;
    let reset = request.cloud.networks.decide(&requester, |plan| {
        if let Some(txn) = quota::reset(plan.reader(), &project)? {
            plan.merge(txn);
        }
        Ok(())
    });
    reset.await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}

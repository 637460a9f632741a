//! The quotas of projects.

use api::body::{Count, OrNull};
use api::{Dialect, Fault, Json, One, QueryParams, Routes};
use auth::ProjectId;
use http::StatusCode;
use key_manager::{KeyManager, Quota, quota};
use serde_json::{Map, Value, json};
use store::Record;

use crate::call::{Call, DeferredBody};
use crate::list::{ListQuery, PageParams};

/// Barbican's quotas. The last is always met, because certificate authorities cannot be created.
const NAMES: [&str; 5] = ["secrets", "containers", "consumers", "orders", "cas"];
/// The role that manages quotas in Barbican's earlier default policy. It exists only if an administrator creates it.
const QUOTA_ROLE: &str = "key-manager:service-admin";
const NOT_FOUND: &str = "Project quotas not found.";

pub(crate) fn routes() -> Routes<KeyManager> {
    Routes::new(Dialect::Barbican)
        .get("/v1/quotas", show_own)
        .get("/v1/project-quotas", list)
        .get("/v1/project-quotas/{project}", show)
        .put("/v1/project-quotas/{project}", replace)
        .delete("/v1/project-quotas/{project}", remove)
}

type Limit = OrNull<Count<-2_147_483_648, 2_147_483_647>>;

api::body! {
    /// The limits of a project. An absent or negative one sets no quota.
    struct Limits in "project_quotas" {
        "secrets" => secrets: Limit,
        "containers" => containers: Limit,
        "consumers" => consumers: Limit,
        "orders" => orders: Limit,
        "cas" => authorities: Limit,
    }
}

fn encode(quota: Option<&Quota>, default: Option<i64>) -> Map<String, Value> {
    let find = |name: &str| quota.and_then(|quota| quota.limits.get(name).copied()).or(default);
    NAMES.into_iter().map(|name| (name.to_owned(), json!(find(name)))).collect()
}

fn authorize(call: &Call) -> Result<(), Fault> {
    if !call.caller.has_role(QUOTA_ROLE) {
        call.caller.require_admin()?;
    }
    Ok(())
}

fn parse_project(call: &Call) -> Result<ProjectId, Fault> {
    call.param(0).parse().map_err(|_| Fault::not_found(NOT_FOUND))
}

async fn find(call: &Call, project: &ProjectId) -> Result<Option<Quota>, Fault> {
    Ok(call.keys.view().read(|reader| reader.get::<Quota>(project)).await??.map(|(quota, _)| quota))
}

async fn show_own(call: Call) -> Result<Json<Value>, Fault> {
    call.caller.require("reader")?;
    let quota = find(&call, call.caller.project()?).await?;
    Ok(Json(json!({ "quotas": encode(quota.as_ref(), Some(-1)) })))
}

async fn list(call: Call, params: QueryParams<PageParams>) -> Result<Json<Value>, Fault> {
    authorize(&call)?;
    let all = call.keys.view().read(|reader| reader.all::<Quota>().collect::<Result<Vec<_>, _>>()).await??;
    let query = ListQuery(params.pairs);
    let page = query.cut(all, |(quota, _)| quota.id());
    Ok(query.respond(
        &call.link("project-quotas"),
        "project_quotas",
        &page,
        |(quota, _)| json!({ "project_id": quota.id(), "project_quotas": encode(Some(quota), None) }),
    ))
}

async fn show(call: Call) -> Result<Json<Value>, Fault> {
    authorize(&call)?;
    let quota = find(&call, &parse_project(&call)?).await?.ok_or_else(|| Fault::not_found(NOT_FOUND))?;
    Ok(Json(json!({ "project_quotas": encode(Some(&quota), None) })))
}

async fn replace(call: Call, DeferredBody(body): DeferredBody<One<Limits>>) -> Result<StatusCode, Fault> {
    authorize(&call)?;
    let body = body?;
    let given = [body.secrets, body.containers, body.consumers, body.orders, body.authorities];
    let limits = NAMES.into_iter().zip(given).filter_map(|(name, limit)| Some((name.to_owned(), limit?))).collect();
    let new = Quota { project: parse_project(&call)?, limits };
    let decided = call.keys.view().decide(|reader, txn| {
        quota::replace(reader, txn, &new);
        Ok::<_, Fault>(StatusCode::NO_CONTENT)
    });
    Ok(decided.await?.value)
}

async fn remove(call: Call) -> Result<StatusCode, Fault> {
    authorize(&call)?;
    let key = Quota::key_of(&parse_project(&call)?);
    let decided = call.keys.view().decide(|reader, txn| {
        let entry = reader.entry(&key).ok_or_else(|| Fault::not_found(NOT_FOUND))?;
        txn.remove(key.clone(), entry.modified);
        Ok::<_, Fault>(StatusCode::NO_CONTENT)
    });
    Ok(decided.await?.value)
}

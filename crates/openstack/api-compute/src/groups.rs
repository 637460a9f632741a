//! Server groups.

use std::sync::Arc;

use ::servers::accept::groups;
use ::servers::list::ALL;
use ::servers::{Server, ServerGroup, group};
use api::body::{List, Name, Text};
use api::{Body, Dialect, Fault, Json, Microversion, One, Param, Parameters, Path, QueryParams, Repeat, Routes};
use http::StatusCode;
use serde_json::{Value, json};
use store::{Reader, Record};

use crate::body_types::Amount;
use crate::common::{self, Call, LIMIT};
use crate::{Compute, fault};

const PAGE_ENTRIES_MAX: usize = 1000;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-server-groups", list)
        .post("/os-server-groups", create, Repeat::creates(ServerGroup::TABLE, StatusCode::OK))
        .get("/os-server-groups/{id}", show)
        .delete("/os-server-groups/{id}", delete)
}

fn shown(reader: &Reader<'_>, group: &ServerGroup, version: Microversion) -> Value {
    let id = group.id.to_string();
    // The members' keys suffice: no server is decoded.
    let members = reader.keys_by(::servers::BY_GROUP, &id);
    let members = members.filter_map(|key| key.to_text().strip_prefix(Server::TABLE).map(str::to_owned));
    let mut out = json!({ "id": id, "name": group.name, "members": members.collect::<Vec<_>>() });
    if version.at_least(2, 13) {
        out["project_id"] = Value::from(group.project.as_str());
        out["user_id"] = Value::from(group.user.as_str());
    }
    if version.at_least(2, 64) {
        out["policy"] = Value::from(group.policy.as_str());
        out["rules"] = match group.max_per_host {
            Some(most) => json!({ "max_server_per_host": most }),
            None => json!({}),
        };
    } else {
        out["policies"] = json!([group.policy]);
        out["metadata"] = json!({});
    }
    out
}

/// The query parameters of the server group list.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("all_projects", "Groups of all projects, regardless of the value. For administrators."),
        LIMIT,
        Param::new("offset", "The number of entries to skip."),
    ];
}

/// `GET /os-server-groups`
async fn list(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    common::require_role(&caller, "reader", "os_compute_api:os-server-groups:index")?;
    common::check_known_params::<ListParameters>(&pairs, cx.microversion, 75)?;
    let (limit, offset) = common::window(&pairs, PAGE_ENTRIES_MAX)?;
    let all = caller.is_admin() && common::last(&pairs, "all_projects").is_some();
    let project = caller.project()?;
    let term = if all { ALL } else { project.as_str() };
    let found = cloud.view.read(|reader| {
        let keys = reader.keys_from(group::BY_PROJECT, term, offset);
        let groups = keys.take(limit).filter_map(|key| reader.entry(key)).map(ServerGroup::decode_entry);
        groups.map(|found| Ok::<_, Fault>(shown(reader, &found?.0, cx.microversion))).collect::<Result<Vec<_>, _>>()
    });
    Ok(Json(json!({ "server_groups": found.await?? })))
}

api::body! {
    /// The rules of a policy.
    struct Rules {
        /// How many of its servers a host may have. For anti-affinity only.
        "max_server_per_host" => max_per_host: Option<Amount<1>>,
    }
}

api::body! {
    /// A server group to create.
    struct NewServerGroup in "server_group" {
        "name" => name: Name,
        /// `affinity`, `anti-affinity`, `soft-affinity` or `soft-anti-affinity`. Required.
        "policy" => policy: Option<Text<1, 64>> = since(2, 64),
        "rules" => rules: Option<Rules> = since(2, 64),
        /// Exactly one policy. Required.
        "policies" => policies: Option<List<Text<1, 64>, 1, 1>> = until(2, 64),
    }
}

fn policy(new: &NewServerGroup, version: Microversion) -> Result<&str, Fault> {
    let old = || new.policies.as_ref().and_then(|policies| policies.first());
    let missing = || Fault::bad_request("Invalid input for field/attribute server_group. A policy is required");
    let policy = new.policy.as_ref().or_else(old).ok_or_else(missing)?.as_str();
    let is_soft = policy.starts_with("soft-");
    if !group::POLICIES.contains(&policy) || (is_soft && !version.at_least(2, 15)) {
        return Err(fault::invalid("policy", policy, &format!("It is not one of {:?}", group::POLICIES)));
    }
    Ok(policy)
}

/// `POST /os-server-groups`
async fn create(Call { cloud, cx, caller }: Call, Body(new): Body<One<NewServerGroup>>) -> Result<Json<Value>, Fault> {
    let policy = policy(&new, cx.microversion)?;
    let most = new.rules.as_ref().and_then(|rules| rules.max_per_host);
    let most = most.map(|most| u32::try_from(most).unwrap_or(u32::MAX));
    let (call, mut span) = cloud.open(&cx, "POST /os-server-groups", None);
    let created = cloud.servers.create_group(&call, &caller, &new.name, policy, most).await;
    let created = span.note(created).map_err(fault::accept)?;
    let shown = cloud.view.read(|reader| shown(reader, &created, cx.microversion)).await?;
    Ok(Json(json!({ "server_group": shown })))
}

/// `GET /os-server-groups/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let found = cloud.view.read(|reader| {
        let (group, _) = groups::visible(reader, &caller, &id).map_err(fault::accept)?;
        Ok::<_, Fault>(shown(reader, &group, cx.microversion))
    });
    Ok(Json(json!({ "server_group": found.await?? })))
}

/// `DELETE /os-server-groups/{id}`
async fn delete(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    let (call, mut span) = cloud.open(&cx, "DELETE /os-server-groups/{id}", Some(&id));
    span.note(cloud.servers.delete_group(&call, &caller, &id).await).map_err(fault::accept)?;
    Ok(StatusCode::NO_CONTENT)
}

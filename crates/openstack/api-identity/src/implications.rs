//! `/roles/{id}/implies` and `/role_inferences`: implied roles.

use std::sync::Arc;

use api::{Dialect, Fault, Json, Path, RequestCx, Routes};
use http::StatusCode;
use identity::Identity;
use identity::record::{Implication, Role};
use serde_json::{Value, json};

use crate::resource::base;
use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/roles/{prior_id}/implies", implied)
        .put("/roles/{prior_id}/implies/{implied_id}", imply)
        .get("/roles/{prior_id}/implies/{implied_id}", implication)
        .head("/roles/{prior_id}/implies/{implied_id}", implies)
        .delete("/roles/{prior_id}/implies/{implied_id}", unimply)
        .get("/role_inferences", all_implications)
}

/// A role as it is written in implications.
fn role_summary(cx: &RequestCx, role: &Role) -> Value {
    let link = format!("{}/roles/{}", base(cx), role.id);
    json!({ "id": role.id.as_str(), "name": role.name, "links": { "self": link } })
}

fn inference(cx: &RequestCx, prior: &Role, implied: Value, path: &str) -> Json<Value> {
    Json(json!({
        "role_inference": { "prior_role": role_summary(cx, prior), "implies": implied },
        "links": { "self": format!("{}{path}", base(cx)) },
    }))
}

/// All roles, and all implications between them.
async fn graph(cloud: &Identity) -> Result<(Vec<Role>, Vec<Implication>), Fault> {
    Ok((cloud.all::<Role>().await?, cloud.all::<Implication>().await?))
}

fn follows(cx: &RequestCx, prior: &Role, (roles, implications): &(Vec<Role>, Vec<Implication>)) -> Vec<Value> {
    let ids = implications.iter().filter(|it| it.prior == prior.id).map(|it| &it.implied);
    ids.filter_map(|id| roles.iter().find(|role| role.id == *id)).map(|role| role_summary(cx, role)).collect()
}

async fn implied(Call { caller, cx, cloud }: Call, Path(prior): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_implied_roles")?;
    let role = cloud.get::<Role>("role", &prior).await?;
    let implied = follows(&cx, &role, &graph(&cloud).await?);
    Ok(inference(&cx, &role, Value::from(implied), &format!("/roles/{prior}/implies")))
}

async fn imply(
    Call { caller, cx, cloud }: Call,
    Path((prior, implied)): Path<(String, String)>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_implied_role")?;
    let (prior, implied) = cloud.imply(&prior, &implied).await?;
    let path = format!("/roles/{}/implies/{}", prior.id, implied.id);
    Ok((StatusCode::CREATED, inference(&cx, &prior, role_summary(&cx, &implied), &path)))
}

async fn implication(
    Call { caller, cx, cloud }: Call,
    Path((prior, implied)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_implied_role")?;
    let prior = cloud.get::<Role>("role", &prior).await?;
    let implied = cloud.get::<Role>("role", &implied).await?;
    let (_, implications) = graph(&cloud).await?;
    if !implications.iter().any(|it| it.prior == prior.id && it.implied == implied.id) {
        return Err(Fault::not_found(format!("{} does not imply {}.", prior.id, implied.id)));
    }
    let path = format!("/roles/{}/implies/{}", prior.id, implied.id);
    Ok(inference(&cx, &prior, role_summary(&cx, &implied), &path))
}

async fn implies(call: Call, ids: Path<(String, String)>) -> Result<StatusCode, Fault> {
    implication(call, ids).await.map(|_| StatusCode::NO_CONTENT)
}

async fn unimply(
    Call { caller, cloud, .. }: Call,
    Path((prior, implied)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_implied_role")?;
    cloud.unimply(&prior, &implied).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn all_implications(Call { caller, cx, cloud }: Call) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_role_inference_rules")?;
    let graph = graph(&cloud).await?;
    let inferences = graph.0.iter().filter_map(|prior| {
        let implies = follows(&cx, prior, &graph);
        (!implies.is_empty()).then(|| json!({ "prior_role": role_summary(&cx, prior), "implies": implies }))
    });
    let inferences: Vec<Value> = inferences.collect();
    Ok(Json(json!({ "role_inferences": inferences, "links": { "self": format!("{}/role_inferences", base(&cx)) } })))
}

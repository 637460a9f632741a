//! The tenant's metadata of a secret.

use api::body::{ByName, IgnoredMembers, Text};
use api::{Body, Dialect, Fault, Json, Repeat, Routes};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::LOCATION;
use key_manager::{Access, KeyManager, MetadataChange, Secret};
use serde_json::{Value, json};

use crate::call::{Call, DeferredBody, to_fault};

pub(crate) fn routes() -> Routes<KeyManager> {
    Routes::new(Dialect::Barbican)
        .get("/v1/secrets/{id}/metadata", show_all)
        .put("/v1/secrets/{id}/metadata", replace_all)
        .post("/v1/secrets/{id}/metadata", add, Repeat::custom())
        .replay("/v1/secrets/{id}/metadata", respond_added)
        .get("/v1/secrets/{id}/metadata/{key}", show)
        .put("/v1/secrets/{id}/metadata/{key}", update)
        .delete("/v1/secrets/{id}/metadata/{key}", remove)
}

api::body! {
    /// All metadata of a secret. Keys are stored in lower case.
    struct MetadataBody {
        "metadata" => metadata: ByName<Text<0, 255>, 255>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// One key and its value.
    struct MetadatumBody {
        "key" => key: Text<1, 255>,
        "value" => value: Text<0, 255>,
    }
}

async fn apply(call: &Call, change: MetadataChange<'_>) -> Result<Secret, Fault> {
    call.keys.change_metadata(&call.caller, call.parse_id::<Secret>()?, change).await.map_err(to_fault)
}

fn encode(key: &str, value: &str) -> Json<Value> {
    Json(json!({ "key": key.to_ascii_lowercase(), "value": value }))
}

async fn show_all(call: Call) -> Result<Json<Value>, Fault> {
    let secret = call.get::<Secret>(Access::Read).await?;
    Ok(Json(json!({ "metadata": secret.metadata })))
}

async fn replace_all(
    call: Call,
    DeferredBody(body): DeferredBody<MetadataBody>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    call.get::<Secret>(Access::Manage).await?;
    let body = body?;
    let secret = apply(&call, MetadataChange::Replace(&body.metadata)).await?;
    Ok((StatusCode::CREATED, Json(json!({ "metadata_ref": call.link_to::<Secret>(secret.id) + "/metadata" }))))
}

async fn add(call: Call, DeferredBody(body): DeferredBody<MetadatumBody>) -> Result<Response, Fault> {
    call.get::<Secret>(Access::Manage).await?;
    let body = body?;
    apply(&call, MetadataChange::Add(&body.key, &body.value)).await?;
    Ok(respond_added(call, Body(body)).await)
}

async fn respond_added(call: Call, Body(body): Body<MetadatumBody>) -> Response {
    let url = format!("{}/metadata/{}", call.link_to::<Secret>(call.param(0)), body.key.to_ascii_lowercase());
    (StatusCode::CREATED, [(LOCATION, url)], encode(&body.key, &body.value)).into_response()
}

async fn show(call: Call) -> Result<Json<Value>, Fault> {
    let secret = call.get::<Secret>(Access::Read).await?;
    Ok(encode(call.param(1), secret.find_metadatum(call.param(1)).map_err(to_fault)?))
}

async fn update(call: Call, DeferredBody(body): DeferredBody<MetadatumBody>) -> Result<Json<Value>, Fault> {
    call.get::<Secret>(Access::Manage).await?;
    let body = body?;
    if !body.key.eq_ignore_ascii_case(call.param(1)) {
        return Err(Fault::conflict("Key in request data does not match key in the request url."));
    }
    apply(&call, MetadataChange::Update(&body.key, &body.value)).await?;
    Ok(encode(&body.key, &body.value))
}

async fn remove(call: Call) -> Result<StatusCode, Fault> {
    apply(&call, MetadataChange::Remove(call.param(1))).await?;
    Ok(StatusCode::NO_CONTENT)
}

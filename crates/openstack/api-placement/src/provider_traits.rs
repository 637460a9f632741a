//! Provider traits.

use std::collections::BTreeSet;

use api::{Fault, Path};
use axum::response::Response;
use http::StatusCode;
use placement::{Provider, register};
use serde_json::{Value, json};

use crate::aggregates::stale_generation_fault;
use crate::fault::fault;
use crate::forms;
use crate::inventories::expected_generation;
use crate::providers::{id_in, required};
use crate::request::Request;

fn shown(request: &Request, provider: &Provider, generation: u64) -> Response {
    let out = json!({ "traits": provider.traits, "resource_provider_generation": generation });
    request.json_response(out, provider.updated)
}

/// `GET /resource_providers/{id}/traits`
pub(crate) async fn list(Path(id): Path<String>, request: Request) -> Result<Response, Fault> {
    request.since(6)?.require_accepts_json()?.permits("placement:resource_providers:traits:list")?;
    let id = id_in(&id)?;
    let found = request.cloud.view().read(|reader| required(reader, id)).await??;
    Ok(shown(&request, &found.provider, found.generation))
}

/// `PUT /resource_providers/{id}/traits`
pub(crate) async fn replace(Path(id): Path<String>, mut request: Request) -> Result<Response, Fault> {
    request.since(6)?.require_json_body()?.permits("placement:resource_providers:traits:update")?;
    let body = request.json(&forms::TRAITS).await?;
    let (id, now) = (id_in(&id)?, request.now());
    let named = body["traits"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let traits: BTreeSet<String> = named.map(str::to_owned).collect();
    let changed = request.cloud.decide(request.cx.deadline, |reader, txn| {
        register::set_traits(reader, id, traits.clone(), expected_generation(&body), now, txn)
    });
    let (provider, generation) = changed.await.map_err(stale_generation_fault)?;
    Ok(shown(&request, &provider, generation))
}

/// `DELETE /resource_providers/{id}/traits`
pub(crate) async fn clear(Path(id): Path<String>, request: Request) -> Result<StatusCode, Fault> {
    request.since(6)?.permits("placement:resource_providers:traits:delete")?;
    let (id, now) = (id_in(&id)?, request.now());
    let changed = request
        .cloud
        .decide(request.cx.deadline, |reader, txn| register::set_traits(reader, id, BTreeSet::new(), None, now, txn));
    changed.await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}

//! Provider aggregates: ids whose meaning is up to clients.

use api::schema::uuid;
use api::{Fault, Path};
use axum::response::Response;
use placement::{Refusal, register};
use serde_json::{Value, json};
use world::ids::uuid::Uuid;

use crate::fault::fault;
use crate::forms;
use crate::inventories::expected_generation;
use crate::providers::{id_in, required};
use crate::request::Request;

fn shown(request: &Request, aggregates: &[Uuid], generation: u64) -> Response {
    let mut out = json!({ "aggregates": aggregates.iter().map(Uuid::to_string).collect::<Vec<_>>() });
    if request.minor >= 19 {
        out["resource_provider_generation"] = Value::from(generation);
    }
    request.json_response(out, request.now())
}

/// `GET /resource_providers/{id}/aggregates`
pub(crate) async fn list(Path(id): Path<String>, request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.since(1)?.permits("placement:resource_providers:aggregates:list")?;
    let id = id_in(&id)?;
    let found = request.cloud.view().read(|reader| required(reader, id)).await??;
    Ok(shown(&request, &found.provider.aggregates.into_iter().collect::<Vec<_>>(), found.generation))
}

/// `PUT /resource_providers/{id}/aggregates`
pub(crate) async fn replace(Path(id): Path<String>, mut request: Request) -> Result<Response, Fault> {
    request.require_json_body()?.since(1)?.permits("placement:resource_providers:aggregates:update")?;
    let id = id_in(&id)?;
    request.cloud.view().read(|reader| required(reader, id).map(drop)).await??;
    let has_generation = request.minor >= 19;
    let body = request.json(if has_generation { &forms::AGGREGATES } else { &forms::AGGREGATE_LIST }).await?;
    let listed = if has_generation { &body["aggregates"] } else { &body };
    let listed = listed.as_array().into_iter().flatten();
    let aggregates: Vec<Uuid> = listed.filter_map(|one| one.as_str().and_then(uuid)).collect();
    let expected = expected_generation(&body).filter(|_| has_generation);
    let now = request.now();
    let changed = request.cloud.decide(request.cx.deadline, |reader, txn| {
        register::set_aggregates(reader, id, aggregates.iter().copied().collect(), expected, now, txn)
    });
    Ok(shown(&request, &aggregates, changed.await.map_err(stale_generation_fault)?))
}

/// Clients with a stale generation expect this advice instead of the reason.
pub(crate) fn stale_generation_fault(refusal: Refusal) -> Fault {
    let is_stale = matches!(refusal, Refusal::Stale { .. });
    let mut fault = fault(refusal);
    if is_stale {
        let text = "Resource provider's generation already changed. Please update the generation and try again.";
        fault.message = text.to_owned();
    }
    fault
}

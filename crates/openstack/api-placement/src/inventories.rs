//! Inventories of providers: all of them, or one class.

use std::collections::BTreeMap;

use api::schema::{Schema, whole};
use api::{Fault, Path};
use axum::response::Response;
use http::StatusCode;
use placement::find::ProviderInfo;
use placement::inventory_update::{self, Change};
use placement::{Inventory, Provider, ProviderId, Ratio, Refusal, ResourceClass};
use serde_json::{Map, Value, json};

use crate::fault::{fault, missing, with_context};
use crate::forms;
use crate::providers::{id_in, required};
use crate::request::Request;

fn shown(inventory: &Inventory) -> Value {
    json!({
        "total": inventory.total,
        "reserved": inventory.reserved,
        "min_unit": inventory.min_unit,
        "max_unit": inventory.max_unit,
        "step_size": inventory.step_size,
        "allocation_ratio": inventory.ratio.as_f64(),
    })
}

/// The response that shows one inventory.
fn one(request: &Request, provider: &Provider, generation: u64, class: &str) -> Result<Response, Fault> {
    let missing = || Fault::not_found(format!("No inventory of class {class} for {}", provider.id));
    let mut out = shown(provider.inventories.get(class).ok_or_else(missing)?);
    out["resource_provider_generation"] = Value::from(generation);
    Ok(request.json_response(out, provider.updated))
}

/// The response that shows all inventories of a provider.
fn all(request: &Request, provider: &Provider, generation: u64) -> Response {
    let inventories: Map<String, Value> =
        provider.inventories.iter().map(|(class, inventory)| (class.clone(), shown(inventory))).collect();
    let out = json!({ "resource_provider_generation": generation, "inventories": inventories });
    request.json_response(out, provider.updated)
}

/// Parses an inventory of a validated body. Also returns its capacity, which may be negative.
pub(crate) fn read(class: &str, value: &Value) -> Result<(Inventory, f64), Fault> {
    let amount = |name: &str, default: u64| {
        let value_given = value.get(name).and_then(whole).and_then(|number| u64::try_from(number).ok());
        value_given.unwrap_or(default)
    };
    let (total, reserved) = (amount("total", 0), amount("reserved", 0));
    let times = value.get("allocation_ratio").and_then(Value::as_f64).unwrap_or(1.0);
    let capacity = ((total as f64 - reserved as f64) * times).trunc();
    let wrong = || Fault::bad_request(format!("Bad inventory {class}: {times} is not a valid allocation_ratio"));
    let inventory = Inventory {
        total,
        reserved,
        min_unit: amount("min_unit", 1),
        max_unit: amount("max_unit", i32::MAX as u64),
        step_size: amount("step_size", 1),
        ratio: Ratio::new(times).ok_or_else(wrong)?,
        lowered_from: 0,
    };
    Ok((inventory, capacity))
}

/// The same, but rejects a reserved amount above the total. Before 1.26 the capacity must be positive.
fn read_validated(request: &Request, provider: ProviderId, class: &str, value: &Value) -> Result<Inventory, Fault> {
    let (inventory, capacity) = read(class, value)?;
    let wrong = match request.minor {
        0..26 if capacity <= 0.0 => "greater than or equal to total",
        26.. if capacity < 0.0 => "greater than total",
        _ => return Ok(inventory),
    };
    Err(Fault::bad_request(format!("Invalid inventory for '{class}' on {provider}. The reserved value is {wrong}.")))
}

/// `fault` with the attempted action before its text.
fn with_action(action: &str, provider: ProviderId, mut fault: Fault) -> Fault {
    fault.message = format!("Unable to {action} inventory for resource provider {provider}: {}", fault.message);
    fault
}

/// All inventories of a body.
pub(crate) fn read_all(
    value: &Value,
    read: impl Fn(&str, &Value) -> Result<Inventory, Fault>,
) -> Result<BTreeMap<ResourceClass, Inventory>, Fault> {
    let inventories = value["inventories"].as_object().into_iter().flatten();
    inventories.map(|(class, value)| Ok((class.clone(), read(class, value)?))).collect()
}

/// The provider generation in a request body.
pub(crate) fn expected_generation(value: &Value) -> Option<i128> {
    value.get("resource_provider_generation").and_then(whole)
}

/// `GET /resource_providers/{id}/inventories`
pub(crate) async fn list(Path(id): Path<String>, request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.permits("placement:resource_providers:inventories:list")?;
    let id = id_in(&id)?;
    let found = request.cloud.view().read(|reader| required(reader, id)).await??;
    Ok(all(&request, &found.provider, found.generation))
}

/// `GET /resource_providers/{id}/inventories/{class}`
pub(crate) async fn show(Path((id, class)): Path<(String, String)>, request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.permits("placement:resource_providers:inventories:show")?;
    let id = id_in(&id)?;
    let found = request.cloud.view().read(|reader| required(reader, id)).await??;
    one(&request, &found.provider, found.generation, &class)
}

/// The provider of the path, and the body.
async fn body(id: &str, request: &mut Request, schema: &Schema) -> Result<(ProviderInfo, Value), Fault> {
    let id = id_in(id)?;
    let found = request.cloud.view().read(|reader| required(reader, id)).await??;
    Ok((found, request.json(schema).await?))
}

/// Rejects a stale generation. Clients expect this before any other inventory error.
fn expect(found: &ProviderInfo, body: &Value) -> Result<(), Fault> {
    match expected_generation(body).filter(|expected| *expected != i128::from(found.generation)) {
        Some(given) => Err(fault(Refusal::Stale { provider: found.provider.id, actual: found.generation, given })),
        None => Ok(()),
    }
}

/// Changes the inventories of a provider.
async fn change(
    request: &Request,
    id: ProviderId,
    change: &Change,
    expected: Option<i128>,
) -> Result<(Provider, u64), Refusal> {
    let now = request.now();
    request
        .cloud
        .decide(request.cx.deadline, |reader, txn| inventory_update::change(reader, id, change, expected, now, txn))
        .await
}

/// `POST /resource_providers/{id}/inventories`
pub(crate) async fn create(Path(id): Path<String>, mut request: Request) -> Result<Response, Fault> {
    request.require_json_body()?.permits("placement:resource_providers:inventories:create")?;
    let (found, body) = body(&id, &mut request, &forms::NEW_INVENTORY).await?;
    let (id, class) = (found.provider.id, body["resource_class"].as_str().unwrap_or_default());
    let inventory = read_validated(&request, id, class, &body).map_err(|fault| with_action("create", id, fault))?;
    let added = change(&request, id, &Change::Add(class.to_owned(), inventory), None).await;
    let added = added.map_err(|refusal| match refusal {
        Refusal::NoClass(_) => with_action("create", id, fault(refusal)),
        other => fault(other),
    })?;
    created_response(&request, &added, class)
}

/// The response for a new inventory.
fn created_response(
    request: &Request,
    (provider, generation): &(Provider, u64),
    class: &str,
) -> Result<Response, Fault> {
    let mut shown = one(request, provider, *generation, class)?;
    *shown.status_mut() = StatusCode::CREATED;
    Ok(request.with_location(&format!("/resource_providers/{}/inventories/{class}", provider.id), shown))
}

/// Replays `POST /resource_providers/{id}/inventories`.
pub(crate) async fn created(Path(id): Path<String>, mut request: Request) -> Result<Response, Fault> {
    let (found, body) = body(&id, &mut request, &forms::NEW_INVENTORY).await?;
    created_response(&request, &(found.provider, found.generation), body["resource_class"].as_str().unwrap_or_default())
}

/// `PUT /resource_providers/{id}/inventories`
pub(crate) async fn replace(Path(id): Path<String>, mut request: Request) -> Result<Response, Fault> {
    request.require_json_body()?.permits("placement:resource_providers:inventories:update")?;
    let (found, body) = body(&id, &mut request, &forms::INVENTORIES).await?;
    expect(&found, &body)?;
    let id = found.provider.id;
    let inventories = read_all(&body, |class, value| read_validated(&request, id, class, value));
    let inventories = inventories.map_err(|fault| with_action("update", id, fault))?;
    let changed = change(&request, id, &Change::Set(inventories), expected_generation(&body)).await;
    let (provider, generation) = changed.map_err(|refusal| match refusal {
        Refusal::NoClass(_) => with_context("Unknown resource class in inventory", refusal),
        other => fault(other),
    })?;
    Ok(all(&request, &provider, generation))
}

/// `PUT /resource_providers/{id}/inventories/{class}`
pub(crate) async fn update(Path((id, class)): Path<(String, String)>, mut request: Request) -> Result<Response, Fault> {
    request.require_json_body()?.permits("placement:resource_providers:inventories:update")?;
    let (found, body) = body(&id, &mut request, &forms::INVENTORY).await?;
    expect(&found, &body)?;
    let id = found.provider.id;
    let inventory = read_validated(&request, id, &class, &body).map_err(|fault| with_action("update", id, fault))?;
    let changed = change(&request, id, &Change::Replace(class.clone(), inventory), expected_generation(&body)).await;
    let (provider, generation) = changed.map_err(|refusal| match refusal {
        Refusal::NoInventory { .. } => {
            with_context("No inventory record with resource class for resource provider", refusal)
        }
        Refusal::NoClass(_) => missing("", refusal),
        other => fault(other),
    })?;
    one(&request, &provider, generation, &class)
}

/// `DELETE /resource_providers/{id}/inventories`
pub(crate) async fn clear(Path(id): Path<String>, request: Request) -> Result<StatusCode, Fault> {
    if request.minor < 5 {
        let text = "The method DELETE is not allowed for this resource before version 1.5.";
        return Err(Fault::new(StatusCode::METHOD_NOT_ALLOWED, text));
    }
    request.permits("placement:resource_providers:inventories:delete")?;
    let id = id_in(&id)?;
    change(&request, id, &Change::Set(BTreeMap::new()), None).await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /resource_providers/{id}/inventories/{class}`
pub(crate) async fn delete(Path((id, class)): Path<(String, String)>, request: Request) -> Result<StatusCode, Fault> {
    request.permits("placement:resource_providers:inventories:delete")?;
    let id = id_in(&id)?;
    let context = format!("No inventory of class {class} found for delete");
    change(&request, id, &Change::Remove(class), None).await.map_err(|refusal| match refusal {
        Refusal::NoClass(_) | Refusal::NoInventory { .. } => missing(&context, refusal),
        Refusal::InventoryInUse { .. } => fault(refusal).kind("placement.concurrent_update"),
        other => fault(other),
    })?;
    Ok(StatusCode::NO_CONTENT)
}

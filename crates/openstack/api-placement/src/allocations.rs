//! Allocations of consumers from providers, for one consumer or many at once.

use api::schema::{dashed, uuid, whole};
use api::{Fault, Path};
use axum::response::Response;
use http::StatusCode;
use placement::allocate::{self, AllocationRequest, ExpectedGeneration, generation};
use placement::claim::{BY_PROVIDER_OR_PROJECT, ClaimTerm};
use placement::provider;
use placement::{Allocations, Claim, ConsumerId, ProviderId, Refusal};
use serde_json::{Map, Value, json};
use store::Record;

use crate::fault::{fault, with_context};
use crate::forms;
use crate::providers::{id_in, required};
use crate::request::Request;

/// The project and user of consumers written in microversions before 1.8, which name neither.
const INCOMPLETE_CONSUMER_ID: &str = "00000000-0000-0000-0000-000000000000";

/// Parses one consumer of a validated body.
pub(crate) fn read(consumer: ConsumerId, body: &Value, minor: u16) -> Result<AllocationRequest, Fault> {
    let text = |name: &str| body.get(name).and_then(Value::as_str);
    let takes: Result<Allocations, Fault> = match &body["allocations"] {
        Value::Array(all) => {
            let of = |one: &Value| read_provider(one["resource_provider"]["uuid"].as_str().and_then(uuid), one);
            all.iter().map(of).collect()
        }
        all => {
            let all = all.as_object().into_iter().flatten();
            all.map(|(id, one)| read_provider(dashed(id), one).map_err(|_| unknown(id))).collect()
        }
    };
    let expected = match body.get("consumer_generation").filter(|_| minor >= 28) {
        None => ExpectedGeneration::Unspecified,
        Some(expected) => whole(expected).map_or(ExpectedGeneration::Absent, ExpectedGeneration::Generation),
    };
    Ok(AllocationRequest {
        consumer,
        allocations: takes?,
        project: text("project_id").unwrap_or(INCOMPLETE_CONSUMER_ID).to_owned(),
        user: text("user_id").unwrap_or(INCOMPLETE_CONSUMER_ID).to_owned(),
        consumer_type: text("consumer_type").map(str::to_owned),
        expected,
    })
}

fn unknown(provider: &str) -> Fault {
    fault(Refusal::UnknownAllocationProvider(provider.to_owned()))
}

fn read_provider(
    id: Option<world::ids::uuid::Uuid>,
    value: &Value,
) -> Result<(ProviderId, std::collections::BTreeMap<String, u64>), Fault> {
    let resources = value["resources"].as_object().into_iter().flatten();
    // A number that is too large for a `u64` is also more than any provider has.
    let amount = |value: &Value| whole(value).and_then(|amount| u64::try_from(amount).ok()).unwrap_or(u64::MAX);
    let resources = resources.map(|(class, value)| (class.clone(), amount(value))).collect();
    Ok((ProviderId::from_uuid(id.ok_or_else(|| unknown("?"))?), resources))
}

/// Many consumers of a body, by their ids.
pub(crate) fn read_many(body: &Value, minor: u16) -> Result<Vec<AllocationRequest>, Fault> {
    let all = body.as_object().into_iter().flatten();
    let malformed = |id: &str| Fault::bad_request(format!("Malformed consumer_uuid: {id}"));
    all.map(|(id, one)| read(ConsumerId::from_uuid(dashed(id).ok_or_else(|| malformed(id))?), one, minor)).collect()
}

/// The response for a rejected allocation.
pub(crate) fn allocation_fault(refusal: Refusal) -> Fault {
    match refusal {
        Refusal::NoClass(_)
        | Refusal::InvalidInventory { .. }
        | Refusal::WrongAmount { .. }
        | Refusal::NoCapacity { .. } => with_context("Unable to allocate inventory", refusal),
        other => fault(other),
    }
}

/// `PUT /allocations/{consumer}`
pub(crate) async fn set(Path(id): Path<String>, mut request: Request) -> Result<StatusCode, Fault> {
    request.require_json_body()?.permits("placement:allocations:update")?;
    // A body that is too large is refused with 413 even if the consumer is malformed as well.
    let body = request.json(forms::allocations(request.minor)).await;
    let consumer = uuid(&id).ok_or_else(|| Fault::bad_request(format!("Malformed consumer_uuid: {id}")));
    let (body, consumer) = match (body, consumer) {
        (Err(fault), Err(_)) if fault.status != StatusCode::PAYLOAD_TOO_LARGE => (Value::Null, Err(fault)),
        (body, consumer) => (body?, consumer),
    };
    let consumer = consumer?;
    let requests = [read(ConsumerId::from_uuid(consumer), &body, request.minor)?];
    write(&request, &requests).await.map_err(|refusal| match refusal {
        Refusal::NoClass(_) => with_context(&format!("Unable to allocate inventory for consumer {consumer}"), refusal),
        other => allocation_fault(other),
    })?;
    Ok(StatusCode::NO_CONTENT)
}

async fn write(request: &Request, requests: &[AllocationRequest]) -> Result<(), Refusal> {
    let now = request.now();
    request
        .cloud
        .decide(request.cx.deadline, |reader, txn| {
            allocate::allocate(reader, request.cloud.managed(), requests, now, txn)
        })
        .await
}

/// `POST /allocations`
pub(crate) async fn set_many(mut request: Request) -> Result<StatusCode, Fault> {
    request.since(13)?.require_json_body()?.permits("placement:allocations:manage")?;
    let body = request.json(&forms::MANY_ALLOCATIONS).await?;
    write(&request, &read_many(&body, request.minor)?).await.map_err(allocation_fault)?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /allocations/{consumer}`
pub(crate) async fn delete(Path(id): Path<String>, request: Request) -> Result<StatusCode, Fault> {
    request.permits("placement:allocations:delete")?;
    let nothing = || Fault::not_found(format!("No allocations for consumer '{id}'"));
    let consumer = dashed(&id).map(ConsumerId::from_uuid).ok_or_else(nothing)?;
    let released = request
        .cloud
        .decide(request.cx.deadline, |reader, txn| allocate::release(reader, request.cloud.managed(), consumer, txn));
    released.await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /allocations/{consumer}`: the response is empty for a consumer without allocations, known or not.
pub(crate) async fn of_consumer(Path(id): Path<String>, request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.permits("placement:allocations:list")?;
    let consumer = dashed(&id).map(ConsumerId::from_uuid);
    let found = request.cloud.view().read(|reader| {
        let claim = consumer.map(|consumer| reader.get::<Claim>(&consumer)).transpose()?.flatten();
        let Some((claim, _)) = claim else { return Ok(None) };
        let of = |(id, resources): (&ProviderId, &_)| {
            (id.to_string(), json!({ "resources": resources, "generation": provider::generation(reader, *id) }))
        };
        let taken: Map<String, Value> = claim.allocations.iter().map(of).collect();
        Ok::<_, Fault>(Some((claim, taken)))
    });
    let Some((claim, taken)) = found.await?? else {
        return Ok(request.json_response(json!({ "allocations": {} }), request.now()));
    };
    let mut out = json!({ "allocations": taken });
    if request.minor >= 12 {
        out["project_id"] = Value::from(claim.project.as_str());
        out["user_id"] = Value::from(claim.user.as_str());
    }
    if request.minor >= 28 {
        out["consumer_generation"] = Value::from(generation(&claim));
    }
    if request.minor >= 38 {
        out["consumer_type"] = Value::from(claim.consumer_type.as_str());
    }
    Ok(request.json_response(out, claim.client_updated.unwrap_or_else(|| request.now())))
}

/// `GET /resource_providers/{id}/allocations`
pub(crate) async fn of_provider(Path(id): Path<String>, request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.permits("placement:resource_providers:allocations:list")?;
    let id = id_in(&id)?;
    let term = ClaimTerm::Provider(id).text();
    let found = request.cloud.view().read(|reader| {
        let named = reader.keys_by(BY_PROVIDER_OR_PROJECT, &term);
        let claims: Vec<_> = named.filter_map(|key| reader.entry(key)).cloned().collect();
        required(reader, id).map(|found| (found.generation, claims))
    });
    let (of_provider, claims) = found.await??;
    let (mut all, mut newest) = (Map::new(), None);
    for entry in claims {
        let (claim, _) = Claim::decode_entry(&entry)?;
        let Some(resources) = claim.allocations.get(&id) else { continue };
        let mut one = json!({ "resources": resources });
        if request.minor >= 28 {
            one["consumer_generation"] = Value::from(generation(&claim));
        }
        all.insert(claim.consumer.to_string(), one);
        newest = newest.into_iter().chain(claim.client_updated).reduce(world::Wall::later);
    }
    let out = json!({ "allocations": all, "resource_provider_generation": of_provider });
    Ok(request.json_response(out, newest.unwrap_or_else(|| request.now())))
}

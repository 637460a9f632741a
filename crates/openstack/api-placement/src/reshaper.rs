//! Moves inventories between providers, together with the allocations from them.

use api::Fault;
use api::schema::dashed;
use http::StatusCode;
use placement::reshape::{self, Shape};
use placement::{ProviderId, Refusal};
use serde_json::Value;

use crate::allocations::{allocation_fault, read_many};
use crate::fault::with_context;
use crate::forms;
use crate::inventories::{expected_generation, read, read_all};
use crate::request::Request;

/// `POST /reshaper`
pub(crate) async fn reshape(mut request: Request) -> Result<StatusCode, Fault> {
    request.since(30)?.require_json_body()?.permits_services("placement:reshaper:reshape")?;
    let body = request.json(&forms::RESHAPE).await?;
    let shapes = body["inventories"].as_object().into_iter().flatten();
    let shapes = shapes.map(|(id, value)| read_shape(id, value)).collect::<Result<Vec<_>, Fault>>()?;
    let consumers = read_many(&body["allocations"], request.minor)?;
    let now = request.now();
    let reshaped = request.cloud.decide(request.cx.deadline, |reader, txn| {
        reshape::reshape(reader, request.cloud.managed(), &shapes, &consumers, now, txn)
    });
    reshaped.await.map_err(|refusal| match refusal {
        Refusal::NoProvider(ref id) => not_found(id),
        Refusal::NoClass(_) => with_context("malformed reshaper data", refusal),
        other => allocation_fault(other),
    })?;
    Ok(StatusCode::NO_CONTENT)
}

fn read_shape(id: &str, value: &Value) -> Result<Shape, Fault> {
    Ok(Shape {
        provider: dashed(id).map(ProviderId::from_uuid).ok_or_else(|| not_found(id))?,
        generation: expected_generation(value).unwrap_or(-1),
        inventories: read_all(value, |class, value| Ok(read(class, value)?.0))?,
    })
}

fn not_found(id: &str) -> Fault {
    let text = format!("Resource provider {id} in inventories not found: No resource provider with uuid {id} found");
    Fault::bad_request(text).kind("placement.resource_provider.not_found")
}

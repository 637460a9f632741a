//! The consumers of secrets and containers.

use api::time::iso_seconds;
use api::{Dialect, Fault, Json, QueryParams, Repeat, Routes};
use key_manager::{Access, KeyManager};
use serde_json::{Value, json};

use crate::call::{self, Call, Collection, DeferredBody, to_fault};
use crate::list::{ListQuery, PageParams};

pub(crate) fn routes<C: Collection>() -> Routes<KeyManager> {
    let path = format!("/v1/{}/{{id}}/consumers", C::PLURAL);
    Routes::new(Dialect::Barbican)
        .get(&path, list::<C>)
        // Not replayed through a `GET` of the secret, which can return its payload.
        .post(&path, add::<C>, Repeat::custom())
        .replay(&path, call::show::<C>)
        .delete(&path, remove::<C>)
}

async fn list<C: Collection>(call: Call, params: QueryParams<PageParams>) -> Result<Json<Value>, Fault> {
    let item = call.get::<C>(Access::Read).await?;
    let query = ListQuery(params.pairs);
    let page = query.cut(item.header().consumers.clone(), |consumer| consumer.name.resource.clone());
    let url = call.link_to::<C>(item.id()) + "/consumers";
    Ok(query.respond(&url, "consumers", &page, |consumer| {
        let mut object = C::encode_consumer(&consumer.name);
        object["status"] = json!("ACTIVE");
        object["created"] = json!(iso_seconds(consumer.created));
        object["updated"] = json!(iso_seconds(consumer.created));
        object
    }))
}

async fn add<C: Collection>(
    call: Call,
    DeferredBody(body): DeferredBody<C::ConsumerBody>,
) -> Result<Json<Value>, Fault> {
    call.get::<C>(Access::Read).await?;
    let body = body?;
    let item = call.keys.add_consumer::<C>(&call.caller, call.parse_id::<C>()?, body.into()).await.map_err(to_fault)?;
    Ok(Json(call.encode(&item)))
}

async fn remove<C: Collection>(
    call: Call,
    DeferredBody(body): DeferredBody<C::ConsumerBody>,
) -> Result<Json<Value>, Fault> {
    call.get::<C>(Access::Read).await?;
    let body = body?;
    let item =
        call.keys.remove_consumer::<C>(&call.caller, call.parse_id::<C>()?, body.into()).await.map_err(to_fault)?;
    Ok(Json(call.encode(&item)))
}

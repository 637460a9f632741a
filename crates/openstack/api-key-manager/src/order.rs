//! Orders: requests for generated keys.

use api::body::{Count, IgnoredMembers, OrBlank, OrNull, Text, UnsupportedMember};
use api::time::iso_seconds;
use api::{Dialect, Fault, Json, Param, Parameters, QueryParams, Repeat, ReplayInfo, Routes};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::LOCATION;
use key_manager::{Container, KeyManager, ListScope, NewOrder, Order, OrderId, Reference, Secret, SecretAttributes};
use serde_json::{Value, json};
use store::Record;

use crate::call::{Call, DeferredBody, to_fault};
use crate::list::{LIMIT, ListQuery, MARKER, OFFSET};
use crate::payload::refuse_member;
use crate::secret::parse_expiration;

const PLURAL: &str = "orders";

pub(crate) fn routes() -> Routes<KeyManager> {
    Routes::new(Dialect::Barbican)
        .get("/v1/orders", list)
        .post("/v1/orders", create, Repeat::creates_custom(Order::TABLE))
        .replay("/v1/orders", replay)
        .get("/v1/orders/{id}", show)
        .delete("/v1/orders/{id}", delete)
}

api::body! {
    /// A request for a key.
    struct OrderBody {
        /// `key` or `asymmetric`.
        "type" => kind: Text<1, 255>,
        "meta" => meta: OrderMeta,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// The attributes of the key.
    struct OrderMeta {
        "name" => name: OrNull<Text<0, 255>>,
        "algorithm" => algorithm: Text<1, 255>,
        "bit_length" => bit_length: Count<1, 32_767>,
        "mode" => mode: OrNull<Text<0, 255>>,
        /// An ISO 8601 time; without a zone, in UTC.
        "expiration" => expiration: OrNull<Text<0, 255>>,
        /// Keys are always stored as `application/octet-stream`.
        "payload_content_type" => content_type: OrBlank<Text<0, 255>>,
        // The schema's error for a long one would quote it.
        /// It encrypts the private key of a pair.
        "passphrase" => passphrase: OrBlank<Text<0, { usize::MAX }>>,
        /// The same, as python-barbicanclient spells it.
        "pass_phrase" => client_passphrase: OrBlank<Text<0, { usize::MAX }>>,
        "payload" => _payload: UnsupportedMember,
        "*" => _others: IgnoredMembers,
    }
}

fn encode(call: &Call, order: &Order) -> Value {
    let mut object = json!({
        "order_ref": call.link(&format!("{PLURAL}/{}", order.id)),
        "meta": serde_json::from_str::<Value>(&order.meta_json).unwrap_or_default(),
        "status": "ACTIVE",
        "creator_id": order.header.creator.as_str(),
        "created": iso_seconds(order.header.created),
        "updated": iso_seconds(order.header.updated),
    });
    match order.result {
        Reference::Secret(id) => {
            object["type"] = json!("key");
            object["secret_ref"] = json!(call.link_to::<Secret>(id));
        }
        Reference::Container(id) => {
            object["type"] = json!("asymmetric");
            object["container_ref"] = json!(call.link_to::<Container>(id));
        }
    }
    object
}

struct OrderParams;

impl Parameters for OrderParams {
    const ALL: &'static [Param] =
        &[LIMIT, OFFSET, MARKER, Param::new("meta", "Only those whose `meta` contains this text.")];
}

async fn list(call: Call, params: QueryParams<OrderParams>) -> Result<Json<Value>, Fault> {
    let query = ListQuery(params.pairs);
    let mut all = call.keys.list::<Order>(&call.caller, ListScope::Project).await.map_err(to_fault)?;
    all.retain(|order| query.find("meta").is_none_or(|text| order.meta_json.contains(text)));
    let page = query.cut(all, Order::id);
    Ok(query.respond(&call.link(PLURAL), PLURAL, &page, |order| encode(&call, order)))
}

async fn create(call: Call, DeferredBody(body): DeferredBody<OrderBody>) -> Result<Response, Fault> {
    call.require_member()?;
    let OrderBody { kind, meta, .. } = body?;
    let is_asymmetric = kind.trim().eq_ignore_ascii_case("asymmetric");
    if !is_asymmetric && !kind.trim().eq_ignore_ascii_case("key") {
        return Err(refuse_member("type", "the type of an order is key or asymmetric"));
    }
    let expires = parse_expiration(meta.expiration.as_deref())?;
    let mut shown = json!({
        "name": meta.name,
        "algorithm": meta.algorithm,
        "bit_length": meta.bit_length,
        "mode": meta.mode,
        "expiration": expires.map(iso_seconds),
        "payload_content_type": meta.content_type,
    });
    // python-barbicanclient passes all members to a constructor, and that of a key pair has no mode.
    shown.as_object_mut().into_iter().for_each(|members| members.retain(|_, value| !value.is_null()));
    let new = NewOrder {
        is_asymmetric,
        name: meta.name,
        attributes: SecretAttributes {
            algorithm: Some(meta.algorithm),
            mode: meta.mode,
            bit_length: u32::try_from(meta.bit_length).ok(),
            expires,
            ..SecretAttributes::default()
        },
        passphrase: meta.passphrase.or(meta.client_passphrase),
        meta_json: shown.to_string(),
    };
    let id = Box::pin(key_manager::create_order(&call.keys, &call.caller, &new, call.cx.deadline))
        .await
        .map_err(to_fault)?;
    Ok(respond_accepted(&call, &id.to_string()))
}

async fn replay(call: Call, info: ReplayInfo) -> Result<Response, Fault> {
    let id = info.ids().next().ok_or_else(|| Fault::internal("a completed creation names no record"))?;
    Ok(respond_accepted(&call, id))
}

fn respond_accepted(call: &Call, id: &str) -> Response {
    let url = call.link(&format!("{PLURAL}/{id}"));
    let body = json!({ "order_ref": url });
    (StatusCode::ACCEPTED, [(LOCATION, url)], Json(body)).into_response()
}

async fn find(call: &Call) -> Result<Order, Fault> {
    let id: OrderId = call.param(0).parse().map_err(|_| Fault::not_found("Order not found."))?;
    call.keys.get_order(&call.caller, id).await.map_err(to_fault)
}

async fn show(call: Call) -> Result<Json<Value>, Fault> {
    Ok(Json(encode(&call, &find(&call).await?)))
}

async fn delete(call: Call) -> Result<StatusCode, Fault> {
    call.keys.delete::<Order>(&call.caller, find(&call).await?.id).await.map_err(to_fault)?;
    Ok(StatusCode::NO_CONTENT)
}

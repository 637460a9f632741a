//! The resources of Barbican that do not exist here: orders, and the transport keys and secret stores of its plugins.

use std::future::ready;

use api::{Caller, Dialect, Fault, Json, Repeat, Routes, Support};
use key_manager::KeyManager;
use serde_json::{Value, json};

pub(crate) const TRANSPORT_KEYS: &str =
    "Transport keys are not supported by this cloud. Omit them: TLS protects payloads.";
const ORDERS: &str = "Orders are not supported by this cloud. Generate the key yourself, for example with `openssl rand`, \
                      and store it with `openstack secret store`.";

pub(crate) fn routes() -> Routes<KeyManager> {
    let mut routes = Routes::new(Dialect::Barbican)
        .get("/v1/secret-stores", refuse_stores)
        .get("/v1/secret-stores/{id}", refuse_stores)
        .post("/v1/secret-stores/{id}/preferred", refuse_stores, Repeat::harmless())
        .delete("/v1/secret-stores/{id}/preferred", refuse_stores)
        .all_are(Support::Refused);
    for (plural, reason) in [("orders", ORDERS), ("transport_keys", TRANSPORT_KEYS)] {
        let path = format!("/v1/{plural}");
        routes = routes
            // Tools that clean up a project list everything.
            .get(&path, move |caller: Caller| ready(list_nothing(&caller, plural)))
            .is(Support::AlwaysEmpty)
            .post(&path, move |_: Caller| ready(Fault::not_implemented(reason)), Repeat::harmless())
            .is(Support::Refused);
    }
    routes
}

fn list_nothing(caller: &Caller, plural: &str) -> Result<Json<Value>, Fault> {
    caller.require(if plural == "orders" { "member" } else { "reader" })?;
    Ok(Json(json!({ plural: [], "total": 0 })))
}

/// The status and phrase of a Barbican with one backend.
async fn refuse_stores(_: Caller) -> Fault {
    Fault::not_found("Multiple backends support is not enabled. This cloud has one secret store, and no plugins.")
}

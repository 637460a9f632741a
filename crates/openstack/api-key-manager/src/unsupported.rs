//! The resources of Barbican that do not exist here: the transport keys and secret stores of its plugins.

use std::future::ready;

use api::{Caller, Dialect, Fault, Json, Repeat, Routes, Support};
use key_manager::KeyManager;
use serde_json::{Value, json};

pub(crate) const TRANSPORT_KEYS: &str =
    "Transport keys are not supported by this cloud. Omit them: TLS protects payloads.";

pub(crate) fn routes() -> Routes<KeyManager> {
    Routes::new(Dialect::Barbican)
        .get("/v1/secret-stores", refuse_stores)
        .get("/v1/secret-stores/{id}", refuse_stores)
        .post("/v1/secret-stores/{id}/preferred", refuse_stores, Repeat::harmless())
        .delete("/v1/secret-stores/{id}/preferred", refuse_stores)
        .all_are(Support::Refused)
        .get("/v1/transport_keys", list_transport_keys)
        .is(Support::AlwaysEmpty)
        .post("/v1/transport_keys", |_: Caller| ready(Fault::not_implemented(TRANSPORT_KEYS)), Repeat::harmless())
        .is(Support::Refused)
}

/// Tools that clean up a project list everything.
async fn list_transport_keys(caller: Caller) -> Result<Json<Value>, Fault> {
    caller.require("reader")?;
    Ok(Json(json!({ "transport_keys": [], "total": 0 })))
}

/// The status and phrase of a Barbican with one backend.
async fn refuse_stores(_: Caller) -> Fault {
    Fault::not_found("Multiple backends support is not enabled. This cloud has one secret store, and no plugins.")
}

//! The multi-store API. There is a single store, which handles replication internally.

use api::{Caller, Fault, Json};
use http::StatusCode;
use serde_json::{Value, json};

/// The name of the store.
pub(crate) const STORE: &str = "default";

/// `GET /v2/info/stores`.
pub(crate) async fn list(_caller: Caller) -> Json<Value> {
    Json(json!({
        "stores": [{
            "id": STORE,
            "description": "Replicated among the hosts of this cloud",
            // A string, as Glance sends it.
            "default": "true",
        }],
    }))
}

/// Rejects unknown stores.
pub(crate) fn check<'a>(mut named: impl Iterator<Item = &'a str>) -> Result<(), Fault> {
    match named.find(|name| *name != STORE) {
        Some(other) => {
            let text = format!("There is no store {other}: the only store is {STORE}.");
            Err(Fault::new(StatusCode::CONFLICT, text))
        }
        None => Ok(()),
    }
}

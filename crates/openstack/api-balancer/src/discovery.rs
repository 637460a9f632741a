//! Discovery of versions and providers.

use api::{Fault, Json, QueryParams, RequestCx};
use balancers::Provider;
use serde_json::{Value, json};

use crate::call::Call;
use crate::list::{ShowParams, fields};

/// The newest version whose additions exist here, or are refused by name: 2.27 has added HSTS.
const NEWEST_MINOR: u16 = 27;
/// The release date of that version.
const UPDATED: &str = "2023-05-05T00:00:00Z";

/// `GET /`. Octavia has no microversions: clients detect features by the last version in this list.
pub(crate) async fn versions(cx: RequestCx) -> Json<Value> {
    let url = format!("{}/load-balancer/v2", cx.platform.public_url);
    let version = |minor: u16| {
        let status = if minor == NEWEST_MINOR { "CURRENT" } else { "SUPPORTED" };
        json!({ "id": format!("v2.{minor}"), "status": status, "updated": UPDATED, "links": [{ "rel": "self", "href": url }] })
    };
    let versions: Vec<Value> = (0..=NEWEST_MINOR).map(version).collect();
    Json(json!({ "versions": versions }))
}

/// `GET /lbaas/providers`: the names that clients request by default.
pub(crate) async fn providers(_: Call, query: QueryParams<ShowParams>) -> Result<Json<Value>, Fault> {
    let fields = fields(&query.pairs)?;
    let shown = |provider: &Provider| -> Value {
        let all = [("name", provider.name()), ("description", "HAProxy and nftables without service VMs.")];
        all.into_iter().filter(|(name, _)| fields.is_empty() || fields.iter().any(|field| field == name)).collect()
    };
    let providers: Vec<Value> = Provider::ALL.iter().map(shown).collect();
    Ok(Json(json!({ "providers": providers })))
}

//! The resources of Octavia that do not exist here: flavors, availability zones, their profiles, and amphorae.
//!
//! Their lists are empty, and need the same roles as in Octavia.

use std::future::ready;

use api::{Caller, Dialect, Fault, Json, Repeat, Routes, Support};
use balancers::{Choice, Provider};
use serde_json::{Value, json};

use crate::call::{Call, LoadBalancing};

/// The path, the plural name in a body, and the noun of each list that is always empty, and the role that may read it.
const EMPTY: [(&str, &str, &str, &str); 4] = [
    ("/lbaas/flavors", "flavors", "flavors", "reader"),
    ("/lbaas/flavorprofiles", "flavorprofiles", "flavor profiles", "admin"),
    ("/lbaas/availabilityzones", "availability_zones", "availability zones", "reader"),
    ("/lbaas/availabilityzoneprofiles", "availability_zone_profiles", "availability zone profiles", "admin"),
];

pub(crate) fn routes() -> Routes<LoadBalancing> {
    let mut routes = Routes::new(Dialect::Octavia)
        .get("/octavia/amphorae/{id}", amphora)
        .delete("/octavia/amphorae/{id}", amphora)
        .get("/octavia/amphorae/{id}/stats", amphora)
        .put("/octavia/amphorae/{id}/config", amphora)
        .put("/octavia/amphorae/{id}/failover", amphora)
        .all_are(Support::Refused)
        .get("/octavia/amphorae", |call: Call| ready(empty(&call, "amphorae", "admin")))
        .is(Support::AlwaysEmpty);
    // Any id below these paths is unknown.
    for (path, many, noun, role) in EMPTY {
        let list = move |call: Call| ready(empty(&call, many, role));
        let refuse = move |_: Caller| {
            let text =
                format!("Load balancer {noun} are not supported by this cloud. Create load balancers without one.");
            ready(Fault::not_implemented(text))
        };
        routes =
            routes.get(path, list).is(Support::AlwaysEmpty).post(path, refuse, Repeat::harmless()).is(Support::Refused);
    }
    for many in ["flavor_capabilities", "availability_zone_capabilities"] {
        let list = move |call: Call| ready(capabilities(&call, many));
        routes = routes.get(&format!("/lbaas/providers/{{provider}}/{many}"), list).is(Support::AlwaysEmpty);
    }
    routes
}

fn empty(call: &Call, many: &str, role: &'static str) -> Result<Json<Value>, Fault> {
    if !call.requester.admin {
        call.caller.require(role)?;
    }
    Ok(Json(json!({ many: [], format!("{many}_links"): [] })))
}

fn capabilities(call: &Call, many: &str) -> Result<Json<Value>, Fault> {
    call.caller.require_admin()?;
    let provider = call.params.first().map_or("", String::as_str);
    Provider::parse(provider).map_err(|error| Fault::not_found(error.to_string()))?;
    Ok(Json(json!({ many: [] })))
}

async fn amphora(_: Caller) -> Fault {
    Fault::not_implemented(
        "This cloud has no amphorae: load balancers run on its nodes, without service VMs. To move one, use \
         `openstack loadbalancer failover`.",
    )
}

//! The resources of Octavia that do not exist here: flavors, availability zones, their profiles, and amphorae.

use api::{Caller, Dialect, Fault, Json, Path, Repeat, Routes, Support};
use balancers::{Choice, Provider};
use serde_json::{Value, json};

use crate::call::LoadBalancing;

/// The path, the plural name in a body, and the noun of each list that is always empty.
const EMPTY: [(&str, &str, &str); 4] = [
    ("/lbaas/flavors", "flavors", "flavors"),
    ("/lbaas/flavorprofiles", "flavorprofiles", "flavor profiles"),
    ("/lbaas/availabilityzones", "availability_zones", "availability zones"),
    ("/lbaas/availabilityzoneprofiles", "availability_zone_profiles", "availability zone profiles"),
];

pub(crate) fn routes() -> Routes<LoadBalancing> {
    let mut routes = Routes::new(Dialect::Octavia)
        .get("/octavia/amphorae", amphorae)
        .get("/octavia/amphorae/{id}", amphorae)
        .delete("/octavia/amphorae/{id}", amphorae)
        .get("/octavia/amphorae/{id}/stats", amphorae)
        .put("/octavia/amphorae/{id}/config", amphorae)
        .put("/octavia/amphorae/{id}/failover", amphorae)
        .all_are(Support::Refused);
    // Any id below these paths is unknown.
    for (path, many, noun) in EMPTY {
        let list = move |_: Caller| std::future::ready(Json(json!({ many: [], format!("{many}_links"): [] })));
        let refuse = move |_: Caller| {
            let text =
                format!("Load balancer {noun} are not supported by this cloud. Create load balancers without one.");
            std::future::ready(Fault::not_implemented(text))
        };
        routes =
            routes.get(path, list).is(Support::AlwaysEmpty).post(path, refuse, Repeat::harmless()).is(Support::Refused);
    }
    for many in ["flavor_capabilities", "availability_zone_capabilities"] {
        let list = move |_: Caller, Path(provider): Path<String>| std::future::ready(capabilities(&provider, many));
        routes = routes.get(&format!("/lbaas/providers/{{provider}}/{many}"), list).is(Support::AlwaysEmpty);
    }
    routes
}

fn capabilities(provider: &str, many: &str) -> Result<Json<Value>, Fault> {
    Provider::parse(provider).map_err(|error| Fault::not_found(error.to_string()))?;
    Ok(Json(json!({ many: [] })))
}

async fn amphorae(_: Caller) -> Fault {
    Fault::not_implemented(
        "This cloud has no amphorae: load balancers run on its nodes, without service VMs. To move one, use \
         `openstack loadbalancer failover`.",
    )
}

//! The Octavia-compatible load balancer API (v2).
//!
//! Each kind of object has a module with its response attributes, its request bodies and its routes. A handler turns its
//! body into one [`balancers::Request`], and passes it to the service ([`call`]). Showing and listing are the same for all
//! kinds ([`collection`], [`list`]). References to the key manager are read at the request ([`certificates`]).
//!
//! Out of scope: the rules of balancers (crate `balancers`), and their placement (`balancer-workflows`). Amphorae,
//! flavors and availability zones do not exist here: requests for them are refused by name.

mod balancer;
mod call;
mod certificates;
mod collection;
mod discovery;
mod fault;
mod kinds;
mod list;
mod listener;
mod member;
mod monitor;
mod object;
mod policy;
mod pool;
mod quota;
mod rule;
mod status;
#[cfg(test)]
mod tests;
mod tls;
mod unsupported;

use api::{Dialect, Routes, Site};

pub use crate::call::LoadBalancing;
pub use crate::certificates::CertificateSource;

/// The path of the service in the catalog.
const ROOT: &str = "/load-balancer";

/// Adds the API to `site`. Clients use both spellings of its version.
pub fn mount(site: Site, state: LoadBalancing) -> Site {
    site.nest(ROOT, Routes::new(Dialect::Octavia).get("/", discovery::versions), ())
        .nest(&format!("{ROOT}/v2"), routes(), state.clone())
        .nest(&format!("{ROOT}/v2.0"), routes(), state)
}

/// The routes under `/load-balancer/v2`.
pub fn routes() -> Routes<LoadBalancing> {
    Routes::new(Dialect::Octavia)
        .titled("Load balancer")
        .merge(balancer::routes())
        .merge(status::routes())
        .merge(listener::routes())
        .merge(pool::routes())
        .merge(member::routes())
        .merge(monitor::routes())
        .merge(policy::routes())
        .merge(rule::routes())
        .merge(quota::routes())
        .get("/lbaas/providers", discovery::providers)
        .merge(unsupported::routes())
}

//! The Barbican-compatible key manager API (v1).
//!
//! Secrets and containers each have a module with their own routes. Their ACLs, consumers and deletion are the same, and
//! generic over [`call::Collection`].
//!
//! Out of scope: rights and other rules (crate `key-manager`). Transport keys and secret stores are refused.

mod acl;
mod call;
mod consumer;
mod container;
mod discovery;
mod list;
mod metadata;
mod order;
mod payload;
mod quota;
mod secret;
mod secret_list;
#[cfg(test)]
mod tests;
mod unsupported;

use api::{Dialect, Routes, Site};
use key_manager::{Container, KeyManager, Secret};

/// Adds the API to `site`.
pub fn mount(site: Site, keys: KeyManager) -> Site {
    site.nest(call::ROOT, routes(), keys)
}

/// The routes under `/key-manager`.
pub fn routes() -> Routes<KeyManager> {
    Routes::new(Dialect::Barbican)
        .titled("Key manager")
        .microversions(call::SERVICE, discovery::OLDEST, discovery::NEWEST)
        .get("/", discovery::list_versions)
        .get("/v1", discovery::show_version)
        .merge(secret::routes())
        .merge(metadata::routes())
        .merge(acl::routes::<Secret>())
        .merge(consumer::routes::<Secret>())
        .merge(container::routes())
        .merge(acl::routes::<Container>())
        .merge(consumer::routes::<Container>())
        .merge(order::routes())
        .merge(quota::routes())
        .merge(unsupported::routes())
}

//! The complete placement API (microversions 1.0 to 1.39).
//!
//! A thin layer: a handler validates the request ([`request`]), calls one function of the crate `placement`, and
//! encodes the result. Body and query schemas are data ([`forms`]), and [`api::schema`] validates requests against
//! them.
//!
//! Administrators and services of the cloud see and change everything. Other users see only the usage of their own project.
//!
//! Deliberately absent: changes to resources that the cell manages. Nodes and the claims of servers are visible here,
//! but change only with the node or the server.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a handler maps a few errors to the messages that its clients expect, and leaves the rest to `fault`, \
     which matches exhaustively"
)]

mod aggregates;
mod allocations;
mod candidates;
mod classes;
mod fault;
mod forms;
mod inventories;
mod provider_traits;
mod providers;
mod query;
mod request;
mod reshaper;
mod traits;
mod usages;
mod versions;

#[cfg(test)]
mod tests;

use api::{Dialect, Microversion, Repeat, Routes};
use http::StatusCode;
use placement::catalog::CustomName;
use placement::{Placement, Provider};
use store::Record;

use crate::forms::queries;

/// The oldest microversion, and the default.
pub const VERSION_MIN: Microversion = Microversion(1, 0);
/// The newest version.
pub const VERSION_MAX: Microversion = Microversion(1, 39);
/// The path of this API in the catalog; links begin with it.
const PREFIX: &str = "/placement";

/// All routes under `/placement`, each with the schema of the newest microversion.
pub fn routes() -> Routes<Placement> {
    Routes::new(Dialect::Placement)
        .titled("Placement")
        .microversions("placement", VERSION_MIN, VERSION_MAX)
        .get("/", versions::root)
        .get("/resource_providers", providers::list)
        .takes(None, Some(&queries::PROVIDERS))
        .post("/resource_providers", providers::create, Repeat::creates_custom(Provider::TABLE))
        .takes(Some(&forms::NEW_PROVIDER), None)
        .replay("/resource_providers", providers::created)
        .get("/resource_providers/{id}", providers::show)
        .put("/resource_providers/{id}", providers::update)
        .takes(Some(&forms::PROVIDER), None)
        .delete("/resource_providers/{id}", providers::delete)
        .get("/resource_providers/{id}/inventories", inventories::list)
        .post("/resource_providers/{id}/inventories", inventories::create, Repeat::custom())
        .takes(Some(&forms::NEW_INVENTORY), None)
        .replay("/resource_providers/{id}/inventories", inventories::created)
        .put("/resource_providers/{id}/inventories", inventories::replace)
        .takes(Some(&forms::INVENTORIES), None)
        .delete("/resource_providers/{id}/inventories", inventories::clear)
        .get("/resource_providers/{id}/inventories/{class}", inventories::show)
        .put("/resource_providers/{id}/inventories/{class}", inventories::update)
        .takes(Some(&forms::INVENTORY), None)
        .delete("/resource_providers/{id}/inventories/{class}", inventories::delete)
        .get("/resource_providers/{id}/usages", usages::of_provider)
        .get("/resource_providers/{id}/allocations", allocations::of_provider)
        .get("/resource_providers/{id}/aggregates", aggregates::list)
        .put("/resource_providers/{id}/aggregates", aggregates::replace)
        .takes(Some(&forms::AGGREGATES), None)
        .get("/resource_providers/{id}/traits", provider_traits::list)
        .put("/resource_providers/{id}/traits", provider_traits::replace)
        .takes(Some(&forms::TRAITS), None)
        .delete("/resource_providers/{id}/traits", provider_traits::clear)
        .get("/allocation_candidates", candidates::list)
        .takes(None, Some(&queries::CANDIDATES))
        .post("/allocations", allocations::set_many, Repeat::status_only(StatusCode::NO_CONTENT))
        .takes(Some(&forms::MANY_ALLOCATIONS), None)
        .get("/allocations/{consumer}", allocations::of_consumer)
        .put("/allocations/{consumer}", allocations::set)
        .takes(Some(&forms::ALLOCATIONS), None)
        .delete("/allocations/{consumer}", allocations::delete)
        .post("/reshaper", reshaper::reshape, Repeat::status_only(StatusCode::NO_CONTENT))
        .takes(Some(&forms::RESHAPE), None)
        .get("/usages", usages::of_project)
        .takes(None, Some(&queries::USAGES))
        .get("/resource_classes", classes::list)
        .post("/resource_classes", classes::create, Repeat::creates_custom(CustomName::TABLE))
        .takes(Some(&forms::CLASS), None)
        .replay("/resource_classes", classes::created)
        .get("/resource_classes/{name}", classes::show)
        .put("/resource_classes/{name}", classes::put)
        .delete("/resource_classes/{name}", classes::delete)
        .get("/traits", traits::list)
        .takes(None, Some(&queries::TRAITS))
        .get("/traits/{name}", traits::show)
        .put("/traits/{name}", traits::put)
        .delete("/traits/{name}", traits::delete)
}

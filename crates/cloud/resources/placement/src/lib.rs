//! Resource accounting: providers with inventories, claims on them, and quota.
//!
//! Planning functions read a snapshot and return a fragment for the caller's transaction, so a manifest of many claims
//! is one commit. Usage is a counter per provider and class, changed by bounded adds; each consumer's claim is a
//! separate record. At every revision the counter equals the sum of the records.
//!
//! - [`provider`]: providers and their generations. [`mod@tree`]: their hierarchy. [`inventory`]: their capacity.
//! - [`node`]: the machines behind them. - [`claim`]: claiming and releasing capacity. - [`quota`]: project limits.
//! - [`groups`]: claims on single child providers, such as NUMA cells and devices.
//! - [`fit`]: the number of equal claims that a node can take. [`batch`]: changes that exceed one transaction.
//!
//! Changes through the placement API: [`catalog`] (names of classes and traits), [`register`] (providers),
//! [`inventory_update`] (inventories), [`allocate`] (allocations), [`mod@reshape`] (both at once). [`managed`] protects
//! providers that the cell manages. [`mod@find`] filters providers; [`Placement`] commits the changes.

pub mod allocate;
pub mod batch;
pub mod catalog;
pub mod claim;
pub mod cpu_model;
mod draft;
pub mod find;
pub mod fit;
pub mod groups;
pub mod inventory;
pub mod inventory_update;
pub mod managed;
pub mod node;
pub mod provider;
pub mod quota;
mod refusal;
pub mod register;
pub mod reshape;
mod service;
#[cfg(test)]
mod tests;
pub mod tree;

use store::{Index, Key, Record};

pub use claim::{Allocations, Claim, ClaimError, ConsumerId, Holder, HolderId, Manifest};
pub use groups::{GroupAllocation, RequestGroup};
pub use inventory::{Inventory, Ratio};
pub use node::Node;
pub use provider::{Provider, ProviderId, ResourceClass};
pub use refusal::Refusal;
pub use service::Placement;

/// Whether a counter exists only to detect concurrent changes, and tracks no usage.
pub fn is_change_counter(key: &Key) -> bool {
    [catalog::NAME_USES, register::PARENT_CHANGES].contains(key)
}

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::of::<node::Node>(node::BY_ZONE, |node, terms| terms.add(&node.zone)),
        Index::of::<node::Node>(cpu_model::BY_CPU, cpu_model::terms),
        Index::new(tree::BY_PARENT, Provider::TABLE, |_, bytes| tree::terms(bytes)),
        Index::new(provider::BY_TERM, Provider::TABLE, |_, bytes| provider::terms(bytes)),
        Index::of::<Claim>(claim::BY_PROVIDER_OR_PROJECT, claim::terms),
    ]
}

/// The prefixes of this crate's keys that hold only a mark or an id. Bundles and recordings show them unredacted.
pub const CLAIMS: &[&str] = &["p/long-name/", "p/name-removed", "p/name/"];

store::tables! {
    /// All tables of this crate.
    pub TABLES: provider::Provider, quota::Limits, quota::Defaults, node::Node, catalog::CustomName, claim::Claim
}

//! Runs load balancers on nodes: accepts their changes, places them, and fails them over.
//!
//! A load balancer has one running operation and at most one that waits, which applies all changes since. Only these
//! operations write its node, bind its ports and send commands. So changes are accepted at any time, and take effect in
//! order.
//!
//! A load balancer has no data, so a suspicion suffices to start it on another node: traffic follows its ports. The ended
//! placement becomes a [`StaleInstance`], and no address is released until each of those is removed or its node is fenced.
//!
//! - [`Balancers`]: the service that the API calls. `operation`: the kinds of operation, and their order.
//! - `choice`: which node may run a load balancer. [`workflows`]: the steps.
//! - [`start`]: the task with which each coordinator reacts to nodes that fail, drain or return.
//! - [`report_service`], [`stats_service`]: health from the nodes, and statistics for the API.
//!
//! Out of scope: the objects of a load balancer and their rules (`balancers`).

mod choice;
mod index;
mod operation;
mod reconciler;
mod reports;
mod service;
mod stale;
mod stats;
mod workflow;

pub use choice::Context;
pub use index::indexes;
pub use operation::{APPLY, CLEANUP, DELETE, FAILOVER, NO_NODE, NO_UPLINK, NODE_UNREACHABLE};
pub use reconciler::start;
pub use reports::report_service;
pub use service::Balancers;
pub use stale::StaleInstance;
pub use stats::stats_service;
pub use workflow::workflows;

store::tables! {
    /// All tables of this crate.
    pub TABLES: stale::StaleInstance
}

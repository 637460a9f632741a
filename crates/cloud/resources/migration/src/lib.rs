//! Moves servers between nodes: live and cold migration, resize, evacuation and unshelve; and for whole nodes, drain
//! and fence.
//!
//! - [`Migrations`] accepts the requests; [`workflows`] execute them.
//! - `migrate`: the migration of one server, and the deletion of the stale copy that it leaves.
//! - `drain`: starts the migrations that empty a node, as planned by [`node_plan`], [`volume_plan`] and
//!   [`balancer_plan`].
//! - [`isolation`]: the fence of a node without a fence device.
//! - [`planner`]: the destinations of all servers of a node. Drains, evacuations, the [`forecast`] and [`rebalance`]
//!   share it. `spare`: nodes that are held for host failures.
//!
//! Out of scope: the migration and fence records, which `servers` defines because it reads them; the transfer itself,
//! which nodes perform.

pub mod balancer_plan;
mod compatibility;
mod disk_moves;
mod drain;
pub mod forecast;
pub mod import;
pub mod isolation;
mod launch;
mod migrate;
pub mod node_plan;
pub mod node_progress;
pub mod planner;
pub mod rebalance;
mod service;
mod spare;
pub mod volume_plan;

use std::sync::Arc;

use coordinator::Workflow;
use servers::step::Context;

pub use drain::Fencer;
pub use drain::accept::{DRAINED, NODE_DRAIN, NODE_FENCE, on_node};
pub use migrate::accept::NewMigration;
pub use service::Migrations;

/// All workflows of this crate. `fencer` powers off nodes.
pub fn workflows(context: &Context, fencer: &Arc<dyn Fencer>) -> Vec<Workflow> {
    let [drain, fence] = drain::workflows(context, fencer);
    vec![
        migrate::workflow(context),
        migrate::clear::workflow(context),
        migrate::place::workflow(),
        drain,
        fence,
        rebalance::workflow(),
    ]
}

//! Returns servers to the state that their tenants asked for, and describes those that are down.
//!
//! The control plane starts them with ordinary operations, so a node never starts a server that has left it.
//!
//! - `rules`: whether a server may start, and the commit that starts it. `hostless`: the same for a server without a host.
//! - `schedule`: when it starts. `reconciler`: the task that follows that schedule.
//! - [`impact`]: the servers and volumes that do not serve. [`shutdown`]: stops all servers for planned power work.

mod hostless;
pub mod impact;
mod reconciler;
pub(crate) mod rules;
mod schedule;
pub mod shutdown;

pub use reconciler::{Context, start};
pub(crate) use rules::is_busy;

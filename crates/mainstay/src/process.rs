//! What a running process consists of: control roles, or the agents of nodes.
//!
//! Arrows point down here as well: [`control`] and [`agents`] put together what they run, the others know only those that
//! they need, and options and logs know nobody.

pub mod agents;
pub mod control;
pub mod etcd_store;
mod fencing;
pub mod logs;
pub mod membership;
pub mod options;
pub mod renew;
pub mod tiny_image;

mod join;
mod metrics;
mod offers_file;
mod operator;
mod otlp;
mod request_metrics;
mod shared_machine;
mod store_check;

/// The release of this program.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

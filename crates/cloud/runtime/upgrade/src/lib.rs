//! Rolling upgrades: the release of every process, and the commit that raises the cell's format level.
//!
//! - `record`: the release that each control process ran last. A node's release is in its own record.
//! - [`follow`]: keeps those records up to date from the directory of processes.
//! - [`Status`]: all known processes, connected or not, and which of them block the upgrade.
//! - [`finish`] and [`service()`]: raise the level.
//!
//! Out of scope: enforcement of the level (`store-format`, `rpc`, the agent's log) and etcd's users (the binary).

mod follow;
mod record;
mod service;
mod status;
#[cfg(test)]
mod tests;

pub use follow::follow;
pub use record::{control_processes, forget};
pub use service::{FinishError, finish, service};
pub use status::{Process, Status};

store::tables! {
    /// All tables of this crate.
    pub TABLES: record::ProcessRelease
}

//! Stops users' writes before the store is full, so that deletes always have the space that they need.
//!
//! The size of the records is known exactly from the view, and falls with each delete. Its limit is the configured one, or a
//! lower one that follows from the engine's capacity. On etcd, history and fragmentation use the quota too.
//!
//! - `policy`: the thresholds, as pure functions. `problems`: their descriptions for operators.
//! - [`Monitor`]: measures the engine when users write, and starts compactions. An idle cell measures nothing.
//! - [`Guard`]: a store that refuses users' writes while etcd's history outgrows its compaction.
//!
//! Out of scope: deciding which transactions are creates. The owner of that rule asks [`Monitor::refuse_create`].

mod guard;
mod monitor;
mod policy;
mod problems;

#[cfg(test)]
mod tests;

pub use guard::Guard;
pub use monitor::{Backend, Monitor};
pub use policy::{Assessment, Capacity, Disk, Quota, size_of};

//! Tests of the core against a small model: a log that can lose unsynced entries, and a driver that can fail.

mod balancers;
mod codec;
mod driver_changes;
mod groups;
pub(crate) mod model;
mod network_removal;
mod nic_limits;
mod recording;
mod retention;
mod routers;
mod script;
mod staleness;
mod sweep;
mod trunks;

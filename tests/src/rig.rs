//! Scenarios on the multi-host cell of [`harness::rig`].

pub mod access;
pub mod ca_rotation;
pub mod failover;
pub mod failures;
pub mod roles;
pub mod store_migration;

pub use failures::FaultSchedule;
pub use harness::rig::*;

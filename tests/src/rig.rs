//! Scenarios on the multi-host cell of [`harness::rig`], and hosts that boot systemd on its network.

pub mod access;
pub mod booted;
pub mod ca_rotation;
pub mod failover;
pub mod failures;
pub mod roles;
pub mod site;
pub mod store_migration;

pub use failures::FaultSchedule;
pub use harness::rig::*;

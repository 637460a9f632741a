//! Chooses hosts for servers, and records the reasons.
//!
//! The choice itself is made by `scheduler-core`: a pure function of a table, a policy and a request. Around it, this crate
//! keeps the table up to date with the store ([`feed`]), the policies with the configuration ([`policies`]), and the last
//! decisions with their reasons ([`recent`]). A program may choose instead ([`program`]), and another policy may be tested in
//! shadow mode ([`shadow`]). Any number of schedulers work side by side without knowing each other: an outdated table costs a
//! retry but never causes a wrong placement, because the claim decides.
//!
//! Deliberately absent: claims.

mod absence;
mod feed;
mod policies;
mod program;
mod recent;
mod retained;
mod scheduler;
mod service;
mod shadow;
mod snapshot;
mod wire;

#[cfg(test)]
mod tests;

pub use policies::policy_of;
pub use program::{Adviser, ProgramConnector};
pub use recent::DecisionRecord;
pub use scheduler::{Context, Scheduler};
pub use service::{reasons, service};
pub use snapshot::{HostRecords, PlanPolicies, list_mismatches};
pub use wire::request as request_from_wire;

//! The caller of a request and the ids of its scope: the part of identity that every resource crate needs.
//!
//! Deliberately absent: records, tokens and passwords (`identity`).

pub mod access;
mod caller;
mod ids;
pub mod ledger;

pub use access::AccessRule;
pub use caller::{AuthError, Caller, NoProject, NotPermitted, ProjectScope};
pub use ids::{BadName, DomainId, GroupId, ID_BYTES_MAX, ProjectId, RoleId, UserId};
pub use ledger::Ledger;
pub use world::origin::OperatorAccess;

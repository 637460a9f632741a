//! The operator role: a record of its own, which no Keystone role implies and the identity API cannot write.
//!
//! - `operator_access`: the tokens and identity providers that have it, pure.
//! - `operator_guard`: refuses the changes by which an `admin` could take over an operator, pure.
//! - `holder`: users and groups by name.
//! - `manage`: assigns and revokes it.
//!
//! Out of scope: its rights, which the console and the RPC authorization table define.

mod holder;
mod manage;

pub use crate::operator_access::{find_role, may_map};
pub use holder::{Assignment, HolderName};
pub use manage::{Operators, Outcome, RoleNote, RoleRequest};

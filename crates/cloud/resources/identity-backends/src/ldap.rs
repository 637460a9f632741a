//! LDAP and Active Directory: logins by bind, and a periodic copy of users and groups into identity's records.
//!
//! - [`Directories`]: the handle, with this process's memory of each directory. `schedule`: its background tasks.
//! - `sync`: one pass. `absence`: the users and groups that a list lacks. `login`: one person.
//! - `detect`, `diagnose`, `known_ids`: answers for operators. `enabling`: a group of the enabled users.
//! - `session`: searches and failover. `lookup`: the searches for one person.
//! - `entry`, `dn`, `person`, `groups`: from entries to users and groups, pure.
//! - `protocol`: the interface to a server; `client` and `transport` implement it.
//!
//! Out of scope: writes to the directory, referrals, Kerberos, and the plan and its commits ([`identity::directory`]).

mod absence;
mod client;
mod detect;
mod diagnose;
mod directories;
pub mod dn;
mod enabling;
mod entry;
mod error;
mod groups;
mod known_ids;
mod login;
mod lookup;
mod person;
mod protocol;
mod report;
mod schedule;
mod session;
mod sync;
mod transport;

#[cfg(test)]
mod tests;

pub use detect::Detection;
pub use diagnose::Diagnosis;
pub use directories::Directories;
pub use error::{LdapError, Refusal, ServerError, ServerFailure};
pub use identity::directory::Counts;
pub use known_ids::{EntryKind, IdComparison, KnownEntries};
pub use report::{SyncMode, SyncReport};
pub use transport::read_message;

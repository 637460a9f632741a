//! Writes the entries of the audit log into the store.
//!
//! - [`Recorder`]: a store wrapper that adds an entry to each commit of a request, so that the two are atomic. It reads the
//!   request from [`world::origin::current`], so no handler can omit it.
//! - `resources`, `children`, `catalog`: the resources that a transaction changes. `history`: the operations that it ends.
//! - [`AuditLog`]: entries without a change in the store. Logins, sessions and refusals pass through `limiter`.
//! - [`StoredEntry`]: the table in which entries wait to be archived.
//!
//! Out of scope: the hash chain, retention, queries and export.

mod catalog;
mod children;
mod entry;
mod history;
mod limiter;
mod log;
mod recorder;
mod resources;
#[cfg(test)]
mod tests;

pub use entry::{StoredEntry, resource};
pub use limiter::S3_SIGNATURE;
pub use log::AuditLog;
pub use proto::audit::state::v1::{Actor, ActorType, Entry, Outcome, Resource, Usage};
pub use recorder::{BIN_RELEASE, Meter, OPERATION_ENDED, Recorder};

store::tables! {
    /// All tables of this crate.
    pub TABLES: entry::StoredEntry
}

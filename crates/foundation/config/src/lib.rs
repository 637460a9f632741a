//! The configuration of a cell: typed keys, their values, and how a change reaches the processes.
//!
//! Think of one table of [`keys`], each with a type, a range, a default and the scopes at which it may be set. The values are
//! in the store. Each process receives the whole [`Document`] whenever it changes, keeps it in its [`Settings`], and reads a
//! value there at the moment at which it is needed. So no change needs a restart.
//!
//! - [`keys`]: the table. [`key`], [`value`], [`scope`]: a key's definition, its values, and where it can be set. **The
//!   most specific value applies: node, then role, then zone, then cell, then the key's default.** [`networks`]:
//!   values that name addresses. [`clients`]: values that name keys. [`pools`]: the configured volume pools.
//! - [`document`]: all values, and which of them a release understands. [`explain`]: the origin of an effective value.
//! - [`plan`]: turns a change request and the current state into one transaction, or a refusal that lists the allowed
//!   values. Pure. [`mod@change`]: commits it. [`stored`]: the tables, and the history of changes.
//! - [`source`]: the document and its changes, for the processes that distribute it. [`wire`]: its form between processes.
//! - [`settings`]: the configuration that a process uses. [`restored`]: the value that marks a copy of a cell.
//!
//! Deliberately absent: files, environment variables, the transport of the document, and the effect of values.

pub mod change;
pub mod clients;
pub mod document;
pub mod explain;
pub mod key;
pub mod keys;
pub mod networks;
pub mod plan;
pub mod pools;
pub mod restored;
pub mod scope;
pub mod settings;
pub mod source;
pub mod stored;
pub mod text_file;
pub mod value;
pub mod wire;

pub use change::{ChangeOutcome, change};
pub use clients::ClientKeys;
pub use document::{Document, Slot, StoredValue};
pub use key::{Key, Spec};
pub use networks::Networks;
pub use plan::{ChangeRequest, Refusal};
pub use scope::{ConfigLocation, Level, Scope};
pub use settings::Settings;
pub use source::Source;
pub use stored::carry;
pub use value::{Bucket, NfsPools, Physnets, Pools, Ratio, RoleNames, Syslog, Unit, Value, ValueKind, Weights, Words};

#[cfg(test)]
mod tests;

store::tables! {
    /// All tables of this crate.
    pub TABLES: stored::ValueRecord, stored::Head, stored::Change
}

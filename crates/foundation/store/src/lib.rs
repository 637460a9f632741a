//! The cell's store: a small port, and the code that all engines and users share.
//!
//! It is an ordered map from keys to values with one number, the [`Revision`], that rises with each commit. A [`Txn`]
//! has preconditions and changes, and is atomic. A watch reports every change exactly once and in order.
//!
//! - [`port`]: the trait [`Store`] and its types; this is all that an engine has to implement.
//! - [`core`]: preconditions, bounded adds, revisions and history as one pure state machine. An engine that has a log
//!   to append to (SQLite, the simulator's disk) needs only [`engine::Journal`] and gets the rest from here.
//! - [`table`]: typed records over keys. [`about`]: table metadata for the rest of the cell.
//! - [`limit`]: the limit that each table declares. [`tally`]: the records and bytes of each owner.
//! - [`view`]: all records of a process in memory, fed by one watch, with indexes and linearizable reads. [`View::decide`]: the
//!   way to change them.
//! - [`commit_hook`]: additions to transactions that another part of the process commits.
//! - [`forward`]: transactions that another process commits.
//! - [`conformance`]: the tests that every engine must pass.
//! - [`memory`]: a store for tests of code that uses one. [`double`]: stores that lose answers, for the same.
//!
//! Out of scope: leases, locks, time. Ownership is a compare-and-swap on a record; liveness is tracked elsewhere.

pub mod about;
pub mod commit_hook;
pub mod conformance;
pub mod core;
mod dictionary;
pub mod double;
pub mod engine;
pub mod fields;
pub mod forward;
pub mod heads;
pub mod list_index;
pub mod memory;
pub mod port;
pub mod prefixes;
pub mod table;
pub mod view;

pub use about::audit::{self, AuditClass, AuditRank, AuditSummary};
pub use about::limit::{self, Limiter, OwnerField, OwnerKind, RecordLimit};
pub use about::{About, Events, Fact, Redaction, Table, WrittenBy};
pub use commit_hook::{CommitHook, Hookable};
pub use port::{
    Batch, CONTENDED, CommitError, Entry, Event, Generation, Key, KeyRange, Op, Page, Precondition, ReadError,
    Revision, Store, Txn, TxnError, UNDECIDED, UNREADABLE, UNWRITABLE, Value, Watch, WatchError,
};
pub use prefixes::Prefixes;
pub use table::{DecodeError, IdText, Record};
pub use view::{
    CompleteView, DECIDE_TIMEOUT, DecideError, DecideOutcome, Derived, Index, IndexJoin, ReadSet, Reader, Source,
    Staleness, State, Terms, View, Writer, merged, request, tally,
};

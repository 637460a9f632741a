//! The store on one machine: SQLite under the engine's committer.
//!
//! SQLite serves as an inspectable log: the whole state is in memory, every group of commits is one SQLite transaction
//! with a full sync, and the file is read once, when the store is opened. So it opens at once after a crash, and no
//! read touches the disk.
//!
//! The committer has a thread of its own, because SQLite's calls block. If a sync fails, the state of the disk is unknown: the
//! engine ends, and the caller of [`open`] has to end the process and open the store again.
//!
//! - `open`: the lock, the schema, the committer's thread.
//! - `journal`: one group, one transaction; checkpoints; which failures are harmless. `rows`: its statements.
//! - `log`: why a change is appended first and moved later. `schema`, `load`: the tables, and reading them.
//!
//! Out of scope: a second process. Others reach this store through the process that has it open.

mod error;
mod journal;
mod load;
mod lock;
mod log;
mod open;
mod rows;
mod schema;

pub use error::OpenError;
pub use lock::Lock;
pub use open::{NoObserver, Observer, Settings, open, open_at, open_with};

#[cfg(test)]
mod tests;

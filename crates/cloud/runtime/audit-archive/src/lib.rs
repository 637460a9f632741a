//! The audit log outside the store: a hash chain of signed blocks in segment files, with a replica at every coordinator.
//!
//! Entries leave the store in three steps, each of which any coordinator can perform or repeat:
//!
//! 1. One commit replaces the chain's head with the signed header of a new block, and lists the block's entries.
//! 2. Each replica builds that block from its view of the store, and appends it to a segment file.
//! 3. The entries are deleted from the store, and only then can the next block be chained.
//!
//! So the store decides the order, and a file never contains an uncommitted block.
//!
//! - [`archiver`]: those steps. [`chain`]: the head, and the next header. [`maintenance`]: catch-up, indexes, expiry.
//! - [`segment`]: the file format. [`replica`]: the files of one process. [`index`], [`filter`]: finding entries.
//! - [`read`]: queries and scans. [`verify`]: comparison with the chain. [`export`]: S3 and syslog.
//! - [`page`]: pages for the console. [`tenant`]: the part of an entry that a project may read.
//! - [`action`]: the conditions on action and outcome. The same queries read the history of operations, which entries carry.
//! - [`backup`]: the blocks that belong to a backup of the store.
//!
//! Out of scope: the content of entries, and when they are written (`audit-log`).

mod action;
mod archive;
mod archiver;
pub mod backup;
mod block_set;
mod chain;
mod export;
mod filter;
mod index;
pub mod json;
mod maintenance;
pub mod moment;
mod page;
mod peers;
mod problems;
mod read;
mod replica;
mod retention;
pub mod segment;
mod service;
mod tenant;
mod verify;

use std::sync::Arc;

pub use action::{ActionFilter, UnknownOutcomeError};
pub use archive::{Archive, Context};
pub use filter::Filter;
pub use page::is_marker;
pub use read::{FoundEntry, ReadError, Scan};
pub use service::service;

store::tables! {
    /// All tables of this crate.
    pub TABLES: chain::Head, export::Cursor
}

/// Starts archiving and exporting, for as long as the process runs. The view must be complete.
pub fn start(context: Context) -> Arc<Archive> {
    let archive = Arc::new(Archive::new(context));
    let world = archive.world();
    world.spawn("audit archiver", archiver::run(Arc::clone(&archive)));
    world.spawn("audit maintenance", maintenance::run(Arc::clone(&archive)));
    for sink in [export::Sink::S3, export::Sink::Syslog] {
        world.spawn("audit export", export::run(Arc::clone(&archive), sink));
    }
    archive
}

#[cfg(test)]
mod tests;

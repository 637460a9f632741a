//! Transfers a cell into another store: copies, backups, restores.
//!
//! A restore is a copy from a file. Both fill an empty store through the port, compare every entry, and only then mark
//! the store as a cell. The new store has a later generation than the old one, so its revisions, epochs and
//! descriptions compare as newer than all earlier ones. The format level stays the same.
//!
//! - [`mod@fill`]: fills a store from a source, so that it can be repeated after a crash at any point.
//! - `transfer`: from store to store: the order in which one is abandoned and the other declared complete.
//! - [`backup`]: the format of a backup file.
//!
//! Out of scope: the meaning of entries (the caller provides the transformation), files and paths, and engines (the
//! caller opens both stores).

pub mod backup;
pub mod fill;
#[cfg(test)]
mod tests;
mod transfer;

pub use fill::{CopyError, Source, Transform, fill};
pub use transfer::{StoreNames, copy};

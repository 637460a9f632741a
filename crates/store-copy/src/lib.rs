//! Moves a cell into another store: copies, backups, restores.
//!
//! A restore is a copy from a file. Both fill an empty store through the port, compare every entry, and only then declare the
//! store a cell. The new store has a later generation than the old one, so everything from it outranks everything from before:
//! revisions, epochs and descriptions stay comparable. The format level stays the same.
//!
//! - [`mod@fill`]: fills a store from a source, so that it can be repeated after a crash at any point.
//! - [`mod@copy`]: from store to store: the order in which one is abandoned and the other declared complete.
//! - [`backup`]: the format of a backup file.
//!
//! Deliberately absent: the meaning of entries (the caller provides the necessary changes), files and paths, and engines: the
//! caller has opened both ends.

pub mod backup;
pub mod copy;
pub mod fill;
#[cfg(test)]
mod tests;

pub use copy::copy;
pub use fill::{Carry, CopyError, Source, fill};

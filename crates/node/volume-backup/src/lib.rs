//! Streamed volume backups: their format, and the pipelines that write and restore them.
//!
//! A disk is divided into **chunks** of 64 KiB and **segments** of 256 MiB. Each segment with data has an **index** of
//! its chunks, and the **manifest** lists the indexes. Chunks and indexes are stored in **packs**, whose **trailer** lets
//! an interrupted backup resume. Each level has the SHA-256 of the next. An incremental backup refers to its parent's
//! chunks and indexes where nothing has changed, and never to its manifest, so any backup can be deleted.
//!
//! - `format`: the stored messages; `fetch`: verified reads
//! - writing: `plan` decides what to read, `chunk` compresses, `writer` fills packs, `backup` joins them
//! - reading: `restore` writes a disk; `export` streams a file, whose layout is in `qcow2`
//! - `workers`: the threads; `memory`: a disk for fake nodes and tests
//!
//! Out of scope: opening a disk (`node-storage`), and storing packs (`images`).

mod backup;
mod chunk;
mod export;
mod fetch;
mod format;
mod memory;
mod plan;
mod qcow2;
mod restore;
#[cfg(test)]
mod tests;
mod workers;
mod writer;

use driver::DriverError;

pub use backup::{Backup, Source, pack_bytes};
pub use export::Export;
pub use memory::MemoryDisk;
pub use restore::Restore;
pub use workers::Workers;

type Result<T> = std::result::Result<T, DriverError>;

/// A disk that is backed up or restored. Calls block, and come from several [`Workers`] at once.
pub trait Disk: Send + Sync {
    /// Fills `into` with the bytes at `offset`.
    fn read(&self, offset: u64, into: &mut [u8]) -> Result<()>;

    /// Writes `data` at `offset`.
    fn write(&self, offset: u64, data: &[u8]) -> Result<()>;
}

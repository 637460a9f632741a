//! Incremental backups of the data of a cell's control hosts, in a directory or a bucket.
//!
//! ```text
//! repository.json       the cell that the destination belongs to
//! data/XX/SHA256        chunks, named by their checksum and shared by all snapshots
//! snapshots/ID.json     a manifest, which lists the chunks of one snapshot. ID ends with its checksum
//! locks/                the backups and prunes in progress
//! generations/N         the generations that restores by release 0.3.0 have used
//! ```
//!
//! Chunks and manifests never change. A manifest is written after all of its chunks are durable, and deleted before any of them,
//! so a crash leaves only unreferenced chunks, which the next backup uses.
//!
//! - [`destination`]: file access with deadlines. [`repository`]: the layout above. [`manifest`]: a snapshot's content.
//! - [`create`] writes a snapshot through `upload`, [`extract`] reads and verifies one, [`prune`] deletes; `lock` orders them.
//!   `transfers` runs several reads or writes at once.
//! - [`inventory`]: the resources in a backup of the store. [`files`]: keys and settings, as encrypted archives.
//! - [`encryption`]: the recovery key. [`offsite`]: the settings of `mainstay backup setup`. [`recovery`]: the plan after a site's loss.
//! - [`schedule`]: the outcome of scheduled backups, for the status.
//!
//! Out of scope: calls to the cell, which [`create::Source`] makes, and filling a store (`store_admin::copy`).

pub mod create;
pub mod destination;
pub mod encryption;
pub mod extract;
pub mod files;
pub mod inventory;
mod lock;
pub mod manifest;
pub mod offsite;
pub mod prune;
pub mod recovery;
pub mod repository;
pub mod schedule;
#[cfg(test)]
mod tests;
pub mod text;
mod transfers;
mod upload;

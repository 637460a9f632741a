//! Accepting requests that may need a node: one commit changes the records, charges quota and begins an operation. The
//! subject of an operation is one volume, so the volumes of a server do not wait for each other.

mod backups;
mod copies;
mod lifecycle;
mod reimage;
mod retype;
mod revert;
mod transfers;

pub use backups::{BackupOptions, NewBackup, add_backup};
pub use copies::{NewCopy, NewSnapshot, QuiescedSnapshot, add_quiesced_snapshot, clone_snapshot};

//! Converts operations when the cell moves to another store, by a copy or from a backup.
//!
//! A copy loses nothing: an operation retains its age and its command numbers, so that a node does not repeat executed
//! commands. A restore loses everything after the backup. An operation is then as old as the restored store, because
//! nodes may have forgotten it, and reject operations older than those they forgot. Its commands get new numbers,
//! because the responses that nodes stored for the old ones belong to the lost period. In both cases, the takeover
//! raises its epoch into the new generation.

use bytes::Bytes;
use store::{Entry, Key, Record};

use crate::progress::RESTORES_MAX;
use crate::record::Operation;

/// How the cell's data reached its new store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CarryMode {
    /// The whole store was copied, and the old one is abandoned.
    Copied,
    /// The store was restored to an earlier state; later changes are lost.
    Restored,
}

/// The record under `key` as the new store must have it; `None` if unchanged.
///
/// # Errors
/// If an operation cannot be read, or was restored too often.
pub fn carry(key: &Key, entry: &Entry, mode: CarryMode) -> Result<Option<Bytes>, String> {
    if !key.as_bytes().starts_with(Operation::TABLE.as_bytes()) {
        return Ok(None);
    }
    let (operation, _) =
        Operation::decode_entry(entry).map_err(|error| format!("operation {key} cannot be read: {error}"))?;
    let began = operation.began_at(entry);
    let operation = match mode {
        CarryMode::Copied => Operation { began: Some(began), ..operation },
        CarryMode::Restored if operation.restores >= RESTORES_MAX => {
            return Err(format!(
                "operation {key} was restored {RESTORES_MAX} times and never finished: remove it first"
            ));
        }
        CarryMode::Restored => Operation { began: None, restores: operation.restores + 1, ..operation },
    };
    Ok(Some(operation.encode()))
}

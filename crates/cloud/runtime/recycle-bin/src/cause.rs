//! The causes of deletions. Old backups are deleted all the time, so an undo restores them only if it names them.

use crate::entry::BinEntry;

/// The note of a backup that newer ones have replaced.
const ROTATED: &str = "rotated";
/// The note of data whose resource continues with other data. Load balancers have their own note `replaced`.
const REPLACED: &str = "displaced";

/// The cause of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionCause<'a> {
    /// The request of the running task has named the resource.
    Request,
    /// A backup policy no longer retains the backup.
    Policy,
    /// A rebuild, a rollback or a repair has given a resource other data. The entry has the previous data, under a new id.
    Replacement,
    /// The request for a newer server backup has limited their number.
    Rotation {
        /// The id of that request's user.
        user: &'a str,
        /// The id of that request.
        request_id: &'a str,
    },
}

impl BinEntry {
    /// Records the cause of its deletion.
    pub fn set_cause(&mut self, cause: DeletionCause<'_>) {
        if cause == DeletionCause::Replacement {
            self.notes.insert(REPLACED.to_owned(), String::new());
        } else if cause != DeletionCause::Request {
            self.notes.insert(ROTATED.to_owned(), String::new());
        }
        if let DeletionCause::Rotation { user, request_id } = cause {
            user.clone_into(&mut self.deleter);
            request_id.clone_into(&mut self.request_id);
        }
    }

    /// Whether its cause is a [replacement](DeletionCause::Replacement).
    pub fn is_replaced(&self) -> bool {
        self.notes.contains_key(REPLACED)
    }

    /// Whether it is a backup that a policy or a rotation has deleted.
    pub fn is_rotated(&self) -> bool {
        self.notes.contains_key(ROTATED)
    }
}

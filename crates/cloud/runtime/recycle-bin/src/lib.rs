//! The recycle bin: one [`BinEntry`] for each deleted resource and each removed connection, until it is restored or released.
//!
//! ```text
//!            retain             begin_restore              consume
//! deletion ─────────▶ Retained ◀─────────────▶ Restoring ──────────▶ the resource exists again
//!                        │      abort_restore
//!                        └────────▶ Releasing ──────────▶ data and keys are erased
//!                    begin_release              remove
//! ```
//!
//! Each transition requires the entry's revision, and only a releasing entry is erased. So no erase command ever exists for
//! data that can be restored.
//!
//! - [`entry`], [`kind`], [`cause`], [`stored`]: the record. [`index`]: its lookups. [`transition`]: its changes.
//! - [`retention`](mod@retention), [`admission`]: whether a deletion is retained, and for how long.
//! - [`account`], [`ledger`]: the bin's use of each limited resource, and the order in which entries are released early.
//!
//! Out of scope: the meaning of saved records, which belongs to their crates; restores and the release reconciler (`undo`).

mod account;
mod admission;
mod cause;
mod entry;
mod index;
mod kind;
mod ledger;
mod retention;
mod stored;
#[cfg(test)]
mod tests;
mod transition;

pub use account::{Account, Usage};
pub use admission::{Limit, admits, insert, retain, shed_entries};
pub use cause::DeletionCause;
pub use entry::{BinEntry, Deletion, EntryId, EntryState, GIB, Holding, Location, ReleaseReason, SavedRecord};
pub use index::{BY_PROJECT, BY_REFERENCE, find_latest, indexes, is_referenced, list_referrers};
pub use kind::EntryKind;
pub use ledger::Ledger;
pub use retention::{
    ProjectRetention, RETENTION_MAX, RetentionError, cell_retention, new_entry, retention, set_retention,
};
pub use stored::pin_after_restore;
pub use transition::{StateError, abort_restore, begin_release, begin_restore, consume, remove};

store::tables! {
    /// All tables of this crate.
    pub TABLES: BinEntry, ProjectRetention
}

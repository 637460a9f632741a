//! Runs the backup policies of servers and volumes (`volumes::backup_policy`).
//!
//! Each resource with a policy has a [`Schedule`] record with its next due time and its backups. The owner's metadata is
//! never written. The commit that accepts a backup also advances the record, and has it as a precondition. So all
//! coordinators may work on a schedule, any may die, and each due backup is accepted once.
//!
//! - `record`: the record. `index`: finds the schedules that need a step.
//! - `step`: decides and builds the next commit of one schedule. `backups`: the backups of both kinds of subject.
//! - [`start`]: the task of a coordinator. [`problems()`]: failed and missed backups, for operators.
//! - [`protection`], [`automatic`]: the operator's policies, which give each resource a second schedule.
//! - [`Overview`]: a resource with its next and last backup, for the console.
//!
//! Out of scope: taking a backup (`volumes`, `servers`), and backups of the control hosts (`cell-backup`).

pub mod automatic;
mod backups;
mod index;
mod miss;
mod overview;
pub mod protection;
mod reconciler;
mod record;
mod status;
mod step;
#[cfg(test)]
mod tests;

pub use index::indexes;
pub use overview::{LastBackup, Overview, OverviewQuery};
pub use reconciler::start;
pub use record::{Schedule, ScheduleId, ScheduledBackup, Subject};
pub use status::problems;

store::tables! {
    /// All tables of this crate.
    pub TABLES: record::Schedule, protection::Protection, protection::OffsiteCopy
}

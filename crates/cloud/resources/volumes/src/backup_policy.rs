//! Backup policies: the value of the metadata item [`KEY`] of a server or a volume, such as
//! `daily at 02:00, keep 7 daily 4 weekly`.
//!
//! A [`Policy`] has a [`Timetable`], which gives the times of backups, and a [`Retention`], which selects the backups to
//! retain. [`check_change`] validates a request that sets metadata.
//!
//! Out of scope: running a policy (`backup-schedule`).

mod metadata;
mod parse;
mod parse_retention;
mod parse_timetable;
mod retention;
#[cfg(test)]
mod tests;
mod timetable;
mod words;

pub use metadata::{KEY, check_change, interval_min, is_misspelled, text_in};
pub use parse::Policy;
pub use retention::Retention;
pub use timetable::{PERIOD_MAX, Timetable};
pub use words::PolicyError;

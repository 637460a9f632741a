//! Monthly usage by project, for billing. It is computed from the audit log, so it includes deleted resources.
//!
//! - `size`: the billable size of a record.
//! - [`changes`]: the sizes that a transaction changes. They are part of its audit log entry.
//! - [`inventory`]: the sizes of all resources, logged once a month, so that unchanged resources count too.
//! - `ledger`: sums both over a period, pure. [`report`]: reads the log for a [`Month`], and serves the result.
//! - [`export`]: a report as CSV and JSON.
//!
//! Out of scope: prices, quotas, and measured load such as CPU time or traffic.

mod change;
pub mod clock_faults;
pub mod export;
pub mod inventory;
mod ledger;
mod month;
pub mod report;
mod size;
#[cfg(test)]
mod tests;

pub use change::changes;
pub use month::Month;
pub use size::is_billed;

store::tables! {
    /// All tables of this crate.
    pub TABLES: inventory::Progress
}

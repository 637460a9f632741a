//! Merges the transactions of many callers into a few etcd transactions. Pure logic, without I/O.
//!
//! - `facts`: the cached state of keys.
//! - `decide`: evaluates one transaction against that cache.
//! - `plan`: an etcd transaction under construction.
//! - `streak`: the comparisons that a sole writer can omit.
//! - `hot_counters`: isolates the transactions that keep losing races.
//! - `lane`: the committer's state machine: chooses requests and interprets responses.

mod decide;
mod facts;
mod hot_counters;
mod lane;
mod plan;
mod streak;

#[cfg(test)]
mod tests;

pub(crate) use facts::{KeyState, ValueKind, ViewState};
pub(crate) use lane::{Answer, Lane, NextRequest, Outcome, Reply, Submission};
pub(crate) use plan::{Change, Comparison, NESTED_LIST_MAX, Plan};

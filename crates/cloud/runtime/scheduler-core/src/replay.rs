//! Replays traces to test policies: how a cell would have developed under another policy.
//!
//! A [`trace`] lists the arrival time, size and lifetime of servers: recorded from a cell, taken from a public trace,
//! or generated from a seed ([`mod@generate`]). [`run()`] replays it on a cell of any [`size`](cell) as fast as
//! decisions can be made, with the same table and decisions that schedulers use. The results are tables ([`report`])
//! and plots ([`plot`]). [`race()`] lets several schedulers decide concurrently on stale views, and counts their
//! conflicts.
//!
//! The same trace, cell and policy have the same result on every machine, bit for bit: numbers are drawn from the seed without
//! any function whose result depends on a library or processor. Only the duration of decisions is measured, and reported
//! separately.
//!
//! Deliberately absent: clocks, files, and the store.

pub mod cell;
pub mod generate;
pub mod plot;
pub mod race;
pub mod report;
pub mod rng;
pub mod run;
pub mod trace;

pub use cell::Cell;
pub use generate::{TraceSpec, generate};
pub use race::{Race, race};
pub use run::{Outcome, run};
pub use trace::{Arrival, Trace};

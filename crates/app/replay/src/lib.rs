//! Runs recorded operations again through this release's coordinator and agent, and compares the decisions.
//!
//! - [`Evidence`]: the recordings of a bundle, and the selection of operations in them.
//! - [`Replay`]: runs an operation, and returns a [`Report`] of its decisions up to the first divergence.
//! - [`Regression`]: a recording with the decisions that are expected for it, as a test.
//!
//! Decisions are compared after redaction, so a replay needs no secret. Out of scope: recording (`recording`, `agent-core`), and
//! the file format of bundles.

mod decisions;
mod evidence;
mod fields;
mod regression;
mod report;
mod run;

pub use evidence::{Evidence, RecordedOperation, subject_name};
pub use regression::{FOLDER, Regression};
pub use report::{Divergence, Report};
pub use run::Replay;

//! Support bundles: the diagnostics of a whole cell in one file.
//!
//! [`collect()`] finds the cell's processes through liveness, asks each for its part, and writes a tar.gz archive with a
//! [`Manifest`]. It does not use the store, so it works without a quorum. [`Bundle`] reads such a file. [`RecordFiles`] and
//! [`RecordingFiles`] run in control processes, and provide records and recorded operations.
//!
//! Out of scope: redaction, which each process does before it answers, and the replay of recordings.

mod collect;
mod manifest;
mod reader;
mod recordings;
mod records;
#[cfg(test)]
mod tests;
mod writer;

pub use collect::{CollectError, LocalProcess, Plan, collect};
pub use manifest::{FileEntry, Manifest, Outcome, ProcessEntry};
pub use reader::{Bundle, ReadError};
pub use recordings::RecordingFiles;
pub use records::RecordFiles;

/// Redacts the responses of operator services, which the redactor of records does not know.
static STATUS_REDACTOR: redact::Redactor = redact::Redactor::new(&proto::SCHEMA);

//! A process's part of a support bundle, and the diagnostics that it retains across restarts.
//!
//! [`Diagnostics`] asks each [`Provider`] of the process for its files, within a size and a deadline. Providers redact
//! their data, so nothing secret leaves the process. Each process has a directory with its recent [`log`] lines, the
//! [`spans`] of failed operations, and a note about the [`process`] itself. A stopped process's part is read from there.
//!
//! Out of scope: finding the processes of a cell and the bundle's file format, which are in the crate `bundle`.

pub mod log;
mod part;
pub mod process;
mod service;
pub mod spans;
mod text;

pub use part::{FILE_OVERHEAD_BYTES, Part, Provider, Request, is_valid_name};
pub use service::Diagnostics;
pub use text::{one_line, timestamp};

/// Redacts health reports and spans.
static REDACTOR: redact::Redactor = redact::Redactor::new(&proto::SCHEMA);

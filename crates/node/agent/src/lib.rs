//! A node of the cell: the shell around `agent_core`.
//!
//! [`Journal`] is the write-ahead log of the process; several nodes may share it and its syncs. [`Node`] feeds one core
//! and executes its effects: appends, driver calls, replies, reports. [`service`] verifies and answers the cell's calls, and
//! [`Blobs`] transfers image content between [`Files`] and the image service. Once a node has recovered its guests, it
//! connects to its coordinators, and checks periodically that it can start guests. A [`Sampler`] measures its resource use,
//! and a [`LoadRecorder`] retains that of the last day.
//!
//! ```text
//!   AgentService ─▶ Node::feed ─▶ Core ─▶ effects ─┬▶ Journal ── durable ──▶ feed
//!        ▲                                         ├▶ driver  ── result ───▶ feed
//!        └──────────── reply ◀─────────────────────┴▶ outbox ── reported ──▶ feed
//! ```
//!
//! The core's recordings are retained for `mainstay replay`, and [`diagnostics_provider`] adds them to a bundle.
//!
//! A crash needs no cleanup: everything in progress is in the log, and the next start continues from it. This crate
//! makes no decisions; an error that needs one is fed to the core.
//!
//! Out of scope: listening (the binary does that, with the node's own certificate) and how guests run.

mod balancer_reports;
mod blobs;
mod config;
mod coverage;
mod files;
mod firmware_state;
mod hand_over;
mod journal;
mod lease;
mod load;
mod log_history;
mod neighbours;
mod node;
mod offer;
mod ops;
mod outbox;
mod recordings;
mod report;
mod self_check;
mod service;
mod session;
mod signature_log;
mod signatures;
mod stats;
#[cfg(test)]
mod tests;
mod tls_files;
mod wire;

pub use blobs::Blobs;
pub use config::Config;
pub use files::{Chunks, FileWriter, Files, OnDisk};
pub use journal::{Journal, OpenError};
pub use load::{LoadRecorder, LoadRecorders};
pub use node::Node;
pub use offer::OfferOverrides;
pub use report::{diagnostics_provider, offline_diagnostics_provider};
pub use self_check::SELF_CHECK_INTERVAL;
pub use service::service;
pub use stats::{Sampler, export_stats};

/// Redacts the node's part of a bundle.
static REDACTOR: redact::Redactor = redact::Redactor::new(&proto::SCHEMA);

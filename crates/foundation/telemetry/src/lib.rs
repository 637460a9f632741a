//! The recent past of a process: spans in a bounded ring buffer, always on.
//!
//! A [`Cx`] goes with every request: trace, request id and deadline. Code that deserves a line in a trace opens a [`Span`] from
//! it; when the span is dropped, one record goes into the ring of this process. No collector is needed: `mainstay trace` asks
//! every process for its spans and joins them with the durable journal.
//!
//! If a collector is configured, it gets copies ([`export`]); nothing here ever waits for it.
//!
//! Out of scope: sampling, and thread-local context. A span belongs to the `Cx` that it was created from.

mod cx;
pub mod export;
pub mod metrics;
mod otlp;
pub mod problems;
mod ring;
pub mod service;
mod short_text;
mod span_metrics;

pub use cx::{Cx, RequestId, Span, SpanId, TraceId};
pub use ring::{Query, Record, Ring, SpanArchive};

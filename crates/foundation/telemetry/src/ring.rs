//! The ring that keeps the most recent spans of a process.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use proto::telemetry::v1::Span;
use world::{Wall, World};

use crate::cx::{RequestId, SpanId, TraceId};
use crate::export::Outbox;
use crate::metrics::Metrics;
use crate::span_metrics::SpanMetrics;

/// Spans that a process remembers. 32,768 × about 230 B = 7.5 MiB.
const SPANS_MAX: usize = 32_768;
/// The step between span ids. Twice an odd number: ids stay odd, and repeat only after 2⁶³ spans.
const SPAN_ID_STEP: u64 = 0x3c6e_f372_fe94_f82a;

/// A span that has ended.
#[derive(Clone, Debug)]
pub struct Record {
    /// The process that recorded it: role/name.
    pub process: Arc<str>,
    /// The trace.
    pub trace: TraceId,
    /// Its number.
    pub id: SpanId,
    /// The span that it is part of; 0: none.
    pub parent: SpanId,
    /// The span's name.
    pub name: &'static str,
    /// When it began.
    pub start: Wall,
    /// How long it took.
    pub took: Duration,
    /// The request id, if known.
    pub request: Option<RequestId>,
    /// The id of the resource concerned, if known.
    pub subject: Option<Arc<str>>,
    /// The operation that it belongs to, if known.
    pub operation: Option<Arc<str>>,
    /// The error that it ended with.
    pub error: Option<String>,
    /// Further attributes, by name.
    pub facts: Vec<(&'static str, String)>,
}

impl From<Record> for Span {
    fn from(record: Record) -> Span {
        Span {
            trace: record.trace.0.to_be_bytes().to_vec().into(),
            id: record.id.0,
            parent: record.parent.0,
            name: record.name.to_owned(),
            process: record.process.to_string(),
            start_us: record.start.as_micros(),
            took_us: u64::try_from(record.took.as_micros()).unwrap_or(u64::MAX),
            request_id: record.request.map(|request| request.to_string()).unwrap_or_default(),
            subject: record.subject.map(|subject| subject.to_string()).unwrap_or_default(),
            error: record.error.unwrap_or_default(),
            work: record.operation.map(|operation| operation.to_string()).unwrap_or_default(),
            facts: record.facts.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        }
    }
}

/// Selects the spans that match any field that is set.
#[derive(Clone, Debug, Default)]
pub struct Query {
    /// A trace.
    pub trace: Option<TraceId>,
    /// A request id.
    pub request: Option<String>,
    /// The id of the resource concerned.
    pub subject: Option<String>,
}

impl Query {
    fn matches(&self, record: &Record) -> bool {
        self.trace.is_some_and(|trace| trace == record.trace)
            || self.request.as_deref().is_some_and(|request| record.request.as_deref() == Some(request))
            || self.subject.as_deref().is_some_and(|subject| record.subject.as_deref() == Some(subject))
    }
}

/// Storage for selected spans that outlives the process.
pub trait SpanArchive: Send + Sync {
    /// Receives every span as it ends. It must not block.
    fn offer(&self, record: &Record);

    /// The stored spans of the traces that match.
    fn find(&self, query: &Query) -> Vec<Span>;
}

/// The state that all rings of one process share.
#[derive(Default)]
struct Spans {
    records: Mutex<VecDeque<Record>>,
    /// The next span id. It starts at a random odd number.
    next_id: OnceLock<AtomicU64>,
    /// Receives copies, once export is enabled.
    outbox: OnceLock<Outbox>,
    /// Span durations, once metrics are enabled.
    seconds: OnceLock<SpanMetrics>,
    archive: OnceLock<Arc<dyn SpanArchive>>,
}

/// A named handle to the ring of one process. Most processes have one; a process with many nodes has one per node.
pub struct Ring {
    world: World,
    process: Arc<str>,
    spans: Arc<Spans>,
}

impl Ring {
    /// An empty ring of the process `process`.
    pub fn new(world: &World, process: impl Into<String>) -> Arc<Ring> {
        let process: String = process.into();
        Arc::new(Ring { world: world.clone(), process: process.into(), spans: Arc::default() })
    }

    /// The same buffer under another name: a thousand nodes in one process retain no more spans than one.
    pub fn beside(&self, process: impl Into<String>) -> Arc<Ring> {
        let process: String = process.into();
        Arc::new(Ring { world: self.world.clone(), process: process.into(), spans: Arc::clone(&self.spans) })
    }

    /// Sends a copy of each later span to `outbox`, from all rings that share this buffer. Only the first call has an
    /// effect.
    pub fn export(&self, outbox: Outbox) {
        let _first_wins = self.spans.outbox.set(outbox);
    }

    /// Counts and times later spans by name in `metrics`, from all rings that share this buffer.
    pub fn measure(&self, metrics: &Metrics) {
        let _first_wins = self.spans.seconds.set(SpanMetrics::new(metrics));
    }

    /// Offers each later span to `archive`, from all rings that share this buffer. Only the first call has an effect.
    pub fn archive_to(&self, archive: Arc<dyn SpanArchive>) {
        let _first_wins = self.spans.archive.set(archive);
    }

    /// The world of this process.
    pub fn world(&self) -> &World {
        &self.world
    }

    /// The name of this process.
    pub fn process(&self) -> &str {
        &self.process
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.process
    }

    /// An id that is not 0, and needs no system call. Span ids are not secret.
    pub(crate) fn next_span_id(&self) -> SpanId {
        let next = self.spans.next_id.get_or_init(|| AtomicU64::new(u64::from_le_bytes(self.world.random()) | 1));
        SpanId(next.fetch_add(SPAN_ID_STEP, Ordering::Relaxed))
    }

    pub(crate) fn push(&self, record: Record) {
        if let Some(seconds) = self.spans.seconds.get() {
            seconds.record(record.name, record.error.is_some(), record.took);
        }
        if let Some(outbox) = self.spans.outbox.get() {
            outbox.offer(&record);
        }
        let mut records = self.spans.records.lock();
        // Under the lock, so that an archive that reacts to the span finds it in the ring.
        if let Some(archive) = self.spans.archive.get() {
            archive.offer(&record);
        }
        let oldest = if records.len() == SPANS_MAX { records.pop_front() } else { None };
        records.push_back(record);
        // Its memory is cold, so it is freed outside the lock.
        drop(records);
        drop(oldest);
    }

    /// The spans that match, oldest first. A match by request or subject brings all spans of its traces.
    pub fn find(&self, query: &Query) -> Vec<Record> {
        let records = self.spans.records.lock();
        let traces: BTreeSet<TraceId> =
            records.iter().filter(|record| query.matches(record)).map(|record| record.trace).collect();
        records.iter().filter(|record| traces.contains(&record.trace)).cloned().collect()
    }

    /// As [`Ring::find`], with the archived spans first.
    pub fn find_with_archived(&self, query: &Query) -> Vec<Span> {
        let mut spans = self.spans.archive.get().map(|archive| archive.find(query)).unwrap_or_default();
        let archived: BTreeSet<u64> = spans.iter().map(|span| span.id).collect();
        let recent = self.find(query).into_iter().filter(|record| !archived.contains(&record.id.0));
        spans.extend(recent.map(Span::from));
        spans
    }

    /// The spans that `is_selected` accepts, oldest first.
    pub fn select(&self, is_selected: impl Fn(&Record) -> bool) -> Vec<Record> {
        self.spans.records.lock().iter().filter(|record| is_selected(record)).cloned().collect()
    }
}

//! The retained spans by trace, within a size limit. The oldest trace is evicted first.

use std::collections::{BTreeMap, VecDeque};

use prost::Message;
use proto::telemetry::v1::Span;
use telemetry::{Query, TraceId};

use crate::text::one_line;

/// About 800 failed creates.
pub(super) const BYTES_MAX: usize = 4 << 20;
/// An operation that is retried for days must not evict all others.
pub(super) const SPANS_PER_TRACE_MAX: usize = 256;
const TRACES_MAX: usize = 4096;
const ERROR_BYTES_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Traces {
    spans: BTreeMap<TraceId, Vec<Span>>,
    oldest_first: VecDeque<TraceId>,
    bytes: usize,
}

impl Traces {
    /// Whether `trace` accepts more spans; `None` if it is not retained.
    pub(super) fn has_space(&self, trace: TraceId) -> Option<bool> {
        self.spans.get(&trace).map(|spans| spans.len() < SPANS_PER_TRACE_MAX)
    }

    /// Retains `trace`, and returns its spans.
    pub(super) fn reserve(&mut self, trace: TraceId) -> &mut Vec<Span> {
        self.spans.entry(trace).or_insert_with(|| {
            self.oldest_first.push_back(trace);
            Vec::new()
        })
    }

    /// Adds `spans`, and returns those that were new.
    pub(super) fn add(&mut self, spans: Vec<Span>) -> Vec<Span> {
        let mut added = Vec::new();
        for mut span in spans {
            let Ok(trace) = <[u8; 16]>::try_from(&span.trace[..]) else { continue };
            let known = self.reserve(TraceId(u128::from_be_bytes(trace)));
            if known.len() < SPANS_PER_TRACE_MAX && known.iter().all(|other| other.id != span.id) {
                span.error = one_line(&span.error, ERROR_BYTES_MAX);
                // The id may be a slice of a whole response or file.
                span.trace = trace.to_vec().into();
                known.push(span.clone());
                self.bytes += span.encoded_len();
                added.push(span);
            }
        }
        while self.bytes > BYTES_MAX || self.oldest_first.len() > TRACES_MAX {
            let Some(evicted) = self.oldest_first.pop_front().and_then(|trace| self.spans.remove(&trace)) else {
                break;
            };
            self.bytes -= evicted.iter().map(Span::encoded_len).sum::<usize>();
        }
        added
    }

    /// All spans, trace by trace, oldest first.
    pub(super) fn all(&self) -> impl Iterator<Item = &Span> {
        self.oldest_first.iter().filter_map(|trace| self.spans.get(trace)).flatten()
    }

    /// All spans of the traces that match.
    pub(super) fn find(&self, query: &Query) -> Vec<Span> {
        let matches = |span: &Span| {
            query.request.as_ref() == Some(&span.request_id) || query.subject.as_ref() == Some(&span.subject)
        };
        let found =
            self.spans.iter().filter(|(trace, spans)| query.trace == Some(**trace) || spans.iter().any(matches));
        found.flat_map(|(_, spans)| spans.iter().cloned()).collect()
    }
}

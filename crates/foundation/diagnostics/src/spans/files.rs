//! The spans in a process's part of a bundle.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use proto::telemetry::v1::Span;
use serde_json::Value;
use telemetry::{Record, Ring};

use super::FailedTraces;
use crate::part::{Part, Provider, Request};

/// A busy process ends this many spans in a second, so more would add little.
const RECENT_SPANS_MAX: usize = 5000;

/// Provides `failed-spans.jsonl` and `spans.jsonl`, each with the newest span first.
pub struct SpanFiles {
    /// The retained traces; `None` if another node of the same process provides them.
    pub failed: Option<Arc<FailedTraces>>,
    /// The ring, if the process is running.
    pub ring: Option<Arc<Ring>>,
}

#[async_trait::async_trait]
impl Provider for SpanFiles {
    fn name(&self) -> &'static str {
        "spans"
    }

    async fn collect(&self, request: &Request, part: &mut Part) {
        if let Some(failed) = &self.failed {
            let all = failed.state.lock().traces.all().cloned().collect();
            part.add_lines("failed-spans.jsonl", &select(all, request), render).await;
        }
        if let Some(ring) = &self.ring {
            let is_wanted = |record: &Record| {
                *record.process == *ring.process() && (request.only_subjects || !record.start.is_before(request.since))
            };
            let mut spans = select(ring.select(is_wanted).into_iter().map(Into::into).collect(), request);
            if spans.len() > RECENT_SPANS_MAX {
                part.omit(format_args!(
                    "spans.jsonl is limited to the newest {RECENT_SPANS_MAX} of {} spans",
                    spans.len()
                ));
                spans.truncate(RECENT_SPANS_MAX);
            }
            part.add_lines("spans.jsonl", &spans, render).await;
        }
    }
}

/// The spans of the traces that concern the subjects, or else that reach into the period.
fn select(mut spans: Vec<Span>, request: &Request) -> Vec<Span> {
    let matches = |span: &&Span| match request.only_subjects {
        true => request.subjects.contains(&span.subject),
        false => span.start_us.saturating_add(span.took_us) >= request.since.as_micros(),
    };
    let traces: BTreeSet<Vec<u8>> = spans.iter().filter(matches).map(|span| span.trace.to_vec()).collect();
    spans.retain(|span| traces.contains(&span.trace[..]));
    spans.sort_by_key(|span| Reverse(span.start_us));
    spans
}

/// The refusal of an API request may quote the request, so its text is withheld.
pub(super) fn render(span: &Span) -> Value {
    let mut rendered = crate::REDACTOR.json(span);
    if !span.error.is_empty() && span.work.is_empty() && !span.request_id.is_empty() {
        rendered["error"] = redact::PLACEHOLDER.into();
    }
    rendered
}

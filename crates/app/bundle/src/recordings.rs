//! The recorded operations in a coordinator's part.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use diagnostics::{FILE_OVERHEAD_BYTES, Part, Provider, Request};
use prost::Message;
use proto::diagnostics::v1::{FindSubjectsRequest, FindSubjectsResponse};
use proto::recording::v1::event::Kind;
use proto::recording::v1::{Outcome, Recording, Summary};
use recording::{Query, Recorder};
use world::Wall;

/// The operations whose recordings are searched for the nodes involved.
const SEARCHED_MAX: usize = 16;
const SUBJECTS_MAX: usize = 100;
/// The limit on all recordings of a part; their JSON form gets the rest of the space.
const RECORDINGS_BYTES_MAX: usize = 8 << 20;
/// Successful operations only serve for comparison, unless their server was selected.
const SUCCESSES_MAX: usize = 20;

/// Provides `recordings.jsonl`, which lists the recordings, and each of them in `recordings/`: as protobuf for replay, and
/// as JSON for people.
pub struct RecordingFiles(pub Arc<Recorder>);

fn has_succeeded(summary: &Summary) -> bool {
    summary.outcome() == Outcome::Succeeded && summary.error.is_empty()
}

fn called_nodes(recording: &Recording) -> Vec<String> {
    let events = recording.transitions.iter().flat_map(|transition| &transition.events);
    let calls = events.filter_map(|event| if let Some(Kind::Call(call)) = &event.kind { Some(call) } else { None });
    calls.filter_map(|call| call.target.strip_prefix("agent/")).map(str::to_owned).collect()
}

impl RecordingFiles {
    /// One summary for each operation that a query matches: failed ones first, then newer ones.
    async fn operations(&self, queries: &[Query]) -> Vec<Summary> {
        let mut all = Vec::new();
        for query in queries {
            all.extend(self.0.summaries(query).await);
        }
        all.sort_by_key(|summary| (has_succeeded(summary), summary.error.is_empty(), Reverse(summary.updated_us)));
        let mut seen = BTreeSet::new();
        all.retain(|summary| seen.insert(summary.operation.clone()));
        all
    }

    /// The recordings of one operation, and the number of those that do not fit.
    async fn load(&self, summary: &Summary, bytes_max: usize) -> (Vec<Recording>, usize) {
        self.0.recordings(&Query { text: Some(summary.operation.clone()), since: None }, bytes_max).await
    }
}

#[async_trait::async_trait]
impl Provider for RecordingFiles {
    fn name(&self) -> &'static str {
        "recordings"
    }

    async fn find_subjects(&self, request: &FindSubjectsRequest) -> FindSubjectsResponse {
        let query = match request.server.as_str() {
            "" => Query { text: None, since: Some(Wall::from_micros(request.since_us)) },
            server => Query { text: Some(server.to_owned()), since: None },
        };
        let mut operations = self.operations(&[query]).await;
        operations.retain(|summary| !request.server.is_empty() || !has_succeeded(summary));
        let subjects = operations.iter().take(SUBJECTS_MAX).map(|summary| summary.subject.clone()).collect();
        let mut found = FindSubjectsResponse { subjects, ..FindSubjectsResponse::default() };
        operations.truncate(SEARCHED_MAX);
        for summary in &operations {
            let (recordings, _) = self.load(summary, RECORDINGS_BYTES_MAX).await;
            found.nodes.extend(recordings.iter().flat_map(called_nodes));
        }
        found
    }

    async fn collect(&self, request: &Request, part: &mut Part) {
        let queries: Vec<Query> = match request.only_subjects {
            true => request.subjects.iter().map(|id| Query { text: Some(id.clone()), since: None }).collect(),
            false => vec![Query { text: None, since: Some(request.since) }],
        };
        let operations = self.operations(&queries).await;
        let (mut added, mut complete, mut successes) = (Vec::<(String, Recording)>::new(), 0, 0);
        let mut left = (part.bytes_left() / 2).min(RECORDINGS_BYTES_MAX);
        for summary in &operations {
            successes += usize::from(has_succeeded(summary) && !request.only_subjects);
            if successes > SUCCESSES_MAX || part.is_late() {
                break;
            }
            let (recordings, omitted) = self.load(summary, left).await;
            for recording in recordings {
                let Some(Summary { operation, epoch, began_us, .. }) = &recording.summary else { continue };
                let name = format!("recordings/{operation}-{epoch}-{began_us}");
                left = left.saturating_sub(recording.encoded_len() + FILE_OVERHEAD_BYTES);
                // The recorder has redacted it.
                if part.add(&format!("{name}.pb"), recording.encode_to_vec()) {
                    added.push((name, recording));
                }
            }
            if omitted > 0 {
                break;
            }
            complete += 1;
        }
        if complete < operations.len() {
            let failed = operations[complete..].iter().filter(|summary| !has_succeeded(summary)).count();
            let succeeded = operations.len() - complete - failed;
            part.omit(format_args!(
                "the recordings of {failed} failed or running and {succeeded} successful operations were left out; use --server"
            ));
        }
        let summaries: Vec<&Summary> = added.iter().filter_map(|(_, recording)| recording.summary.as_ref()).collect();
        let lines: Vec<String> =
            summaries.into_iter().map(|summary| format!("{}\n", records::REDACTOR.json(summary))).collect();
        if !lines.is_empty() {
            part.add("recordings.jsonl", lines.concat());
        }
        for (name, recording) in &added {
            if recording.summary.as_ref().is_some_and(has_succeeded) && !request.only_subjects {
                continue;
            }
            if part.is_late() || !part.add_json(&format!("{name}.json"), &records::REDACTOR.json(recording)) {
                part.omit("further recordings have no JSON form; `mainstay replay --verbose` shows them");
                break;
            }
            part.pause().await;
        }
    }
}

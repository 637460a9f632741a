//! Copies the spans of failed traces from the other control processes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use names::Directory;
use pki::Role;
use proto::telemetry::v1::telemetry_service_client::TelemetryServiceClient;
use proto::telemetry::v1::{FindSpansRequest, Span};
use rpc::{Channel, Peers, Target};
use telemetry::{Cx, Ring, TraceId};

use super::FailedTraces;

/// Each call searches a whole ring, so a flood of failures must not become a flood of calls.
const TRACES_PER_ROUND: usize = 8;
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The roles that take part in a request before it reaches a node.
const ROLES: [Role; 3] = [Role::Api, Role::Scheduler, Role::Store];

/// Completes the traces of `archive` with the spans of other processes. Only a coordinator may make these calls.
pub fn fetch_from_peers(
    archive: &Arc<FailedTraces>,
    ring: &Arc<Ring>,
    peers: &Arc<dyn Peers>,
    directory: &Arc<Directory>,
) {
    let task = fetch_rounds(Arc::clone(archive), Arc::clone(ring), Arc::clone(peers), Arc::clone(directory));
    ring.world().spawn("spans of failed traces", task);
}

async fn fetch_rounds(archive: Arc<FailedTraces>, ring: Arc<Ring>, peers: Arc<dyn Peers>, directory: Arc<Directory>) {
    loop {
        let traces = next_traces(&archive);
        if traces.is_empty() {
            archive.wake_fetcher.notified().await;
            continue;
        }
        let cx = Cx::root(&ring, None, ring.world().now() + ANSWER_WAIT_MAX);
        let mut calls = Vec::new();
        for target in others(&directory, ring.process()) {
            for trace in &traces {
                calls.push(fetch(&archive, peers.channel(&target, &cx), *trace));
            }
        }
        let _timed_out = ring.world().timeout(ANSWER_WAIT_MAX, join_all(calls)).await;
        ring.world().sleep(ROUND_PAUSE).await;
    }
}

fn next_traces(archive: &FailedTraces) -> Vec<TraceId> {
    let mut state = archive.state.lock();
    std::iter::from_fn(|| state.unfetched.pop_first()).take(TRACES_PER_ROUND).collect()
}

fn others(directory: &Directory, own: &str) -> Vec<Target> {
    let listed = ROLES.into_iter().flat_map(|role| directory.of(role));
    let others = listed.filter(|listing| listing.takes_calls() && listing.identity.to_string() != own);
    let mut targets: Vec<Target> = others.filter_map(|listing| listing.target()).collect();
    targets.sort();
    targets.dedup();
    targets
}

async fn fetch(archive: &FailedTraces, channel: Channel, trace: TraceId) {
    let request = FindSpansRequest { trace: trace.0.to_be_bytes().to_vec().into(), ..FindSpansRequest::default() };
    let found = TelemetryServiceClient::new(channel).find_spans(request).await;
    let spans: Vec<Span> = found.map(|response| response.into_inner().spans).unwrap_or_default();
    archive.add(spans);
    archive.wake_writer.notify_one();
}

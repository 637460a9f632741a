//! The collector's calls, each with a deadline and a limit on the size of its response.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use diagnostics::{FILE_OVERHEAD_BYTES, Part};
use proto::diagnostics::v1::diagnostics_service_client::DiagnosticsServiceClient;
use proto::diagnostics::v1::{CollectRequest, CollectResponse, FindSubjectsRequest, FindSubjectsResponse};
use rpc::{Channel, Peers, Target};
use telemetry::{Cx, Ring};
use tonic::{Code, Response, Status};
use world::World;

use super::Plan;
use crate::manifest::Outcome;

/// A response that has begun may take this many timeouts in all.
const TRANSFER_TIMEOUTS: u32 = 3;
/// The space for a part's omissions in the manifest.
const OMISSIONS_BYTES_MAX: usize = 4 * FILE_OVERHEAD_BYTES;
/// The size of a response without files.
const RESPONSE_OVERHEAD_BYTES: usize = 16 << 10;

/// Why a process has not answered.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) outcome: Outcome,
    pub(super) reason: String,
}

impl Failure {
    pub(super) fn no_answer(reason: &str) -> Failure {
        Failure { outcome: Outcome::NoAnswer, reason: reason.to_owned() }
    }

    fn of(status: &Status) -> Failure {
        // The channel reports a method that the peer's release does not know in these words.
        if status.code() == Code::Unimplemented || status.message().contains(", which lacks /mainstay.diagnostics.") {
            let reason = "its release has no bundles; upgrade it, or read its journal".to_owned();
            return Failure { outcome: Outcome::OlderRelease, reason };
        }
        Failure::no_answer(status.message())
    }
}

pub(super) struct Caller<'a> {
    ring: &'a Arc<Ring>,
    peers: &'a Result<Arc<dyn Peers>, String>,
    timeout: Duration,
}

impl<'a> Caller<'a> {
    pub(super) fn new(ring: &'a Arc<Ring>, plan: &'a Plan) -> Caller<'a> {
        Caller { ring, peers: &plan.peers, timeout: plan.timeout }
    }

    pub(super) fn world(&self) -> &World {
        self.ring.world()
    }

    /// Runs `call` on a channel to `target`.
    pub(super) async fn call<T, F>(&self, target: &Target, call: impl FnOnce(Channel) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        if target.endpoint.is_empty() {
            return Err(Failure::no_answer("it is not running"));
        }
        let peers = self.peers.as_ref().map_err(|_| Failure::no_answer("this host cannot call it"))?;
        let channel = peers.channel(target, &Cx::root(self.ring, None, self.world().now() + self.timeout));
        match self.world().timeout(self.timeout * TRANSFER_TIMEOUTS, call(channel)).await {
            Ok(answer) => answer.map(Response::into_inner).map_err(|status| Failure::of(&status)),
            Err(_) => Err(Failure::no_answer("its response stalled")),
        }
    }

    pub(super) async fn find_subjects(
        &self,
        target: &Target,
        request: &FindSubjectsRequest,
    ) -> Result<FindSubjectsResponse, Failure> {
        let request = request.clone();
        self.call(target, |channel| async move { DiagnosticsServiceClient::new(channel).find_subjects(request).await })
            .await
    }

    /// The part of `target`, with safe names and within the requested size, even if it misbehaves.
    pub(super) async fn collect(&self, target: &Target, request: CollectRequest) -> Result<CollectResponse, Failure> {
        let bytes_max = usize::try_from(request.bytes_max).unwrap_or_default();
        let call = |channel: Channel| async move {
            let client = DiagnosticsServiceClient::new(channel);
            client.max_decoding_message_size(bytes_max + RESPONSE_OVERHEAD_BYTES).collect(request).await
        };
        let answer = self.call(target, call).await?;
        let mut part = Part::new(self.world(), bytes_max, self.world().now());
        part.merge(answer);
        let (mut part, mut bytes) = (part.into_response(), 0);
        part.omissions.retain(|sentence| {
            bytes += sentence.len();
            bytes <= OMISSIONS_BYTES_MAX
        });
        Ok(part)
    }
}

//! Asks the coordinators for their revisions, for an API process that cannot reach the store.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use identity::PeerRevisions;
use pki::Role;
use proto::health::v1::CheckRequest;
use proto::health::v1::health_service_client::HealthServiceClient;
use store::Revision;
use telemetry::{Cx, Ring};

use super::base::Base;
use crate::process::membership::Membership;

/// A request waits for the responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn provide(base: &Base) -> PeerRevisions {
    let ring = Arc::clone(&base.ring);
    let membership = base.membership.clone();
    Box::new(move || find_newest(Arc::clone(&ring), membership.clone()).boxed())
}

async fn find_newest(ring: Arc<Ring>, membership: Membership) -> Revision {
    let cx = Cx::root(&ring, None, ring.world().now() + RESPONSE_TIMEOUT);
    let mut calls = Vec::new();
    for listing in membership.directory.of(Role::Coordinator) {
        let is_peer = listing.identity != membership.own && !listing.status.is_final();
        if let Some(target) = listing.target().filter(|_| is_peer) {
            let mut client = HealthServiceClient::new(membership.peers.channel(&target, &cx));
            calls.push(async move { client.check(CheckRequest {}).await }.boxed());
        }
    }
    let responses = join_all(calls).await.into_iter().flatten();
    responses.map(|response| Revision::from_u64(response.get_ref().revision)).max().unwrap_or_default()
}

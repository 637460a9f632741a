//! Asks the coordinators for their revisions, for an API process that cannot reach the store.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use identity::PeerRevisions;
use pki::Role;
use proto::health::v1::CheckRequest;
use proto::health::v1::health_service_client::HealthServiceClient;
use store::{Revision, View};
use telemetry::{Cx, Ring};

use super::base::Base;
use crate::process::membership::Membership;

/// A request waits for the responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn provide(base: &Base, view: &Arc<View>) -> PeerRevisions {
    let ring = Arc::clone(&base.ring);
    let membership = base.membership.clone();
    let view = Arc::clone(view);
    Box::new(move || find_newest(Arc::clone(&ring), membership.clone(), Arc::clone(&view)).boxed())
}

async fn find_newest(ring: Arc<Ring>, membership: Membership, view: Arc<View>) -> Option<Revision> {
    let cx = Cx::root(&ring, None, ring.world().now() + RESPONSE_TIMEOUT);
    // The directory alone may omit the processes beyond a partition.
    let recorded = view.try_peek(upgrade::control_processes).ok()?;
    let mut calls = Vec::new();
    for id in &recorded {
        let Some((role, name)) = id.split_once('/') else { continue };
        if let Ok(role @ (Role::Control | Role::Coordinator)) = role.parse() {
            calls.push(ask(&membership, &cx, role, name).boxed());
        }
    }
    let responses = join_all(calls).await;
    let revisions = Vec::from_iter(responses.iter().filter_map(|response| match response {
        Response::Reached(revision) => Some(*revision),
        Response::Exited | Response::Silent => None,
    }));
    // A commit needs a majority of the control hosts, so any majority includes a process that has seen it.
    let is_conclusive = 2 * revisions.len() > responses.len() || !responses.contains(&Response::Silent);
    is_conclusive.then(|| revisions.into_iter().max().unwrap_or_default())
}

#[derive(PartialEq)]
enum Response {
    Reached(Revision),
    /// Its host reports that it does not run.
    Exited,
    Silent,
}

async fn ask(membership: &Membership, cx: &Cx, role: Role, name: &str) -> Response {
    if membership.own.role == role && membership.own.name == name {
        return Response::Reached(Revision::ZERO);
    }
    let Some(listing) = membership.directory.get(role, name) else { return Response::Silent };
    if listing.status.is_final() {
        return Response::Exited;
    }
    let Some(target) = listing.target() else { return Response::Silent };
    let mut client = HealthServiceClient::new(membership.peers.channel(&target, cx));
    match client.check(CheckRequest {}).await {
        Ok(response) => Response::Reached(Revision::from_u64(response.get_ref().revision)),
        Err(_) => Response::Silent,
    }
}

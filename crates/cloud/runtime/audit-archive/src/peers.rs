//! Calls to the other replicas: all coordinators in the directory.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use names::{Directory, Listing, Status};
use pki::{Identity, Role};
use proto::audit::v1 as wire;
use proto::audit::v1::log_service_client::LogServiceClient;
use store::CompleteView;
use telemetry::{Cx, Ring};

/// How long a replica may take to store a block.
pub(crate) const STORE_WAIT_MAX: Duration = Duration::from_secs(3);
const FETCH_WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Peers {
    pub(crate) own: Identity,
    pub(crate) ring: Arc<Ring>,
    pub(crate) channels: Arc<dyn rpc::Peers>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) view: CompleteView,
}

impl Peers {
    /// The other coordinators, including unreachable and dead ones.
    pub(crate) fn all(&self) -> Vec<Arc<Listing>> {
        let mut all = self.directory.of(Role::Coordinator);
        all.retain(|listing| listing.identity != self.own && !matches!(listing.status, Status::Left { .. }));
        if all.iter().any(|listing| !listing.takes_calls()) {
            // The listing of a removed process lingers. Without any record, nothing is known about removals.
            let members = self.view.peek(upgrade::control_processes);
            all.retain(|listing| {
                listing.takes_calls() || members.is_empty() || members.contains(&listing.identity.to_string())
            });
        }
        all
    }

    pub(crate) fn reachable(&self) -> Vec<Arc<Listing>> {
        self.all().into_iter().filter(|listing| listing.takes_calls()).collect()
    }

    /// The number of reachable coordinators that have priority over this one for shared work.
    pub(crate) fn rank(&self) -> usize {
        self.reachable().iter().filter(|listing| listing.identity < self.own).count()
    }

    fn client(&self, peer: &Listing, within: Duration) -> Result<LogServiceClient<rpc::Channel>, String> {
        let target = peer.target().ok_or("it has no RPC address")?;
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + within);
        Ok(LogServiceClient::new(self.channels.channel(&target, &cx)))
    }

    pub(crate) async fn replicate(&self, peer: &Listing, block: u64) -> Result<(), String> {
        let mut client = self.client(peer, STORE_WAIT_MAX)?;
        self.within(STORE_WAIT_MAX, client.replicate(wire::ReplicateRequest { block })).await.map(drop)
    }

    pub(crate) async fn fetch(&self, peer: &Listing, blocks: RangeInclusive<u64>) -> Result<Bytes, String> {
        let (mut client, (first, last)) = (self.client(peer, FETCH_WAIT_MAX)?, blocks.into_inner());
        Ok(self.within(FETCH_WAIT_MAX, client.fetch(wire::FetchRequest { first, last })).await?.blocks)
    }

    pub(crate) async fn verify(&self, peer: &Listing, span: Duration) -> Result<wire::ReplicaReport, String> {
        let mut client = self.client(peer, span)?;
        let response = self.within(span, client.verify_replica(wire::VerifyReplicaRequest {})).await?;
        response.report.ok_or_else(|| "its response has no report".to_owned())
    }

    /// Limits a whole call. A channel's deadline covers only the head of the response.
    async fn within<T>(
        &self,
        span: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>> + Send,
    ) -> Result<T, String> {
        let response = self.ring.world().timeout(span, Box::pin(call)).await.map_err(|error| error.to_string())?;
        response.map(tonic::Response::into_inner).map_err(|status| rpc::Error::from(status).reason)
    }
}

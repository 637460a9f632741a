//! The migration source notifies the destination that the guest has departed. A coordinator does the same later; this
//! direct call keeps the downtime short, and lets the guest resume while no coordinator is available.
//!
//! Before that, it sends the guest's tracked connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::{GuestId, GuestSpec, OutgoingMigration, Power};
use pki::Role;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::{TakeConnectionsRequest, TakeGuestRequest};
use rpc::{Target, Verdict};
use telemetry::Cx;

use crate::node::Node;

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
/// The longest that sending connections prolongs the downtime.
const CONNECTIONS_WAIT_MAX: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

impl Node {
    /// Sends the tracked connections of a guest that is paused after a live transfer. Best effort: after a failure, the
    /// guest migrates without them.
    pub(crate) async fn send_connections(&self, spec: &GuestSpec, to: &OutgoingMigration) {
        if to.power == Power::Off || spec.nics.is_empty() {
            return;
        }
        let guest = spec.id;
        let send = async {
            let found = self.config.driver.network.connections(&spec.nics).await.map_err(|error| error.to_string())?;
            if found.is_empty() {
                return Ok(());
            }
            let request = TakeConnectionsRequest {
                guest: Bytes::copy_from_slice(guest.as_uuid().as_bytes()),
                key: to.key.clone(),
                connections: found.iter().map(Into::into).collect(),
            };
            let target = Target { role: Role::Agent, name: to.node.clone(), endpoint: to.endpoint.clone() };
            let cx = Cx::root(&self.config.ring, None, self.world.now() + CONNECTIONS_WAIT_MAX).about(&guest);
            let mut client = AgentServiceClient::new(self.config.peers.channel(&target, &cx));
            client.take_connections(request).await.map(drop).map_err(|status| rpc::Error::from(status).to_string())
        };
        let sent = self.world.timeout(CONNECTIONS_WAIT_MAX, send).await;
        if let Err(error) = sent.unwrap_or_else(|_| Err("timed out".to_owned())) {
            tracing::warn!(%guest, error, "a guest migrates without its tracked connections");
        }
    }

    /// Retries until the destination answers, or the migration ends in another way.
    pub(crate) async fn notify_destination(self: Arc<Self>, guest: GuestId, outgoing: Box<OutgoingMigration>) {
        let target = Target { role: Role::Agent, name: outgoing.node, endpoint: outgoing.endpoint };
        let request = TakeGuestRequest { guest: Bytes::copy_from_slice(guest.as_uuid().as_bytes()), key: outgoing.key };
        let mut retry = throttle::Retry::new(BACKOFF_MIN, BACKOFF_MAX);
        while self.has_left(guest, outgoing.placement_epoch) {
            let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX).about(&guest);
            let mut client = AgentServiceClient::new(self.config.peers.channel(&target, &cx));
            match client.take_guest(request.clone()).await.map_err(rpc::Error::from) {
                Ok(_) => return,
                Err(error) if error.verdict == Verdict::No => {
                    return tracing::info!(%guest, %target, %error, "the destination refuses to activate a guest from this node");
                }
                Err(error) => {
                    tracing::warn!(%guest, %target, %error, "the destination of a guest was not notified yet")
                }
            }
            retry.wait(&self.world).await;
        }
    }
}

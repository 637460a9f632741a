//! The source of a move tells the destination that the guest has left. A coordinator says the same, later: this is what keeps the time
//! short for which the guest is held, and lets it go on while no coordinator is there.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::{Departure, GuestId};
use pki::Role;
use proto::agent::v1::TakeGuestRequest;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use rpc::{Target, Verdict};
use telemetry::Cx;

use crate::node::Node;

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Until the destination has answered, or the move has come to its end in another way.
pub(crate) async fn tell(node: Arc<Node>, guest: GuestId, departure: Box<Departure>) {
    let target = Target { role: Role::Agent, name: departure.node, endpoint: departure.endpoint };
    let request = TakeGuestRequest { guest: Bytes::copy_from_slice(guest.as_uuid().as_bytes()), key: departure.key };
    let mut pause = PAUSE_FIRST;
    while node.has_left(guest, departure.seat) {
        let cx = Cx::root(&node.config.ring, None, node.world.now() + ANSWER_WAIT_MAX).about(&guest);
        let mut client = AgentServiceClient::new(node.config.peers.channel(&target, &cx));
        match client.take_guest(request.clone()).await.map_err(rpc::Error::from) {
            Ok(_) => return,
            Err(error) if error.verdict == Verdict::No => {
                return tracing::info!(%guest, %target, %error, "the destination does not take a guest from this node");
            }
            Err(error) => tracing::warn!(%guest, %target, %error, "the destination of a guest was not told yet"),
        }
        node.world.sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

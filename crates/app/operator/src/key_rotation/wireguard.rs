//! The rotation of one node's WireGuard key. The node reports its public key as a fact, and its peers receive that from the
//! store like any other change of the underlay.

use std::time::Duration;

use pki::Role;
use placement::Node;
use proto::keys::v1 as wire;
use proto::keys::v1::node_keys_service_client::NodeKeysServiceClient;
use rpc::Peers;
use store::{Reader, Record, View};
use telemetry::Cx;

/// The node fact with the public key.
pub(crate) const KEY_FACT: &str = "wireguard";
/// How long the node's report may take.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The agent of `node`, if it accepts calls.
pub(crate) fn agent(directory: &names::Directory, node: &str) -> Result<rpc::Target, rpc::Error> {
    let listing = directory.get(Role::Agent, node).filter(|listing| listing.takes_calls());
    listing.and_then(|listing| listing.target()).ok_or_else(|| rpc::Error::no("its agent is not connected"))
}

/// Has `agent` replace its key. Returns the public key once the store has it; empty: the node has none.
pub(crate) async fn rotate(cx: &Cx, view: &View, peers: &dyn Peers, agent: &rpc::Target) -> Result<String, rpc::Error> {
    let mut client = NodeKeysServiceClient::new(peers.channel(agent, cx));
    let key = client.replace_tunnel_key(wire::ReplaceTunnelKeyRequest {}).await?.into_inner().public_key;
    let is_stored = |reader: &Reader<'_>| {
        let node = reader.get::<Node>(&agent.name).ok().flatten();
        key.is_empty() || node.is_some_and(|(node, _)| node.facts.get(KEY_FACT) == Some(&key))
    };
    let stored = async {
        let mut seen = view.revision();
        while view.peek_or_fetch(is_stored).await != Ok(true) {
            seen = view.changed(&[Node::TABLE], seen).await;
        }
    };
    let late = |_| rpc::Error::unknown("it has a new key, which its peers have not received yet");
    cx.world().timeout(REPORT_WAIT_MAX, stored).await.map_err(late)?;
    Ok(key)
}

//! Remembers the peers that the device has dropped, since those may still have their session with it.
//!
//! WireGuard silently discards the packets of a session that it has forgotten, and their sender notices that only after 15 seconds.
//! So the side that has forgotten starts a handshake when the peer returns. Doing that for every new peer would be quadratic.

use std::collections::VecDeque;
use std::net::IpAddr;

use driver::Underlay;

/// A session lasts three minutes, so only the latest peers matter.
const FORMER_PEERS_MAX: usize = 1024;

/// Their addresses inside the tunnel, the oldest first.
#[derive(Default)]
pub(super) struct FormerPeers(VecDeque<IpAddr>);

impl FormerPeers {
    /// Records the peers that `now` drops, and returns the former ones that it adds again.
    pub(super) fn update(&mut self, before: &Underlay, now: &Underlay) -> Vec<IpAddr> {
        let mut returned = Vec::new();
        for difference in now.peers.differences(&before.peers) {
            if let Some(peer) = difference.now {
                let position = self.0.iter().position(|former| *former == peer.vxlan_endpoint.ip());
                returned.extend(position.and_then(|position| self.0.remove(position)));
            } else if let Some(peer) = difference.before {
                self.0.push_back(peer.vxlan_endpoint.ip());
            }
        }
        self.0.drain(..self.0.len().saturating_sub(FORMER_PEERS_MAX));
        returned
    }
}

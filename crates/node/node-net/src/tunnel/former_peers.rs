//! Remembers the peers that the device has dropped, since those may still have their session with it.
//!
//! WireGuard silently discards the packets of a session that it has forgotten, and their sender notices that only after 15 seconds.
//! So the side that has forgotten starts a handshake when the peer returns. Doing that for every new peer would be quadratic.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use driver::Underlay;

/// A session lasts three minutes, so only the latest peers matter.
const FORMER_PEERS_MAX: usize = 1024;

/// Peers by their addresses inside the tunnel.
#[derive(Default)]
pub(super) struct FormerPeers {
    /// The latest configuration, even if applying it has failed.
    wanted: Option<Arc<Underlay>>,
    /// The oldest first.
    dropped: VecDeque<IpAddr>,
    /// They wait here until the device has them, which may take several attempts.
    returned: Vec<IpAddr>,
}

impl FormerPeers {
    /// Records the peers that `now` drops, and the former ones that it adds again.
    pub(super) fn update(&mut self, now: &Arc<Underlay>) {
        let Some(before) = self.wanted.replace(Arc::clone(now)) else { return };
        for difference in now.peers.differences(&before.peers) {
            if let Some(peer) = difference.now {
                let position = self.dropped.iter().position(|former| *former == peer.vxlan_endpoint.ip());
                self.returned.extend(position.and_then(|position| self.dropped.remove(position)));
            } else if let Some(peer) = difference.before {
                let address = peer.vxlan_endpoint.ip();
                self.returned.retain(|returned| *returned != address);
                self.dropped.push_back(address);
            }
        }
        self.dropped.drain(..self.dropped.len().saturating_sub(FORMER_PEERS_MAX));
    }

    /// The peers that have returned since the last call.
    pub(super) fn take_returned(&mut self) -> Vec<IpAddr> {
        std::mem::take(&mut self.returned)
    }
}

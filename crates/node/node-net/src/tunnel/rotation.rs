//! Replaces the node's WireGuard key with little loss of packets.
//!
//! A device has one key, and the node's address in the tunnel derives from it. So the next key is first only reported. It is
//! installed when the underlay with the new address arrives, which the peers receive from the same commit. If the agent dies
//! before that, the next agent reports the device's key again.

use std::net::{IpAddr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::{find_namespace, wg};
use crate::error::NetError;
use crate::names::Tag;
use crate::netns;

/// The discard port.
const DISCARD_PORT: u16 = 9;

/// The private key that was reported and is not installed yet.
#[derive(Default)]
pub(super) struct NextKey {
    /// Held for a whole rotation.
    rotation: Mutex<()>,
    private: Mutex<Option<String>>,
    installed: Condvar,
}

impl NextKey {
    /// Creates a key, passes its public part to `report`, and returns that once the key is installed: by
    /// [`NextKey::install`], or at the latest after `wait`.
    pub(super) fn rotate(&self, tag: &Tag, wait: Duration, report: impl FnOnce(&str)) -> Result<String, NetError> {
        let _exclusive = self.rotation.lock();
        let private = wg(tag, &["genkey"], "")?;
        let public = wg(tag, &["pubkey"], &private)?.trim().to_owned();
        *self.private.lock() = Some(private);
        report(&public);
        self.installed.wait_while_for(&mut self.private.lock(), |private| private.is_some(), wait);
        self.install(tag)?;
        Ok(public)
    }

    /// Installs the reported key, and returns whether there was one.
    pub(super) fn install(&self, tag: &Tag) -> Result<bool, NetError> {
        let mut next = self.private.lock();
        let Some(private) = next.as_deref() else { return Ok(false) };
        wg(tag, &["set", &tag.tunnel(), "private-key", "/dev/stdin"], private)?;
        *next = None;
        self.installed.notify_all();
        Ok(true)
    }
}

/// Starts a handshake with each of these peers, by sending it an empty datagram. The side that learns a new key last must
/// do so, because the other side has tried in vain, and WireGuard retries only after five seconds.
pub(super) fn start_handshakes(tag: &Tag, peers: &[IpAddr]) {
    for peer in peers {
        let send = || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?.send_to(&[], (*peer, DISCARD_PORT));
        if let Err(error) = netns::enter(find_namespace(tag).as_deref(), send) {
            tracing::debug!(%peer, %error, "cannot start a WireGuard handshake; the next packet starts it");
        }
    }
}

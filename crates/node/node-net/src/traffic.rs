//! WireGuard traffic counters for other hosts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::error::NetError;
use crate::node::NodeNet;
use crate::tunnel;

/// Cumulative byte counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes received.
    pub received: u64,
    /// Bytes sent.
    pub sent: u64,
    /// Time of the last handshake, in Unix seconds. A handshake needs both directions, and traffic soon stops without
    /// one.
    pub last_handshake: u64,
}

impl NodeNet {
    /// The traffic with each other host, by its address inside the tunnel.
    pub fn traffic(&self) -> Result<BTreeMap<IpAddr, Traffic>, NetError> {
        let dump = tunnel::dump(self.tag())?;
        // Peer fields: key, preshared key, endpoint, allowed IPs, last handshake, bytes received and sent.
        let of_peer = |line: &str| {
            let mut parts = line.split('\t').skip(3);
            let address = parts.next()?.split('/').next()?.parse().ok()?;
            let mut number = || parts.next()?.parse().ok();
            let (last_handshake, received, sent) = (number()?, number()?, number()?);
            Some((address, Traffic { received, sent, last_handshake }))
        };
        Ok(dump.lines().skip(1).filter_map(of_peer).collect())
    }
}

//! The hosts of a rig, and the daemons that run on each.

use std::fmt;
use std::net::Ipv4Addr;

/// The role of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostRole {
    /// Runs etcd, NATS and every control role.
    Control,
    /// Runs an agent.
    Node,
}

/// One host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host {
    /// Its role.
    pub kind: HostRole,
    /// Its number among the hosts of its role, from one.
    pub number: u8,
}

impl Host {
    /// Its name: `c1`, `n1`.
    pub fn name(&self) -> String {
        match self.kind {
            HostRole::Control => format!("c{}", self.number),
            HostRole::Node => format!("n{}", self.number),
        }
    }

    /// The last octet of its address.
    pub(super) fn octet(&self) -> u8 {
        match self.kind {
            HostRole::Control => 10 + self.number,
            HostRole::Node => 100 + self.number,
        }
    }

    /// Its daemons, in start order.
    pub fn daemons(&self) -> &'static [Daemon] {
        match self.kind {
            HostRole::Control => &[Daemon::Etcd, Daemon::Nats, Daemon::Control],
            HostRole::Node => &[Daemon::Agent],
        }
    }
}

/// A program that runs on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    /// The etcd member.
    Etcd,
    /// The NATS server.
    Nats,
    /// Every control role in one process.
    Control,
    /// The agent.
    Agent,
}

impl fmt::Display for Daemon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Daemon::Etcd => "etcd",
            Daemon::Nats => "nats",
            Daemon::Control => "control",
            Daemon::Agent => "agent",
        })
    }
}

/// Ports, the same on every host.
pub(super) const ETCD_CLIENTS: u16 = 2379;
/// The port on which etcd's members reach each other.
pub const ETCD_PEERS: u16 = 2380;
/// The client port of NATS.
pub const NATS: u16 = 4222;
pub(super) const NATS_PEERS: u16 = 6222;
pub(super) const RPC: u16 = 7400;
pub(super) const JOIN: u16 = 7401;
pub(super) const API: u16 = 8774;

/// `address:port`.
pub(super) fn at(address: Ipv4Addr, port: u16) -> String {
    format!("{address}:{port}")
}

//! Tests against the real kernel. They need root and the Debian packages iproute2 and nftables, and fail without.
//!
//! A guest is a network namespace whose `eth0` replaces a tap ([`crate::lab`]). Each test has its own tag, so tests run
//! concurrently, and each cleans up after a killed earlier run.

mod access;
mod across;
mod balancers;
mod colocated;
mod filter;
mod floating;
mod flow_cache;
mod forwarding;
mod frames;
mod groups;
mod incremental;
mod killed;
mod lab;
mod lifecycle;
mod migration;
mod outside;
mod physical;
mod port_changes;
mod provider;
mod qos;
mod reach;
mod repair;
mod routers;
mod rtnetlink;
mod services;
mod trunks;
mod virtual_ip;

use crate::lab::topology;
pub(crate) use crate::lab::{hosts, samples};

std::thread_local! {
    /// Whether this thread must neither run a program nor list devices or neighbours.
    pub(crate) static INCREMENTAL_ONLY: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    /// Whether this thread simulates a kernel without IPv6.
    pub(crate) static WITHOUT_IPV6: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

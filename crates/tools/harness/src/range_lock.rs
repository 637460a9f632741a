//! Exclusive use of a shared network's address range by one test cell on this machine.
//!
//! A cell draws its range at its first start and avoids the ranges that the machine routes. But it adds its own route
//! only with its first guest, so two cells that start together draw the same range once in 1,024 times, and a new cell
//! may draw the range of a released home. The later cell then waits until the earlier one is dropped.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::time::Duration;

use crate::{Client, until};

/// The IPv4 subnet of the shared network.
pub const SHARED_SUBNET: &str = "private-v4";
/// Exceeds the longest test with real guests.
const RELEASED_WITHIN: Duration = Duration::from_secs(3600);

/// Holds a range until it is dropped, or the process exits.
pub(crate) struct RangeLock {
    /// An abstract socket name is exclusive within a network namespace, as a route is.
    _name: UnixListener,
}

impl RangeLock {
    /// Locks the range of a running cell that has no guest yet.
    pub(crate) fn of_running(admin: &Client) -> RangeLock {
        let subnets = admin.get(&format!("/network/v2.0/subnets?name={SHARED_SUBNET}")).is(200);
        RangeLock::acquire(&subnets.text("/subnets/0/cidr"))
    }

    /// Waits until no other cell holds `range`, a CIDR.
    pub(crate) fn acquire(range: &str) -> RangeLock {
        let name = SocketAddr::from_abstract_name(format!("mainstay/range/{range}")).expect("the name is short");
        let bind = || UnixListener::bind_addr(&name).map_err(|error| error.to_string());
        RangeLock { _name: until(&format!("no other cell uses {range}"), RELEASED_WITHIN, bind) }
    }
}

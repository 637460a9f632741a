//! A node's lease, without which its guests with a root disk in Ceph send nothing to their networks.
//!
//! The node renews it by asking Ceph's monitors whether it was revoked. So an outage of the control plane does not end it. Its
//! kernel enforces the expiry, so a hung host does not extend it. A lease belongs to one incarnation of the node's agent, and a
//! revocation is final: the node needs a later incarnation, and with that it learns which of its guests were evacuated.

use std::time::Duration;

use crate::GuestSpec;
use crate::pool::PoolKind;

/// The fact of a node that has a lease. Its value is the id of the Ceph cluster.
pub const FACT: &str = "lease";
/// The fact that removes an isolated node from the overlay. The node's next report replaces it.
pub const ISOLATED_FACT: &str = "isolated";
/// The TCP port at which the process that renews the lease shows that it runs. It sends a TLS alert, and reads nothing.
pub const PORT: u16 = 5013;
/// The time from the request for a renewal until the expiry. It outlasts the election of a monitor.
pub const DURATION: Duration = Duration::from_secs(25);
/// The time after a revocation at which the lease has certainly expired, also if the clocks run at slightly different rates.
pub const REVOCATION_WAIT: Duration = Duration::from_secs(26);

impl GuestSpec {
    /// Whether the guest needs its node's lease.
    pub fn needs_lease(&self) -> bool {
        let root = self.volumes.iter().find(|volume| volume.is_root);
        root.and_then(|root| root.pool.as_deref()).is_some_and(|pool| PoolKind::of(pool) == PoolKind::Ceph)
    }
}

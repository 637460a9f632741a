//! Decides which incarnation's [lease](driver::lease) the node renews, and which guests depend on it.
//!
//! The cell relies on two rules. A guest that needs the lease depends on it before any command for it is answered. And a new
//! lease is taken only when no evacuated guest is left, since it would connect that guest again.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use driver::{DriverError, GuestId, Lease};
use futures_util::future::{Either, select};
use planted::Bug;
use tokio::sync::{Notify, watch};

use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time after which the cell is asked again. An evacuation that fails leaves its guest here.
const REMOVAL_WAIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The cell's answer to a new session.
#[derive(Clone, Default)]
pub(crate) struct Placement {
    pub(crate) incarnation: u64,
    /// The guests whose servers have left this node.
    pub(crate) elsewhere: BTreeSet<GuestId>,
}

/// The link between the sessions and the lease.
#[derive(Default)]
pub(crate) struct LeaseSignals {
    pub(crate) placement: watch::Sender<Placement>,
    /// Ends all sessions, which are then opened again. A watch would wake them in random order, which no seed fixes.
    pub(crate) reconnect: Notify,
}

impl Node {
    /// Applies the lease to a guest as it is described now.
    pub(crate) async fn guard_guest(&self, guest: GuestId) -> Result<(), DriverError> {
        let Some(lease) = &self.config.driver.lease else { return Ok(()) };
        let Some(spec) = self.described(guest) else { return Ok(()) };
        lease.guard(&spec).await
    }

    /// The same for all guests. The first session claims that this is done.
    pub(crate) async fn guard_all_guests(&self) {
        if self.config.driver.lease.is_none() {
            return;
        }
        for report in self.reports() {
            while let Err(error) = self.guard_guest(report.guest).await {
                tracing::warn!(node = self.name(), guest = %report.guest, %error, "cannot apply the lease to a guest");
                self.world.sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Follows the node's incarnations, for the lifetime of the process.
pub(crate) async fn maintain(node: Arc<Node>, lease: Arc<dyn Lease>) {
    let mut placements = node.lease_signals.placement.subscribe();
    placements.mark_changed();
    while placements.changed().await.is_ok() {
        let placement = placements.borrow_and_update().clone();
        let incarnation = placement.incarnation;
        if incarnation == 0 {
            continue;
        }
        if node.world.timeout(REMOVAL_WAIT, wait_for_removal(&node, &placement.elsewhere)).await.is_err() {
            node.lease_signals.reconnect.notify_waiters();
            continue;
        }
        while let Err(error) = lease.activate(incarnation) {
            tracing::warn!(node = node.name(), %error, "cannot take a new lease");
            node.world.sleep(RETRY_PAUSE).await;
        }
        let is_replaced = async { placements.wait_for(|it| it.incarnation > incarnation).await.is_ok() };
        let revoked = match select(lease.wait_for_revocation(incarnation), pin!(is_replaced)).await {
            Either::Left((revoked, _)) => Some(revoked),
            Either::Right(_) => None,
        };
        let Some(revoked) = revoked else {
            placements.mark_changed();
            continue;
        };
        tracing::warn!(
            node = node.name(),
            incarnation,
            "the cell has revoked the lease of this node; it connects again"
        );
        node.incarnation.fetch_max(revoked + 1, Ordering::Relaxed);
        node.lease_signals.reconnect.notify_waiters();
    }
}

async fn wait_for_removal(node: &Node, guests: &BTreeSet<GuestId>) {
    let is_present = |guest: &GuestId| node.described(*guest).is_some_and(|spec| spec.needs_lease());
    while guests.iter().any(is_present) && !planted::is(Bug::RenewsWithStaleGuest) {
        node.world.sleep(POLL_INTERVAL).await;
    }
}

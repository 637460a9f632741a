//! The state of simulated leases.

use std::collections::{BTreeMap, BTreeSet};

use driver::GuestId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use world::Mono;

#[derive(Default)]
pub(crate) struct Leases {
    /// `None`: the nodes have none.
    pub(crate) by_node: Mutex<Option<BTreeMap<String, NodeLease>>>,
    pub(crate) changed: Notify,
}

#[derive(Default)]
pub(crate) struct NodeLease {
    pub(crate) active: u64,
    /// The time of each revocation, by its highest incarnation.
    pub(crate) revoked: BTreeMap<u64, Mono>,
    pub(crate) guarded: BTreeSet<GuestId>,
}

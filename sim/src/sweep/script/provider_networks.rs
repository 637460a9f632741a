//! Cases on a provider network, in which the mapping of physical networks changes.

use std::sync::Arc;

use balancers::Balancer;
use config::Scope;
use networks::Port;
use parking_lot::Mutex;

use super::create::create;
use super::{BalancerCase, Change};
use crate::cell::Cell;
use crate::churn::Oracle;
use crate::churn::uplinks::{add_segment, map};
use crate::invariants::balancing::stored;

/// The bridge that each case ends on.
const NEW_BRIDGE: &str = "br-new";

/// A case on a provider network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProviderCase {
    /// The bridge changes while a server is created.
    Boot,
    /// The bridge changes while a server is migrated live.
    Live,
    /// The node of a load balancer loses the physical network.
    Failover,
}

impl ProviderCase {
    pub(super) const ALL: [ProviderCase; 3] = [ProviderCase::Boot, ProviderCase::Live, ProviderCase::Failover];

    pub(super) const fn name(self) -> &'static str {
        match self {
            ProviderCase::Boot => "provider-boot",
            ProviderCase::Live => "provider-live",
            ProviderCase::Failover => "provider-failover",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        assert!(add_segment(cell).await, "no fault is injected yet");
        match self {
            ProviderCase::Boot => {}
            ProviderCase::Live => Change::Live.prepare(cell, oracle).await,
            ProviderCase::Failover => BalancerCase::Failover.prepare(cell).await,
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self {
            ProviderCase::Boot => create(cell, oracle, "it").await,
            ProviderCase::Live => Change::Live.execute(cell, oracle).await,
            ProviderCase::Failover => {
                let node = stored::<Balancer>(cell).pop().and_then(|balancer| balancer.node);
                map(cell, Scope::Node(node.expect("it was placed")), None).await;
            }
        }
        map(cell, Scope::Cell, Some(NEW_BRIDGE)).await;
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let find_bridge = |port: &Port| cell.machine.uplink_bridge(port.node()?, port.network);
        if !stored::<Port>(cell).iter().filter_map(find_bridge).any(|bridge| bridge == NEW_BRIDGE) {
            return Some("no port is on the new bridge".to_owned());
        }
        match self {
            ProviderCase::Boot => None,
            ProviderCase::Live => Change::Live.missed(cell),
            ProviderCase::Failover => BalancerCase::Failover.missed(cell),
        }
    }
}

//! Other cases, with a trunk that has one subport on its parent's network and one on a network of its own.

mod large;

use std::sync::Arc;

use networks::trunk::NewSubport;
use networks::{Network, Port, Trunk};
use parking_lot::Mutex;

use self::large::LargeRequest;
use super::create::create;
use super::{Change, delete, id_of};
use crate::cell::Cell;
use crate::churn::Oracle;
use crate::churn::trunking::{Request, send};
use crate::invariants::balancing::stored;
use crate::invariants::trunks::SUBPORT_NAME;
use crate::sweep::trial;

/// A case with a trunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrunkCase {
    /// The subports of a running server swap their VLAN ids, and one is then removed.
    Edit,
    /// The parent is attached to a running server.
    Attach,
    /// The parent is detached.
    Detach,
    /// The server is deleted. The parent was created for it, and remains.
    Delete,
    /// The server is migrated live.
    Live,
    /// The server is unshelved.
    Unshelve,
    /// The server is evacuated from a fenced host, which returns later.
    Fence,
    /// A request names more subports than one transaction writes.
    Large(LargeRequest),
}

impl TrunkCase {
    pub(super) const ALL: [TrunkCase; 11] = [
        TrunkCase::Edit,
        TrunkCase::Attach,
        TrunkCase::Detach,
        TrunkCase::Delete,
        TrunkCase::Live,
        TrunkCase::Unshelve,
        TrunkCase::Fence,
        TrunkCase::Large(LargeRequest::Add),
        TrunkCase::Large(LargeRequest::Remove),
        TrunkCase::Large(LargeRequest::Delete),
        TrunkCase::Large(LargeRequest::FailedCreate),
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            TrunkCase::Edit => "trunk-edit",
            TrunkCase::Attach => "trunk-attach",
            TrunkCase::Detach => "trunk-detach",
            TrunkCase::Delete => "trunk-delete",
            TrunkCase::Live => "trunk-live",
            TrunkCase::Unshelve => "trunk-unshelve",
            TrunkCase::Fence => "trunk-fence",
            TrunkCase::Large(request) => request.name(),
        }
    }

    fn change(self) -> Option<Change> {
        match self {
            TrunkCase::Live => Some(Change::Live),
            TrunkCase::Unshelve => Some(Change::Unshelve),
            TrunkCase::Fence => Some(Change::Fence),
            TrunkCase::Edit | TrunkCase::Attach | TrunkCase::Detach | TrunkCase::Delete | TrunkCase::Large(_) => None,
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        match self.change() {
            Some(change) => change.prepare(cell, oracle).await,
            None => create(cell, oracle, "it").await,
        }
        let _checked_at_the_end = trial::wait_idle(cell).await;
        let server = id_of(oracle, "it");
        let Some(nic) = stored::<Port>(cell).into_iter().find(|port| Some(port.device_id()) == server) else { return };
        if let TrunkCase::Large(request) = self {
            return request.prepare(cell, nic.id).await;
        }
        let is_separate = self == TrunkCase::Attach;
        send(cell, if is_separate { Request::CreateWithParent(nic.network) } else { Request::Create(nic.id) }).await;
        send(cell, Request::CreateNetwork).await;
        for network in stored::<Network>(cell) {
            send(cell, Request::CreateSubport(network.id, (!network.shared).then_some(nic.mac))).await;
        }
        add_all(cell, [10, 20]).await;
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        if let TrunkCase::Large(request) = self {
            return request.execute(cell).await;
        }
        if let Some(change) = self.change() {
            return change.execute(cell, oracle).await;
        }
        let (Some(trunk), Some(server)) = (stored::<Trunk>(cell).pop(), id_of(oracle, "it")) else { return };
        match self {
            TrunkCase::Edit => {
                for port in subports(cell) {
                    send(cell, Request::Remove(trunk.id, port.id)).await;
                }
                add_all(cell, [20, 10]).await;
                if let Some(port) = subports(cell).into_iter().find(|port| port.fixed_ips.is_empty()) {
                    send(cell, Request::Remove(trunk.id, port.id)).await;
                }
            }
            TrunkCase::Attach => send(cell, Request::Attach(server, trunk.parent)).await,
            TrunkCase::Detach => send(cell, Request::Detach(server, trunk.parent)).await,
            TrunkCase::Delete => delete(cell, oracle).await,
            TrunkCase::Live | TrunkCase::Unshelve | TrunkCase::Fence | TrunkCase::Large(_) => {}
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let expected = match self {
            TrunkCase::Large(request) => return request.missed(cell),
            TrunkCase::Edit => (1, 1),
            TrunkCase::Detach | TrunkCase::Delete => (2, 0),
            TrunkCase::Attach | TrunkCase::Live | TrunkCase::Unshelve | TrunkCase::Fence => (2, 2),
        };
        let ports = subports(cell);
        let networks = cell.nodes().into_iter().flat_map(|node| cell.machine.networks(&node).into_values());
        let on_nodes = networks.map(|ids| ports.iter().filter(|port| ids.contains(&port.id)).count()).sum::<usize>();
        let found = (ports.iter().filter(|port| port.subport().is_some()).count(), on_nodes);
        let missed = (found != expected).then(|| format!("subports stored and on nodes: {found:?}, not {expected:?}"));
        missed.or_else(|| self.change()?.missed(cell))
    }
}

/// The ports that were created to become subports.
fn subports(cell: &Cell) -> Vec<Port> {
    stored::<Port>(cell).into_iter().filter(|port| port.standard.name == SUBPORT_NAME).collect()
}

async fn add_all(cell: &Cell, vlans: [u16; 2]) {
    let Some(trunk) = stored::<Trunk>(cell).pop() else { return };
    for (port, vlan) in subports(cell).into_iter().zip(vlans) {
        send(cell, Request::Add(trunk.id, NewSubport { port: port.id, vlan })).await;
    }
}

//! Requests with more subports than one transaction writes. An invariant checks that none is applied in part.

use networks::trunk::{NewSubport, NewTrunk};
use networks::{Network, Port, PortId, Trunk};
use servers::trunk_changes::TrunkChange;

use crate::cell::Cell;
use crate::churn::trunking::{Request, send};
use crate::invariants::balancing::stored;
use crate::invariants::trunks::{LARGE_REQUEST_VLANS, SUBPORT_NAME};

/// A request for the trunk of a running server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LargeRequest {
    /// The subports are added.
    Add,
    /// The subports are removed.
    Remove,
    /// The trunk is deleted.
    Delete,
    /// The trunk is created, and its last subport is deleted after the validation.
    FailedCreate,
}

impl LargeRequest {
    pub(super) const fn name(self) -> &'static str {
        match self {
            LargeRequest::Add => "trunk-add-many",
            LargeRequest::Remove => "trunk-remove-many",
            LargeRequest::Delete => "trunk-delete-many",
            LargeRequest::FailedCreate => "trunk-create-many-fails",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, parent: PortId) {
        send(cell, Request::CreateNetwork).await;
        let Some(network) = stored::<Network>(cell).into_iter().find(|network| !network.shared) else { return };
        for _ in LARGE_REQUEST_VLANS {
            send(cell, Request::CreateSubport(network.id, None)).await;
        }
        let subports = match self {
            LargeRequest::Add => Vec::new(),
            LargeRequest::Remove | LargeRequest::Delete => list_subports(cell),
            LargeRequest::FailedCreate => return,
        };
        send(cell, Request::Change(TrunkChange::Create(NewTrunk::on(parent, subports)))).await;
    }

    pub(super) async fn execute(self, cell: &Cell) {
        let subports = list_subports(cell);
        let change = match (self, stored::<Trunk>(cell).pop()) {
            (LargeRequest::FailedCreate, _) => return create_and_delete_port(cell, subports).await,
            (LargeRequest::Add, Some(trunk)) => TrunkChange::Add(trunk.id, subports),
            (LargeRequest::Remove, Some(trunk)) => {
                TrunkChange::Remove(trunk.id, subports.iter().map(|it| it.port).collect())
            }
            (LargeRequest::Delete, Some(trunk)) => TrunkChange::Delete(trunk.id),
            (_, None) => return,
        };
        send(cell, Request::Change(change)).await;
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let expected = match self {
            LargeRequest::Add => (1, LARGE_REQUEST_VLANS.len()),
            LargeRequest::Remove => (1, 0),
            LargeRequest::Delete | LargeRequest::FailedCreate => (0, 0),
        };
        let found = (stored::<Trunk>(cell).len(), stored::<Port>(cell).iter().filter_map(Port::subport).count());
        (found != expected).then(|| format!("trunks and subports: {found:?}, not {expected:?}"))
    }
}

fn list_subports(cell: &Cell) -> Vec<NewSubport> {
    let ports = stored::<Port>(cell).into_iter().filter(|port| port.standard.name == SUBPORT_NAME);
    ports.zip(LARGE_REQUEST_VLANS).map(|(port, vlan)| NewSubport { port: port.id, vlan }).collect()
}

async fn create_and_delete_port(cell: &Cell, subports: Vec<NewSubport>) {
    let parent = stored::<Port>(cell).into_iter().find(|port| port.server().is_some());
    let Some(parent) = parent else { return };
    send(cell, Request::CreateDuringDeletion(NewTrunk::on(parent.id, subports))).await;
}

#[cfg(test)]
mod tests {
    use crate::sweep::trial;

    #[test]
    fn creation_that_loses_a_port_is_undone() {
        let trial = trial::run("trunk-create-many-fails".parse().unwrap(), 1, &[]);
        assert!(trial.undone.contains(&(("trunk.add_subports".to_owned(), 1), 0)), "{:?}", trial.undone);
    }
}

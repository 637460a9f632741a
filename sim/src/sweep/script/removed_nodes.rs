//! Cases in which a node dies and is removed from the cell while a volume's data is erased. They need the removal at one
//! particular step, so they run only without further faults.

use std::sync::Arc;
use std::time::Duration;

use driver_fake::{DriverCall, Latency};
use parking_lot::Mutex;
use volumes::VolumeRecord;

use super::create::create;
use super::disks::{self, VolumeAction};
use super::{NfsCase, cx, delete, outcome_of};
use crate::cell::{Cell, Daemon};
use crate::churn::Oracle;
use crate::sweep::trial;

/// The duration of the driver call during which an agent is killed.
const SLOW: Latency = Latency { min: Duration::from_secs(20), spread: Duration::ZERO };
/// Enough for an operation to retry its step, and to continue as far as it can.
const SETTLING: Duration = Duration::from_secs(180);

/// A case with a removed node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemovedNodeCase {
    /// It is the destination of a migration that has switched, and has not erased its source yet.
    Destination,
    /// It was erasing a volume in an NFS pool.
    NfsErase,
}

impl RemovedNodeCase {
    pub(super) const fn name(self) -> &'static str {
        match self {
            RemovedNodeCase::Destination => "migrate-to-removed-node",
            RemovedNodeCase::NfsErase => "nfs-erase-on-removed-node",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        if self == RemovedNodeCase::NfsErase {
            NfsCase::Snapshot.prepare(cell, oracle).await;
        } else {
            create(cell, oracle, "it").await;
            disks::create(cell).await;
            assert_eq!(trial::wait_idle(cell).await, Ok(()));
            disks::ask(cell, oracle, VolumeAction::Attach).await;
            assert_eq!(trial::wait_idle(cell).await, Ok(()));
        }
        disks::ask(cell, oracle, VolumeAction::Detach).await;
        assert_eq!(trial::wait_idle(cell).await, Ok(()));
        if self == RemovedNodeCase::Destination {
            delete(cell, oracle).await;
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        let node = node_of_volume(cell).expect("the volume has data");
        match self {
            RemovedNodeCase::Destination => migrate_to_removed_node(cell, &node).await,
            RemovedNodeCase::NfsErase => {
                cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Erase, SLOW)]));
                disks::ask(cell, oracle, VolumeAction::Delete).await;
                cell.outside.sleep(SLOW.min / 2).await;
                let agent = remove(cell, &node).await;
                cell.outside.sleep(SETTLING).await;
                assert_eq!(node_of_volume(cell), None, "another node has erased the volume");
                cell.start(agent);
            }
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let all = disks::all::<VolumeRecord>(cell);
        let is_reached = match self {
            RemovedNodeCase::Destination => all.iter().any(|it| cell.machine.acknowledged(it.id) > 0),
            RemovedNodeCase::NfsErase => all.is_empty(),
        };
        (!is_reached).then(|| format!("the volumes are not as expected: {all:?}"))
    }
}

/// The source is down from the copy until the destination has been removed. An empty host then replaces that.
async fn migrate_to_removed_node(cell: &Arc<Cell>, source: &String) {
    cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Copy, SLOW)]));
    let drained = source.clone();
    let drain = cell.ask(|control| {
        Box::pin(async move { control.migrations.drain(&cx(&control, "req-drain"), &drained, 2).await })
    });
    cell.exec.note("operator", "drain", &format!("{:?}", outcome_of(&drain.await)));
    cell.outside.sleep(SLOW.min / 2).await;
    let source_agent = kill(cell, source);
    cell.outside.sleep(SLOW.min).await;
    let destination = node_of_volume(cell).filter(|node| node != source).expect("the migration has switched");
    let destination_agent = remove(cell, &destination).await;
    cell.machine.lose_volumes(&destination);
    cell.start(source_agent);
    cell.outside.sleep(SETTLING).await;
    assert_eq!(node_of_volume(cell).as_ref(), Some(source), "the volume has returned");
    cell.start(destination_agent);
}

fn node_of_volume(cell: &Cell) -> Option<String> {
    disks::all::<VolumeRecord>(cell).pop()?.node
}

pub(super) fn kill(cell: &Cell, node: &String) -> Daemon {
    let agent = cell.daemons().into_iter().find(|it| cell.nodes_of(*it).contains(node)).expect("a node has an agent");
    cell.kill(agent);
    agent
}

/// Kills the agent of `node`, and removes the node from the cell. It joins again when that agent starts.
pub(super) async fn remove(cell: &Cell, node: &String) -> Daemon {
    let (agent, name) = (kill(cell, node), node.clone());
    let answer = cell.ask(|control| Box::pin(async move { nodes::retire(control.servers.view(), &name).await }));
    cell.exec.note("operator", "remove a node", &format!("{:?}", answer.await));
    agent
}

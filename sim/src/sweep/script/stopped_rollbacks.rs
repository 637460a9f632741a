//! Rollbacks of a stopped server, whose backup is deleted afterwards. The invariants require the data of its volumes.

use std::sync::Arc;
use std::time::Duration;

use driver_fake::{DriverCall, Fault, Latency};
use parking_lot::Mutex;
use placement::Node;
use servers::migration::Migration;
use servers::{ServerAction, VmState};
use store::Record;
use volumes::Attachment;

use super::changes::test_server;
use super::server_backups::{EARLIER, delete_image, idle, roll_back};
use super::{ServerBackupCase, disks};
use crate::cell::{Answer, Cell};
use crate::churn::Oracle;

const SLOW_BUILD: Latency = Latency { min: Duration::from_secs(20), spread: Duration::ZERO };
/// Several backoffs of a placement, or of a comparison with a node's inventory.
const RETRIES: Duration = Duration::from_secs(60);

/// The obstacle to such a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoppedRollbackCase {
    /// There is none.
    Plain,
    /// The first write of the volumes fails.
    FullDisk,
    /// All nodes are disabled for a while.
    NoHost,
    /// It has ended without writing the volumes, as in release 0.3.0, and the cell restarts.
    Unwritten,
}

impl StoppedRollbackCase {
    pub(crate) const ALL: [StoppedRollbackCase; 4] = [Self::Plain, Self::FullDisk, Self::NoHost, Self::Unwritten];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Plain => "roll-back-stopped",
            Self::FullDisk => "roll-back-to-full-disk",
            Self::NoHost => "roll-back-without-host",
            Self::Unwritten => "roll-back-unwritten",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        ServerBackupCase::RollBack.prepare(cell, oracle).await;
        super::ask(cell, oracle, ServerAction::Stop).await;
        idle(cell).await;
        match self {
            Self::Plain => {}
            Self::FullDisk => {
                let refusal = Fault::Refused("the disk is full".into());
                cell.machine.faults(|faults| faults.fail(DriverCall::Reconfigure, refusal, 1));
            }
            Self::NoHost => rewrite_all::<Node>(cell, |node| node.disabled = Some("maintenance".into())).await,
            Self::Unwritten => {
                cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Prepare, SLOW_BUILD)]));
                roll_back(cell, oracle).await;
                cell.outside.sleep(SLOW_BUILD.min / 2).await;
                // The node has the fresh volumes by now, and the unshelve will find none to write.
                rewrite_all::<Attachment>(cell, |attachment| attachment.is_fresh = false).await;
                cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Prepare, Latency::default())]));
                idle(cell).await;
                assert_eq!(cell.machine.calls(DriverCall::Reconfigure), 0, "the volumes are unwritten");
            }
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self {
            Self::Plain | Self::FullDisk => roll_back(cell, oracle).await,
            Self::NoHost => {
                roll_back(cell, oracle).await;
                cell.outside.sleep(RETRIES).await;
                rewrite_all::<Node>(cell, |node| node.disabled = None).await;
            }
            Self::Unwritten => {
                // As if by its rotation, before any node has reported the volumes. The backup must outlast that.
                delete_image(cell, EARLIER).await;
                cell.restart();
                cell.outside.sleep(RETRIES).await;
            }
        }
        idle(cell).await;
        delete_image(cell, EARLIER).await;
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let server = test_server(cell)?;
        let is_back =
            server.content.image == EARLIER && server.state.kind() == VmState::Stopped && server.outage.is_none();
        // No attempt is repeated while there is no host.
        let expected = 1 + usize::from(matches!(self, Self::FullDisk | Self::NoHost));
        let attempts = disks::all::<Migration>(cell).len();
        (!is_back || attempts != expected).then(|| format!("after {attempts} placements, the server is {server:?}"))
    }
}

/// Changes all records of a table, despite any fault.
pub(super) async fn rewrite_all<R: Record + 'static>(cell: &Cell, change: fn(&mut R)) {
    loop {
        let answer = cell.ask(move |control| {
            Box::pin(async move {
                let rewritten = control.servers.view().decide(|reader, txn| {
                    for (mut record, revision) in reader.all::<R>().flatten() {
                        change(&mut record);
                        txn.replace(record.key(), revision, record.encode());
                    }
                    Ok::<_, servers::AcceptError>(())
                });
                rewritten.await.is_ok()
            })
        });
        if matches!(answer.await, Answer::Received(true)) {
            return;
        }
        cell.outside.sleep(Duration::from_secs(1)).await;
    }
}

//! Failover without a fence device: the guest of a silent host keeps running, and its lease is revoked.

use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot, keys};
use parking_lot::Mutex;
use servers::{Migration, VmState};

use super::changes::test_server;
use super::create::create;
use super::{cx, disks, outcome_of};
use crate::cell::{Cell, Daemon};
use crate::churn::Oracle;
use crate::sweep::trial;

/// Longer than a failover.
const LONG_FREEZE: Duration = Duration::from_secs(90);
/// Shorter than a lease.
const SHORT_FREEZE: Duration = Duration::from_secs(10);
const SETTLES_WITHIN: Duration = Duration::from_secs(40);

/// A case with an isolated host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IsolationCase {
    /// Its agent is unreachable, and a new one returns after the failover.
    Silent,
    /// Its agent is frozen, and resumes after the failover.
    Frozen,
    /// Its agent resumes between the revocation and the expiry.
    Returns,
    /// The server's root disk is on the host, so it stays.
    LocalDisk,
}

impl IsolationCase {
    pub(super) const ALL: [IsolationCase; 4] =
        [IsolationCase::Silent, IsolationCase::Frozen, IsolationCase::Returns, IsolationCase::LocalDisk];

    pub(super) const fn name(self) -> &'static str {
        match self {
            IsolationCase::Silent => "isolate-silent",
            IsolationCase::Frozen => "isolate-frozen",
            IsolationCase::Returns => "isolate-returns",
            IsolationCase::LocalDisk => "isolate-local-disk",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        disks::configure_pool(cell).await;
        if self != IsolationCase::LocalDisk {
            let configured = cell.ask(move |control| {
                Box::pin(async move {
                    let slot = Slot { key: keys::ROOT_DISK_POOL.spec().name.to_owned(), scope: Scope::Cell };
                    let request = ChangeRequest::Set(slot, disks::POOL.to_owned());
                    config::change(control.ring.world(), control.servers.view(), "operator", &request).await.is_ok()
                })
            });
            let _checked_at_the_end = configured.await;
        }
        let _checked_at_the_end = trial::wait_idle(cell).await;
        create(cell, oracle, "it").await;
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, _oracle: &Mutex<Oracle>) {
        // As after `mainstay storage setup`, new agents find their guests running.
        cell.machine.enable_leases();
        for agent in cell.daemons().into_iter().filter(|who| matches!(who, Daemon::Agent(_)) && cell.kill(*who)) {
            cell.start(agent);
        }
        cell.outside.sleep(SHORT_FREEZE).await;
        let Some(node) = test_server(cell).and_then(|server| server.node) else { return };
        let freeze = if self == IsolationCase::Returns { SHORT_FREEZE } else { LONG_FREEZE };
        if matches!(self, IsolationCase::Frozen | IsolationCase::Returns) {
            for agent in cell.daemons().into_iter().filter(|who| cell.nodes_of(*who).contains(&node)) {
                cell.pause(agent, u64::try_from(freeze.as_nanos()).expect("it is short"));
            }
        } else {
            disks::make_unreachable(cell, Some("it"));
        }
        let answer = cell.ask(|control| {
            Box::pin(async move { control.migrations.isolate(&cx(&control, "req-isolate"), &node, 2).await })
        });
        cell.exec.note("operator", "isolate", &format!("{:?}", outcome_of(&answer.await)));
        cell.outside.sleep(freeze + SETTLES_WITHIN).await;
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        if let Some(node) = cell.nodes().into_iter().find(|node| cell.machine.is_lease_revoked(node)) {
            return Some(format!("{node} has not taken a new lease"));
        }
        let server = test_server(cell)?;
        let has_left = disks::all::<Migration>(cell).iter().any(|it| it.source.is_some() && it.source != server.node);
        let should_leave = matches!(self, IsolationCase::Silent | IsolationCase::Frozen);
        let is_expected = server.state.kind() == VmState::Active && has_left == should_leave;
        (!is_expected).then(|| format!("the server is {}, and has left its host: {has_left}", server.vm_state()))
    }
}

//! Cases in which a server stops or is lost without its tenant's request.

pub(crate) mod random;

use std::sync::Arc;
use std::time::Duration;

use driver::{Hypervisor, StopCause};
use parking_lot::Mutex;
use recycle_bin::BinEntry;
use servers::recovery::shutdown::ShutdownPlan;
use servers::{Rebuild, Server, ServerAction, ServerChange, ServerId, VmState, site_loss};

use super::create::{ServerVariant, create, create_with};
use super::server_backups::{self, EARLIER};
use super::{ask, cx, disks, outcome_of};
use crate::cell::{Cell, Daemon, IMAGE, caller};
use crate::churn::Oracle;
use crate::recycling;
use crate::sweep::trial;

/// Enough for a node to connect and to report.
const REPORTING: Duration = Duration::from_secs(10);

/// The repairs that a tenant requests. Together they outlast the longest pause.
const REPAIRS_MAX: usize = 300;

/// An outage of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutageCase {
    /// Its process is killed.
    Crash,
    /// Its host reboots while it is paused.
    RebootWhilePaused,
    /// The cell is shut down, and its host boots again.
    Shutdown,
    /// Its host loses its local disk, and it is rebuilt.
    RebuildLost,
    /// Its host loses its guest but not its volumes, and it is hard-rebooted.
    RebootLost,
    /// Its disk disappears while it is stopped. Its start fails, and it is rebuilt.
    StartLost,
    /// Its host loses its local disk, and `mainstay recover` rolls it back to its backup.
    RecoverLost,
}

impl OutageCase {
    pub(super) const ALL: [OutageCase; 7] = [
        OutageCase::RecoverLost,
        OutageCase::StartLost,
        OutageCase::Crash,
        OutageCase::RebootWhilePaused,
        OutageCase::Shutdown,
        OutageCase::RebuildLost,
        OutageCase::RebootLost,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            OutageCase::Crash => "restart-after-crash",
            OutageCase::RebootWhilePaused => "restart-paused",
            OutageCase::Shutdown => "restart-after-shutdown",
            OutageCase::RebuildLost => "rebuild-lost",
            OutageCase::RebootLost => "reboot-lost",
            OutageCase::StartLost => "start-lost",
            OutageCase::RecoverLost => "recover-lost",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        match self {
            OutageCase::RebootLost => create_with(cell, oracle, "it", ServerVariant::OnVolumes).await,
            OutageCase::Crash
            | OutageCase::RebootWhilePaused
            | OutageCase::Shutdown
            | OutageCase::RebuildLost
            | OutageCase::RecoverLost
            | OutageCase::StartLost => create(cell, oracle, "it").await,
        }
        assert_eq!(trial::wait_idle(cell).await, Ok(()));
        if self == OutageCase::RebootWhilePaused {
            ask(cell, oracle, ServerAction::Pause).await;
        } else if self == OutageCase::StartLost {
            ask(cell, oracle, ServerAction::Stop).await;
        } else if self == OutageCase::RecoverLost {
            server_backups::back_up(cell, oracle, EARLIER).await;
            assert_eq!(trial::wait_idle(cell).await, Ok(()));
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        let Some(Server { id, node: Some(node), .. }) = find(cell) else { return };
        if self == OutageCase::Crash {
            cell.machine.end(&node, id.guest(), StopCause::Died("it was killed".into()));
            return cell.outside.sleep(REPORTING).await;
        }
        if self == OutageCase::Shutdown {
            stop_all(cell).await;
        }
        let rebooted = (self != OutageCase::StartLost).then(|| host_of(cell, &node));
        if let Some(host) = rebooted {
            cell.switch_off(host);
        }
        if matches!(
            self,
            OutageCase::RebuildLost | OutageCase::RebootLost | OutageCase::StartLost | OutageCase::RecoverLost
        ) {
            let _may_be_hit_by_a_fault = cell.machine.driver(&node).ensure_absent(id.guest()).await;
        }
        if let Some(host) = rebooted {
            cell.switch_on(host);
        }
        cell.outside.sleep(REPORTING).await;
        let mut is_loss_unnoticed =
            matches!(self, OutageCase::RebuildLost | OutageCase::StartLost | OutageCase::RecoverLost);
        // A fault can lose the request or delay the report, and the audit would find the server that remains lost.
        for _ in 0..REPAIRS_MAX {
            let _checked_at_the_end = trial::wait_idle(cell).await;
            is_loss_unnoticed &= !find(cell).is_some_and(|server| server.is_lost());
            if is_loss_unnoticed && let Some(entry) = find_entry_with_disks(cell) {
                // The deletion came before the cell noticed the loss. The audit reports such an entry until its purge.
                recycling::purge(cell, vec![entry.id]).await;
                cell.outside.sleep(REPORTING).await;
                continue;
            }
            let is_missing = |node: String| !cell.machine.guests(&node).contains_key(&id.guest());
            if !find(cell).and_then(|server| server.node).is_some_and(is_missing) {
                return;
            }
            self.repair(cell, oracle, id).await;
            cell.outside.sleep(REPORTING).await;
        }
    }

    async fn repair(self, cell: &Cell, oracle: &Mutex<Oracle>, id: ServerId) {
        if self == OutageCase::RebootLost {
            ask(cell, oracle, ServerAction::Reboot { hard: true }).await;
        } else if self == OutageCase::RecoverLost {
            let answer = cell.ask(move |control| {
                Box::pin(async move {
                    site_loss::recover(&control.servers, &cx(&control, "req-recover"), id, Some(EARLIER)).await
                })
            });
            cell.exec.note("operator", "recover", &format!("{:?}", outcome_of(&answer.await)));
        } else if find(cell).is_some_and(|server| server.is_lost()) {
            let rebuild = ServerChange::Rebuild(Box::new(Rebuild { image: IMAGE.into(), ..Rebuild::default() }));
            let answer = cell.ask(move |control| {
                Box::pin(async move {
                    control.servers.change(&cx(&control, "req-rebuild"), &caller(), &id.to_string(), &rebuild).await
                })
            });
            cell.exec.note("client", "rebuild", &format!("{:?}", outcome_of(&answer.await)));
        } else if self == OutageCase::StartLost {
            ask(cell, oracle, ServerAction::Start).await;
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let server = find(cell)?;
        let expected = if self == OutageCase::RebootWhilePaused { VmState::Paused } else { VmState::Active };
        let action = match self {
            OutageCase::Crash | OutageCase::RebootWhilePaused | OutageCase::Shutdown => "start",
            OutageCase::RebuildLost | OutageCase::StartLost | OutageCase::RecoverLost => "rebuild",
            OutageCase::RebootLost => "reboot",
        };
        let actions = disks::all::<servers::Action>(cell);
        let is_reached =
            server.state.kind() == expected && actions.iter().any(|it| it.action == action && it.message.is_none());
        (!is_reached).then(|| format!("it is {} with {:?} after {actions:?}", server.vm_state(), server.outage))
    }
}

fn find(cell: &Cell) -> Option<Server> {
    disks::all::<Server>(cell).into_iter().find(|server| server.name == "it")
}

/// The deleted server's entry, if the cell believes that its disks are retained.
fn find_entry_with_disks(cell: &Cell) -> Option<BinEntry> {
    let has_disks = |entry: &BinEntry| entry.saved::<Server>().is_ok_and(|it| it.name == "it" && !it.is_lost());
    disks::all::<BinEntry>(cell).into_iter().find(|entry| entry.is_retained() && has_disks(entry))
}

pub(super) fn host_of(cell: &Cell, node: &String) -> usize {
    (0..cell.size.agents)
        .find(|number| cell.nodes_of(Daemon::Agent(*number)).contains(node))
        .expect("a node has a host")
}

async fn stop_all(cell: &Cell) {
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let plan = ShutdownPlan::read(&control.servers, |_| true).await?;
            plan.stop_next(&cx(&control, "req-shutdown"), &control.servers).await
        })
    });
    cell.exec.note("operator", "shutdown", &format!("{:?}", outcome_of(&answer.await)));
    let _checked_at_the_end = trial::wait_idle(cell).await;
}

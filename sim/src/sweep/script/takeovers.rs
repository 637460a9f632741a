//! Cases in which a project of another cloud is imported. Whatever the fault, repeating the command must finish it.
//!
//! `Rollback` is swept at every boundary. The others are swept only where they differ from it, and from each other.

use std::sync::Arc;
use std::time::Duration;

use balancers::Balancer;
use config::Scope;
use driver_fake::{DriverCall, Fault};
use harness::source_project::SourceProject;
use importer::journal::Phase;
use importer::{Action, ImportError};
use networks::FloatingIp;
use parking_lot::Mutex;
use servers::{Server, VmState};
use volumes::VolumeRecord;

use super::outages::host_of;
use super::{cx, outcome_of};
use crate::cell::Cell;
use crate::churn::takeover::{CUTOVER, ImportCommand, ROLLBACK};
use crate::churn::uplinks::map;
use crate::churn::{FaultScope, Oracle};
use crate::content::records;
use crate::exec::points::Boundary;

/// How long the operator repeats the command: longer than two pauses of a process.
const PATIENCE: Duration = Duration::from_secs(3600);
/// The same for a command that cannot succeed.
const SHORT_PATIENCE: Duration = Duration::from_secs(60);
/// The actions of a cutover that precede the downtime.
const STAGING: &[Action] = &[Action::Create, Action::Verify];
/// The actions of a rollback after which the source runs the project.
const RELEASE: &[Action] = &[Action::Deactivate, Action::ReturnDisks];

/// A case of a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TakeoverCase {
    /// A project in Ceph, with a floating IP, is cut over and rolled back. Late commands meet the returned disks.
    Rollback,
    /// A project in Ceph is rolled back, cut over again and committed. Late commands meet the ids that have returned.
    Again,
    /// A project is cut over with copies of its disks, and committed.
    Copy,
    /// Such a project is rolled back.
    CopyRollback,
    /// A stopped server gets copies of its disks, and never runs.
    Stopped,
    /// The first start of a server fails, before the node has written its copied volume.
    FailedStart,
    /// A rollback has returned the disks when a cutover reverses it.
    Reversed,
    /// The server's node is dead during a rollback. It is fenced, and returns when the source has the disks.
    Fenced,
    /// A project with a load balancer is cut over and rolled back.
    Balancer,
}

impl TakeoverCase {
    pub(crate) const ALL: [TakeoverCase; 9] = [
        TakeoverCase::Rollback,
        TakeoverCase::Again,
        TakeoverCase::Copy,
        TakeoverCase::CopyRollback,
        TakeoverCase::Stopped,
        TakeoverCase::FailedStart,
        TakeoverCase::Reversed,
        TakeoverCase::Fenced,
        TakeoverCase::Balancer,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            TakeoverCase::Rollback => "cutover-rollback",
            TakeoverCase::Again => "cutover-again",
            TakeoverCase::Copy => "cutover-copy",
            TakeoverCase::CopyRollback => "cutover-copy-rollback",
            TakeoverCase::Stopped => "cutover-stopped",
            TakeoverCase::FailedStart => "cutover-failed-start",
            TakeoverCase::Reversed => "cutover-reversed",
            TakeoverCase::Fenced => "cutover-fenced",
            TakeoverCase::Balancer => "cutover-balancer",
        }
    }

    /// Whether faults are injected at this boundary.
    pub(in crate::sweep) fn is_swept(
        self,
        cell: &Cell,
        oracle: &Mutex<Oracle>,
        boundary: Boundary,
        detail: &str,
    ) -> bool {
        // The store's own boundaries around the write leave the same states.
        let is_redundant = detail == "Commit" && matches!(boundary, Boundary::CallReceived | Boundary::CallAnswered);
        // These cases equal `Copy` until the server is placed.
        let is_shared = matches!(self, TakeoverCase::Stopped | TakeoverCase::FailedStart)
            && cell.machine.calls(DriverCall::Start) == 0;
        if is_shared || (is_redundant && self != TakeoverCase::Rollback) {
            return false;
        }
        match oracle.lock().fault_scope {
            FaultScope::All => true,
            FaultScope::Delays => {
                matches!(boundary, Boundary::CallSent | Boundary::CallReceived | Boundary::ActionBegun)
            }
            FaultScope::None => false,
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        assert!(map(cell, Scope::Cell, Some("br-lan")).await, "no fault is injected yet");
        let operator = Operator { cell, oracle, project: self.describe_project() };
        operator.finish(Phase::Prepare, &[Action::Create], FaultScope::None).await;
        let actions = match self {
            TakeoverCase::Rollback => return,
            TakeoverCase::Balancer => &CUTOVER[..CUTOVER.len() - 1],
            TakeoverCase::Copy | TakeoverCase::Stopped | TakeoverCase::FailedStart => STAGING,
            TakeoverCase::Again | TakeoverCase::CopyRollback | TakeoverCase::Reversed | TakeoverCase::Fenced => CUTOVER,
        };
        operator.finish(Phase::Cutover, actions, FaultScope::None).await;
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        if self == TakeoverCase::FailedStart {
            cell.machine
                .faults(|faults| faults.fail(DriverCall::Reconfigure, Fault::Refused("the disk is full".into()), 1));
        }
        let operator = Operator { cell, oracle, project: self.describe_project() };
        match self {
            TakeoverCase::Rollback => {
                operator.finish(Phase::Cutover, CUTOVER, FaultScope::All).await;
                operator.finish(Phase::Rollback, ROLLBACK, FaultScope::All).await;
            }
            TakeoverCase::Again => {
                operator.finish(Phase::Rollback, ROLLBACK, FaultScope::Delays).await;
                operator.finish(Phase::Cutover, CUTOVER, FaultScope::None).await;
                operator.finish(Phase::Commit, &[Action::Commit], FaultScope::None).await;
            }
            TakeoverCase::Reversed => {
                operator.finish(Phase::Rollback, RELEASE, FaultScope::Delays).await;
                operator.finish(Phase::Cutover, CUTOVER, FaultScope::All).await;
                operator.finish(Phase::Commit, &[Action::Commit], FaultScope::All).await;
            }
            TakeoverCase::Copy | TakeoverCase::Stopped | TakeoverCase::FailedStart => {
                operator.finish(Phase::Cutover, &CUTOVER[STAGING.len()..], FaultScope::All).await;
                operator.finish(Phase::Commit, &[Action::Commit], FaultScope::None).await;
            }
            TakeoverCase::Balancer => {
                operator.finish(Phase::Cutover, &[Action::Activate], FaultScope::All).await;
                if !records::<Balancer>(cell).iter().any(|balancer| balancer.applied_generation > 0) {
                    oracle.lock().complaints.push("no node runs the imported load balancer".to_owned());
                }
                operator.finish(Phase::Rollback, ROLLBACK, FaultScope::All).await;
            }
            TakeoverCase::CopyRollback => operator.finish(Phase::Rollback, ROLLBACK, FaultScope::All).await,
            TakeoverCase::Fenced => roll_back_without_node(cell, &operator).await,
        }
    }

    fn describe_project(self) -> SourceProject {
        let is_adopted = matches!(
            self,
            TakeoverCase::Rollback
                | TakeoverCase::Again
                | TakeoverCase::Reversed
                | TakeoverCase::Fenced
                | TakeoverCase::Balancer
        );
        SourceProject {
            number: 0,
            servers: 1,
            is_copied: !is_adopted,
            has_gateway: self == TakeoverCase::Rollback,
            is_stopped: self == TakeoverCase::Stopped,
            has_balancer: self == TakeoverCase::Balancer,
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let servers = records::<Server>(cell);
        let volumes = records::<VolumeRecord>(cell);
        let counts =
            [servers.len(), volumes.len(), records::<FloatingIp>(cell).len() + records::<Balancer>(cell).len()];
        let expected = match self {
            TakeoverCase::Rollback | TakeoverCase::CopyRollback | TakeoverCase::Fenced | TakeoverCase::Balancer => {
                [0, 0, 0]
            }
            TakeoverCase::Again | TakeoverCase::Reversed => [1, 3, 0],
            TakeoverCase::Copy | TakeoverCase::Stopped | TakeoverCase::FailedStart => [1, 2, 0],
        };
        // A placement starts one paused process.
        let calls = [DriverCall::Start, DriverCall::Reconfigure].map(|call| cell.machine.calls(call));
        if (self == TakeoverCase::Stopped && calls != [1, 1]) || (self == TakeoverCase::FailedStart && calls != [2, 2])
        {
            return Some(format!("the guest was started and reconfigured {calls:?} times"));
        }
        if self == TakeoverCase::Fenced && !cell.exec.lines().iter().any(|line| line.contains("for the fenced node")) {
            return Some("the rollback has not named the fenced node".to_owned());
        }
        let state = if self == TakeoverCase::Stopped { VmState::Stopped } else { VmState::Active };
        let is_ordinary = servers.iter().all(|server| server.state.kind() == state && server.import.is_none())
            && volumes.iter().all(|volume| volumes::check::require_committed(volume).is_ok());
        (counts != expected || !is_ordinary).then(|| format!("the takeover has left {servers:?} and {volumes:?}"))
    }
}

/// Runs the command for one project.
struct Operator<'a> {
    cell: &'a Cell,
    oracle: &'a Mutex<Oracle>,
    project: SourceProject,
}

impl Operator<'_> {
    async fn finish(&self, phase: Phase, actions: &[Action], scope: FaultScope) {
        self.oracle.lock().fault_scope = scope;
        if let Err(error) = Box::pin(self.repeat(phase, actions, PATIENCE)).await {
            self.oracle.lock().complaints.push(format!("the {phase} cannot be finished: {error}"));
        }
    }

    async fn expect_blocked_rollback(&self, action: Action) {
        self.oracle.lock().fault_scope = FaultScope::None;
        if Box::pin(self.repeat(Phase::Rollback, &[action], SHORT_PATIENCE)).await.is_ok() {
            self.oracle.lock().complaints.push(format!("{action:?} has succeeded without the server's node"));
        }
    }

    async fn repeat(&self, phase: Phase, actions: &[Action], patience: Duration) -> Result<(), ImportError> {
        let deadline = self.cell.outside.now() + patience;
        let gives_up = || self.cell.outside.now() > deadline;
        let command = ImportCommand::new(self.cell, self.oracle, self.project, &gives_up);
        if phase == Phase::Prepare { command.prepare().await } else { command.run_phase(phase, actions).await }
    }
}

async fn roll_back_without_node(cell: &Arc<Cell>, operator: &Operator<'_>) {
    let node = records::<Server>(cell).pop().and_then(|server| server.node).expect("the server is placed");
    let host = host_of(cell, &node);
    cell.resumes_guests(host);
    cell.switch_off(host);
    operator.expect_blocked_rollback(Action::Deactivate).await;

    let fence = cell.ask(|control| {
        Box::pin(async move {
            control.migrations.fence(&cx(&control, "req-fence"), &node, Some("an operator"), (false, 1)).await
        })
    });
    cell.exec.note("operator", "fence", &format!("{:?}", outcome_of(&fence.await)));
    operator.finish(Phase::Rollback, RELEASE, FaultScope::Delays).await;
    operator.expect_blocked_rollback(Action::Withdraw).await;

    let starts = cell.machine.calls(DriverCall::Start);
    cell.switch_on(host);
    operator.finish(Phase::Rollback, &[Action::Withdraw], FaultScope::Delays).await;
    if cell.machine.calls(DriverCall::Start) != starts {
        operator.oracle.lock().complaints.push("the node has resumed a guest that runs in the source".to_owned());
    }
}

//! Cases in which a project of another cloud is imported. Whatever the fault, repeating the command must finish it.

use std::time::Duration;

use config::Scope;
use driver_fake::{DriverCall, Fault};
use harness::source_project::SourceProject;
use importer::Action;
use importer::journal::Phase;
use networks::FloatingIp;
use parking_lot::Mutex;
use servers::{Server, VmState};
use volumes::VolumeRecord;

use crate::cell::Cell;
use crate::churn::Oracle;
use crate::churn::takeover::{CUTOVER, ImportCommand, ROLLBACK};
use crate::churn::uplinks::map;
use crate::content::records;

/// How long the operator repeats the command: longer than two pauses of a process.
const PATIENCE: Duration = Duration::from_secs(3600);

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
}

impl TakeoverCase {
    pub(crate) const ALL: [TakeoverCase; 7] = [
        TakeoverCase::Rollback,
        TakeoverCase::Again,
        TakeoverCase::Copy,
        TakeoverCase::CopyRollback,
        TakeoverCase::Stopped,
        TakeoverCase::FailedStart,
        TakeoverCase::Reversed,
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
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        assert!(map(cell, Scope::Cell, Some("br-lan")).await, "no fault is injected yet");
        let phases: &[Phase] = match self {
            TakeoverCase::Rollback | TakeoverCase::Copy | TakeoverCase::Stopped | TakeoverCase::FailedStart => {
                &[Phase::Prepare]
            }
            TakeoverCase::Again | TakeoverCase::CopyRollback | TakeoverCase::Reversed => {
                &[Phase::Prepare, Phase::Cutover]
            }
        };
        Box::pin(self.run_phases(cell, oracle, phases)).await;
    }

    pub(super) async fn execute(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        if self == TakeoverCase::FailedStart {
            cell.machine
                .faults(|faults| faults.fail(DriverCall::Reconfigure, Fault::Refused("the disk is full".into()), 1));
        }
        let phases: &[Phase] = match self {
            TakeoverCase::Rollback => &[Phase::Cutover, Phase::Rollback],
            TakeoverCase::Again | TakeoverCase::Reversed => &[Phase::Rollback, Phase::Cutover, Phase::Commit],
            TakeoverCase::Copy | TakeoverCase::Stopped | TakeoverCase::FailedStart => &[Phase::Cutover, Phase::Commit],
            TakeoverCase::CopyRollback => &[Phase::Rollback],
        };
        Box::pin(self.run_phases(cell, oracle, phases)).await;
    }

    async fn run_phases(self, cell: &Cell, oracle: &Mutex<Oracle>, phases: &[Phase]) {
        let is_copied = !matches!(self, TakeoverCase::Rollback | TakeoverCase::Again | TakeoverCase::Reversed);
        let project = SourceProject {
            number: 0,
            servers: 1,
            is_copied,
            has_gateway: self == TakeoverCase::Rollback,
            is_stopped: self == TakeoverCase::Stopped,
        };
        let deadline = cell.outside.now() + PATIENCE;
        let gives_up = || cell.outside.now() > deadline;
        let command = ImportCommand::new(cell, oracle, project, &gives_up);
        for &phase in phases {
            let result = match phase {
                Phase::Prepare => command.prepare().await,
                Phase::Cutover => command.run_phase(phase, CUTOVER).await,
                Phase::Rollback if self == TakeoverCase::Reversed => {
                    command.run_phase(phase, &[Action::Deactivate, Action::ReturnDisks]).await
                }
                Phase::Rollback => command.run_phase(phase, ROLLBACK).await,
                Phase::Commit => command.run_phase(phase, &[Action::Commit]).await,
            };
            if let Err(error) = result {
                return oracle.lock().complaints.push(format!("the {phase} cannot be finished: {error}"));
            }
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let servers = records::<Server>(cell);
        let volumes = records::<VolumeRecord>(cell);
        let counts = [servers.len(), volumes.len(), records::<FloatingIp>(cell).len()];
        let expected = match self {
            TakeoverCase::Rollback | TakeoverCase::CopyRollback => [0, 0, 0],
            TakeoverCase::Again | TakeoverCase::Reversed => [1, 3, 0],
            TakeoverCase::Copy | TakeoverCase::Stopped | TakeoverCase::FailedStart => [1, 2, 0],
        };
        // A placement starts one paused process.
        let calls = [DriverCall::Start, DriverCall::Reconfigure].map(|call| cell.machine.calls(call));
        if (self == TakeoverCase::Stopped && calls != [1, 1]) || (self == TakeoverCase::FailedStart && calls != [2, 2])
        {
            return Some(format!("the guest was started and reconfigured {calls:?} times"));
        }
        let state = if self == TakeoverCase::Stopped { VmState::Stopped } else { VmState::Active };
        let is_ordinary = servers.iter().all(|server| server.state == state && server.import.is_none())
            && volumes.iter().all(|volume| volumes::check::require_committed(volume).is_ok());
        (counts != expected || !is_ordinary).then(|| format!("the takeover has left {servers:?} and {volumes:?}"))
    }
}

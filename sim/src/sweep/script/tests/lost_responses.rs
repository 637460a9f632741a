//! A host loses power and is fenced before the response to a command arrives.

use std::sync::Arc;
use std::time::Duration;

use driver_fake::{DriverCall, Fault};
use parking_lot::Mutex;
use servers::server::{DesiredPower, Loss, State};
use servers::{Server, VmState};

use super::{SIZE, run_in};
use crate::cell::{Answer, Cell, Size};
use crate::churn::Oracle;
use crate::net::Quirk;
use crate::sweep::script::changes::test_server;
use crate::sweep::script::stopped_rollbacks::rewrite_all;
use crate::sweep::script::{Change, Script, cx};
use crate::sweep::trial::wait_idle;

/// The machine of all nodes.
const MACHINE: usize = 0;
/// A resize cannot leave its node.
const ONE_NODE: Size = Size { nodes: 1, ..SIZE };
const SETTLING: Duration = Duration::from_secs(30);
const SUSPEND: Script = Script::Change(Change::Suspend);
const RESUME: Script = Script::Change(Change::Resume);
const RESCUE: Script = Script::Change(Change::Rescue);
const UNRESCUE: Script = Script::Change(Change::Unrescue);
const RESIZE: Script = Script::Change(Change::Resize);
const REVERT: Script = Script::Change(Change::RevertResize);

/// When the host loses power.
#[derive(Clone, Copy)]
enum PowerLoss {
    /// At once: the command does not arrive.
    BeforeCommand,
    /// After the operation's first command.
    AfterCommand,
    /// During the operation's first call of this kind to a driver.
    During(DriverCall),
}

/// A cell with the server of a script.
struct Scenario {
    cell: Arc<Cell>,
    oracle: Mutex<Oracle>,
    node: String,
}

impl Scenario {
    async fn prepare(cell: Arc<Cell>, script: Script) -> Scenario {
        let oracle = Mutex::default();
        script.prepare(&cell, 0, &oracle).await;
        wait_idle(&cell).await.unwrap();
        let node = test_server(&cell).unwrap().node.unwrap();
        Scenario { cell, oracle, node }
    }

    /// Sends the request of `script`, and returns the server's state after it.
    async fn complete(&self, script: Script) -> VmState {
        script.execute(&self.cell, &self.oracle).await;
        wait_idle(&self.cell).await.unwrap();
        self.read_state()
    }

    /// Sends the request of `script`, and fences the host. Returns the server's state once the host is back.
    async fn interrupt(&self, script: Script, loss: PowerLoss) -> VmState {
        let cell = &self.cell;
        // The command is repeated until the host loses power.
        let lose_responses = || (0..20).for_each(|_| cell.net.quirk(&self.node, Quirk::LoseAnswer));
        match loss {
            PowerLoss::BeforeCommand => cell.switch_off(MACHINE),
            PowerLoss::AfterCommand => lose_responses(),
            PowerLoss::During(call) => cell.machine.faults(|faults| faults.fail(call, Fault::Hang, 1)),
        }
        script.execute(cell, &self.oracle).await;
        cell.outside.sleep(Duration::from_secs(1)).await;
        cell.switch_off(MACHINE);
        self.fence().await;
        cell.outside.sleep(SETTLING).await;
        assert_eq!(test_server(cell).unwrap().task, None);

        cell.net.heal();
        cell.switch_on(MACHINE);
        cell.outside.sleep(SETTLING).await;
        self.read_state()
    }

    /// Changes the server's record as a restore of the cell does, and returns its state after its host's reboot.
    async fn reconnect_with(&self, change: fn(&mut Server)) -> VmState {
        self.cell.switch_off(MACHINE);
        rewrite_all(&self.cell, change).await;
        self.cell.switch_on(MACHINE);
        self.cell.outside.sleep(SETTLING).await;
        self.read_state()
    }

    async fn fence(&self) {
        let node = self.node.clone();
        let answer = self.cell.ask(move |control| {
            Box::pin(async move {
                let cx = cx(&control, "req-fence");
                control.migrations.fence(&cx, &node, Some("an operator"), (false, 1)).await.is_ok()
            })
        });
        assert!(matches!(answer.await, Answer::Received(true)));
    }

    fn read_state(&self) -> VmState {
        test_server(&self.cell).unwrap().state.kind()
    }

    fn has_rescue_disk(&self) -> bool {
        self.cell.machine.is_rescued(&self.node, test_server(&self.cell).unwrap().id.guest())
    }

    /// Returns the number of writes on the server's disk, including this one.
    fn write_disk(&self) -> u64 {
        self.cell.machine.write_disk(test_server(&self.cell).unwrap().id.guest()).expect("its guest runs")
    }

    async fn check_unrescue(&self) {
        assert!(self.has_rescue_disk());
        assert_eq!(self.complete(UNRESCUE).await, VmState::Active);
        assert!(!self.has_rescue_disk());
    }

    /// A write before a resize must survive the revert.
    async fn check_revert(&self) {
        let writes = self.write_disk();
        assert_eq!(self.complete(RESIZE).await, VmState::Resized);
        assert_eq!(self.complete(REVERT).await, VmState::Active);
        assert_eq!(self.write_disk(), writes + 1);
    }
}

/// Marks a running server as lost.
fn lose(server: &mut Server) {
    let fault = servers::server::Fault::internal("its disk is missing".into(), server.updated);
    let loss = Loss { fault, desired: DesiredPower::Running, prior: None, is_reset: false };
    server.state = State::Lost(Box::new(loss));
}

fn check_lost_stop(script: Script) {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, script).await;
        assert_eq!(scenario.interrupt(script, PowerLoss::AfterCommand).await, VmState::Stopped);
        assert_eq!(scenario.complete(Script::Start).await, VmState::Active);
    });
}

#[test]
fn stop_is_recorded_when_a_fenced_node_returns() {
    check_lost_stop(Script::Stop);
}

#[test]
fn stop_of_a_shelve_is_recorded_when_its_node_returns() {
    check_lost_stop(Script::Change(Change::Shelve));
}

#[test]
fn suspension_is_recorded_when_a_fenced_node_returns() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, SUSPEND).await;
        assert_eq!(scenario.interrupt(SUSPEND, PowerLoss::AfterCommand).await, VmState::Suspended);
        assert_eq!(scenario.complete(RESUME).await, VmState::Active);
    });
}

#[test]
fn older_records_follow_a_suspension() {
    let older: [fn(&mut Server); 2] = [|server| server.state = State::Stopped, lose];
    for change in older {
        run_in(SIZE, |cell| async move {
            let scenario = Scenario::prepare(cell, RESUME).await;
            assert_eq!(scenario.reconnect_with(change).await, VmState::Suspended);
        });
    }
}

#[test]
fn suspension_is_recorded_after_an_older_resize_is_confirmed() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, RESUME).await;
        let resized = scenario.reconnect_with(|server| server.state = State::Resized { is_off: true });
        assert_eq!(resized.await, VmState::Resized);
        scenario.complete(Script::Change(Change::Confirm)).await;
        scenario.cell.outside.sleep(2 * SETTLING).await;
        assert_eq!(scenario.read_state(), VmState::Suspended);
        assert_eq!(scenario.complete(RESUME).await, VmState::Active);
    });
}

#[test]
fn lost_server_is_found_in_its_rescue() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, UNRESCUE).await;
        assert_eq!(scenario.reconnect_with(lose).await, VmState::Rescued);
        scenario.check_unrescue().await;
    });
}

#[test]
fn rescue_is_recorded_after_an_older_resize_is_confirmed() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, UNRESCUE).await;
        let resized = scenario.reconnect_with(|server| server.state = State::Resized { is_off: false });
        assert_eq!(resized.await, VmState::Resized);
        scenario.complete(Script::Change(Change::Confirm)).await;
        scenario.cell.outside.sleep(2 * SETTLING).await;
        assert_eq!(scenario.read_state(), VmState::Rescued);
        scenario.check_unrescue().await;
    });
}

#[test]
fn rescue_is_recorded_when_a_fenced_node_returns() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, RESCUE).await;
        assert_eq!(scenario.interrupt(RESCUE, PowerLoss::AfterCommand).await, VmState::Rescued);
        scenario.check_unrescue().await;
    });
}

#[test]
fn unrescue_that_misses_its_node_leaves_the_rescue() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, UNRESCUE).await;
        assert_eq!(scenario.interrupt(UNRESCUE, PowerLoss::BeforeCommand).await, VmState::Rescued);
        scenario.check_unrescue().await;
    });
}

#[test]
fn unrescue_without_a_response_can_be_repeated() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, UNRESCUE).await;
        assert_eq!(scenario.interrupt(UNRESCUE, PowerLoss::AfterCommand).await, VmState::Rescued);
        assert_eq!(scenario.complete(UNRESCUE).await, VmState::Active);
        assert!(!scenario.has_rescue_disk());
    });
}

#[test]
fn unrescue_whose_rollback_fails_leaves_the_rescue() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, UNRESCUE).await;
        scenario.cell.machine.faults(|faults| faults.fail(DriverCall::Prepare, Fault::Refused("no space".into()), 2));
        assert_eq!(scenario.complete(UNRESCUE).await, VmState::Rescued);
        scenario.check_unrescue().await;
    });
}

#[test]
fn disk_from_before_a_failed_resize_is_never_restored() {
    run_in(ONE_NODE, |cell| async move {
        let scenario = Scenario::prepare(cell, RESIZE).await;
        assert_eq!(scenario.interrupt(RESIZE, PowerLoss::During(DriverCall::Start)).await, VmState::Active);
        scenario.check_revert().await;
    });
}

#[test]
fn disk_of_a_revert_that_missed_its_node_is_never_restored() {
    run_in(ONE_NODE, |cell| async move {
        let scenario = Scenario::prepare(cell, REVERT).await;
        assert_eq!(scenario.interrupt(REVERT, PowerLoss::BeforeCommand).await, VmState::Active);
        scenario.check_revert().await;
    });
}

#[test]
fn cold_migration_without_a_response_keeps_the_disk() {
    run_in(SIZE, |cell| async move {
        let scenario = Scenario::prepare(cell, Script::Stop).await;
        let writes = scenario.write_disk();
        let loss = PowerLoss::During(DriverCall::Send);
        assert_eq!(scenario.interrupt(Script::Change(Change::Cold), loss).await, VmState::Active);
        assert_eq!(scenario.write_disk(), writes + 1);
    });
}

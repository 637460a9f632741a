//! A guest is stopped, and its host loses power and is fenced before the response arrives.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use servers::VmState;

use super::{SIZE, run_in};
use crate::cell::{Answer, Cell};
use crate::net::Quirk;
use crate::sweep::script::changes::test_server;
use crate::sweep::script::{Change, Script, cx};
use crate::sweep::trial::wait_idle;

/// The machine of all nodes.
const MACHINE: usize = 0;
const SETTLING: Duration = Duration::from_secs(30);

async fn fence(cell: &Cell, node: String) {
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            control.migrations.fence(&cx(&control, "req-fence"), &node, Some("an operator"), (false, 1)).await.is_ok()
        })
    });
    assert!(matches!(answer.await, Answer::Received(true)));
}

fn read_state(cell: &Cell) -> VmState {
    test_server(cell).unwrap().state.kind()
}

async fn lose_response(cell: Arc<Cell>, script: Script) {
    let oracle = Mutex::default();
    script.prepare(&cell, 0, &oracle).await;
    wait_idle(&cell).await.unwrap();
    let node = test_server(&cell).unwrap().node.unwrap();
    // The command is repeated until the host loses power.
    (0..20).for_each(|_| cell.net.quirk(&node, Quirk::LoseAnswer));
    script.execute(&cell, &oracle).await;
    cell.outside.sleep(Duration::from_secs(1)).await;
    cell.switch_off(MACHINE);
    fence(&cell, node).await;
    cell.outside.sleep(SETTLING).await;
    assert_eq!((read_state(&cell), test_server(&cell).unwrap().task), (VmState::Active, None));

    cell.net.heal();
    cell.switch_on(MACHINE);
    cell.outside.sleep(SETTLING).await;
    assert_eq!(read_state(&cell), VmState::Stopped);
    Script::Start.execute(&cell, &oracle).await;
    wait_idle(&cell).await.unwrap();
    assert_eq!(read_state(&cell), VmState::Active);
}

#[test]
fn stop_is_recorded_when_a_fenced_node_returns() {
    run_in(SIZE, |cell| lose_response(cell, Script::Stop));
}

#[test]
fn stop_of_a_shelve_is_recorded_when_its_node_returns() {
    run_in(SIZE, |cell| lose_response(cell, Script::Change(Change::Shelve)));
}

#[test]
fn suspension_is_recorded_when_a_fenced_node_returns() {
    run_in(SIZE, |cell| lose_response(cell, Script::Change(Change::Suspend)));
}

//! Operations that begin while all agents restart or reconnect.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use servers::Server;
use servers::server::VmState;

use crate::cell::{Cell, Daemon};
use crate::churn::Oracle;
use crate::sweep::script::{Change, Script, create, disks};
use crate::sweep::trial::wait_idle;

/// The process of all nodes.
const AGENT: Daemon = Daemon::Agent(0);
const COORDINATOR: Daemon = Daemon::Coordinator(0);
/// Longer than one attempt at each node.
const DOWNTIME: Duration = Duration::from_secs(20);
const SECOND: Duration = Duration::from_secs(1);

fn run<F: Future<Output = ()> + Send + 'static>(scenario: impl FnOnce(Arc<Cell>) -> F) {
    super::run_in(super::SIZE, scenario);
}

fn list_states(cell: &Cell) -> Vec<VmState> {
    disks::all::<Server>(cell).iter().map(|server| server.state.kind()).collect()
}

/// Creates a server while the agents are alive, and have no session with the coordinator for `span`.
async fn create_without_sessions(cell: &Arc<Cell>, span: Duration) {
    cell.kill(COORDINATOR);
    for node in cell.nodes() {
        cell.net.cut(&node, &COORDINATOR.to_string(), span.as_nanos().try_into().unwrap());
    }
    cell.start(COORDINATOR);
    cell.outside.sleep(2 * SECOND).await;
    create(cell, &Mutex::default(), "it").await;
}

#[test]
fn operations_wait_for_restarting_agents() {
    let changes = [Change::Live, Change::Resize, Change::Unshelve].map(Script::Change);
    for script in [Script::Boot, Script::Attach, Script::Snapshot].into_iter().chain(changes) {
        run(|cell| async move {
            let oracle = Mutex::new(Oracle::default());
            script.prepare(&cell, 0, &oracle).await;
            wait_idle(&cell).await.unwrap();
            cell.kill(AGENT);
            let restarted = Arc::clone(&cell);
            cell.outside.spawn("restart", async move {
                restarted.outside.sleep(DOWNTIME).await;
                restarted.start(AGENT);
            });
            cell.outside.sleep(SECOND).await;
            script.execute(&cell, &oracle).await;
            wait_idle(&cell).await.unwrap();
            assert_eq!(script.missed(&cell), None, "{}", script.name());
            assert!(matches!(list_states(&cell)[..], [state] if state != VmState::Error), "{}", script.name());
        });
    }
}

#[test]
fn boot_waits_for_the_session_of_a_live_agent() {
    run(|cell| async move {
        create_without_sessions(&cell, DOWNTIME).await;
        cell.outside.sleep(15 * SECOND).await;
        assert_eq!(list_states(&cell), [VmState::Building]);
        wait_idle(&cell).await.unwrap();
        assert_eq!(list_states(&cell), [VmState::Active]);
    });
}

#[test]
fn boot_fails_if_no_agent_returns() {
    run(|cell| async move {
        cell.kill(AGENT);
        cell.outside.sleep(SECOND).await;
        create(&cell, &Mutex::default(), "it").await;
        cell.outside.sleep(2 * nodes::RESTART_GRACE).await;
        assert_eq!(list_states(&cell), [VmState::Error]);
    });
    run(|cell| async move {
        create_without_sessions(&cell, 1000 * SECOND).await;
        // It waits for each of the two nodes.
        cell.outside.sleep(4 * nodes::RESTART_GRACE).await;
        assert_eq!(list_states(&cell), [VmState::Error]);
    });
}

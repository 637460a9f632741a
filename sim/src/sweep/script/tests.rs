//! Sequences of requests whose outcome depends on one delayed link.

mod agent_restarts;
mod hard_reboots;
mod last_copies;
mod lost_responses;
mod reverts;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use servers::Server;
use servers::server::VmState;

use super::{create, delete, disks};
use crate::cell::{Cell, Shape, Size};
use crate::churn::Oracle;
use crate::exec::{Exec, Limits};
use crate::sweep::trial::wait_idle;

const LIMITS: Limits = Limits { steps: 2_000_000, nanos: 3600 * 1_000_000_000 };
/// Longer than a deletion and a create, and shorter than a keepalive.
const SCHEDULER_LAG_NANOS: u64 = 5_000_000_000;
const SIZE: Size = Size {
    control: Shape::Apart { apis: 1, coordinators: 1, instances: 1 },
    agents: 1,
    nodes: 2,
    bucket: false,
    upgraded: true,
    large: false,
};

/// Runs `scenario` in a cell that has started.
fn run_in<F: Future<Output = ()> + Send + 'static>(size: Size, scenario: impl FnOnce(Arc<Cell>) -> F) {
    let exec = Exec::new(1, false);
    let (cell, exits) = Cell::new(&exec, size);
    let scenario = scenario(Arc::clone(&cell));
    let started = Arc::clone(&cell);
    let whole = async move {
        started.supervise(exits);
        started.net.set_lossless(true);
        started.daemons().into_iter().for_each(|daemon| started.start(daemon));
        wait_idle(&started).await.unwrap();
        started.outside.sleep(Duration::from_secs(30)).await;
        scenario.await;
    };
    exec.block_on(cell.outside_process, LIMITS, whole).expect("the run ends");
    assert_eq!(cell.violations(), Vec::<String>::new());
    cell.end();
}

#[test]
fn freed_capacity_is_used_although_the_scheduler_lags() {
    let exec = Exec::new(1, false);
    let control = Shape::Apart { apis: 1, coordinators: 1, instances: 1 };
    let size = Size { control, agents: 1, nodes: 1, bucket: false, upgraded: true, large: false };
    let (cell, _exits) = Cell::new(&exec, size);
    exec.block_on(cell.outside_process, LIMITS, replace_server_in_full_cell(Arc::clone(&cell))).expect("the run ends");
    cell.end();
}

async fn replace_server_in_full_cell(cell: Arc<Cell>) {
    let oracle = Mutex::new(Oracle::default());
    let boot = async |name: &'static str| {
        create(&cell, &oracle, name).await;
        wait_idle(&cell).await.unwrap();
        disks::all::<Server>(&cell).into_iter().find(|server| server.name == name).map(|server| server.state.kind())
    };
    cell.net.set_lossless(true);
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    wait_idle(&cell).await.unwrap();
    cell.outside.sleep(Duration::from_secs(30)).await;
    for name in ["it", "second", "third", "fourth"] {
        assert_eq!(boot(name).await, Some(VmState::Active), "{name}");
    }
    assert_eq!(boot("too-many").await, Some(VmState::Error));

    cell.net.cut("store", "scheduler", SCHEDULER_LAG_NANOS);
    let caught_up = cell.exec.now() + SCHEDULER_LAG_NANOS;
    delete(&cell, &oracle).await;
    wait_idle(&cell).await.unwrap();
    assert!(cell.exec.now() < caught_up, "the scheduler has not seen the deletion");
    assert_eq!(boot("replacement").await, Some(VmState::Active));
    assert!(cell.exec.now() >= caught_up, "the boot has waited for the scheduler");
}

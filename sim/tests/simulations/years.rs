//! Five years of tenants, backups and key rotations, while one deletion waits for a host that is off.
//!
//! Every year has the same load, and ends with the same live resources. So once the longest retention has passed, no size may
//! grow. Idle time is skipped on all clocks, and no measured process restarts.

mod cloud;
mod sizes;
mod tenant;

use std::sync::Arc;
use std::time::Duration;

use coordinator::Operation;
use futures_util::future::join_all;
use sim::cell::{Cell, Shape, Size};
use world_sim::exec::{Exec, Limits};

use cloud::Cloud;
use sizes::Sizes;
use tenant::Tenant;

#[global_allocator]
static HEAP: sim::allocator::Counting = sim::allocator::Counting;

const YEARS: usize = 5;
/// The year with which the last is compared. By its end the retention of 400 days has passed, and buffers are full.
const BASE_YEAR: usize = 3;
const ROUNDS_PER_YEAR: usize = 12;
const ROUND: Duration = Duration::from_secs(365 * 24 * 3600 / ROUNDS_PER_YEAR as u64);
/// The tenants that arrive in each round. They leave in the next.
const TENANTS_PER_ROUND: usize = 6;
/// The agent whose host is off.
const LOST_AGENT: usize = 1;
/// Longer than the delays of the collectors of records and blobs.
const CLEANUP_TIME: Duration = Duration::from_secs(120);
const LIMITS: Limits = Limits { steps: 200_000_000, nanos: u64::MAX };

#[test]
fn sizes_follow_live_resources_and_retention() {
    let exec = Exec::new(1, false);
    let size = Size { control: Shape::Together, agents: 2, nodes: 2, bucket: false, upgraded: true, large: true };
    let (cell, _exits) = Cell::new(&exec, size);
    let years = exec.block_on(cell.outside_process, LIMITS, Box::pin(run(Arc::clone(&cell)))).expect("the run ends");
    assert_eq!(cell.violations(), Vec::<String>::new());
    cell.end();
    println!("{}", sizes::format_table(&years));
    let tenants = (YEARS - BASE_YEAR) * ROUNDS_PER_YEAR * TENANTS_PER_ROUND;
    let grown = sizes::find_growth(&years[BASE_YEAR - 1], &years[YEARS - 1], tenants);
    assert!(grown.is_empty(), "{grown:#?}");
}

async fn run(cell: Arc<Cell>) -> Vec<Sizes> {
    let cloud = Cloud::start(&cell).await;
    let resident = Tenant::arrive(&cloud, "resident".to_owned()).await;
    // Otherwise its expiry would queue a second operation behind the stuck one.
    cloud.configure("bin.retention_seconds", "0").await;
    resident.delete_server_on_lost_host(&cloud, LOST_AGENT).await;
    cloud.configure("bin.retention_seconds", "86400").await;
    let mut present: Vec<Tenant> = Vec::new();
    let mut years = Vec::new();
    for year in 0..YEARS {
        for round in 0..ROUNDS_PER_YEAR {
            cloud.skip(ROUND).await;
            cloud.rotate_keys().await;
            resident.work(&cloud).await;
            let mut departures = Vec::new();
            for (number, tenant) in present.drain(..).enumerate() {
                departures.push(tenant.leave(&cloud, number % 2 == 0));
            }
            join_all(departures).await;
            let mut arrivals = Vec::new();
            for number in 0..TENANTS_PER_ROUND {
                arrivals.push(Tenant::arrive(&cloud, format!("tenant-{year}-{round:02}-{number}")));
            }
            present = join_all(arrivals).await;
            cell.outside.sleep(CLEANUP_TIME).await;
        }
        assert_eq!(cloud.list::<Operation>().len(), 1, "the deletion is still stuck");
        resident.assert_backups_are_current(&cloud);
        years.push(sizes::measure(&cloud).await);
    }
    // The cleanup must not have cost the stuck operation its result.
    cell.switch_on(LOST_AGENT);
    cloud.wait_until("the stuck deletion ends", || cloud.list::<Operation>().is_empty()).await;
    years
}

//! The cost of a request depends on the request, not on the cell. Costs are counts, so they are the same on any machine.
//!
//! Each request is measured in a small simulated cell, and in one with ten times the nodes, projects, networks, routers
//! and servers. The requester's own network has ten times the ports there, on the same three nodes, and its recycle bin
//! has ten times the entries.

mod gateways;
mod resync;
mod tenants;
mod uplinks;

use std::sync::Arc;
use std::time::Duration;

use sim::allocator;
use sim::cell::{Cell, Shape, Size};
use tenants::{Request, Tenants};
use world_sim::exec::{Exec, Limits};

#[global_allocator]
static HEAP: allocator::Counting = allocator::Counting;

const COUNTS: [&str; 5] = ["commits", "bytes stored", "bytes sent to nodes", "allocations", "bytes allocated"];
type Cost = [u64; COUNTS.len()];

/// The most that each request may cost in the small cell. Raise a figure only for a reason that its commit states.
const BUDGETS: [(Request, Cost); 6] = [
    (Request::Create, [3, 3_500, 3_500, 2_950, 560_000]),
    (Request::AttachVolume, [3, 3_050, 620, 2_350, 275_000]),
    (Request::AttachNic, [2, 2_750, 5_500, 3_700, 640_000]),
    (Request::FloatingIp, [1, 1_400, 2_100, 1_650, 225_000]),
    (Request::Delete, [2, 3_800, 2_000, 3_100, 500_000]),
    (Request::FinalDelete, [2, 2_800, 2_000, 2_800, 450_000]),
];
/// How much more a request may cost in the large cell, in percent: trees are deeper, and numbers longer.
const GROWTH_MAX: u64 = 20;

/// The median of these many requests counts, since an occasional one grows a table or meets a compaction.
const SAMPLES: usize = 7;
/// A request and the pushes that it causes end within this time.
const WINDOW: Duration = Duration::from_secs(4);
const LIMITS: Limits = Limits { steps: 100_000_000, nanos: 3600 * 1_000_000_000 };

#[test]
fn request_costs_stay_in_budget_in_a_larger_cell() {
    let (small, large) = (costs(1), costs(10));
    let mut excesses = Vec::new();
    for (((request, budget), small), large) in BUDGETS.iter().zip(&small).zip(&large) {
        println!("{request:?}: {small:?}, in the large cell {large:?}");
        for (at, count) in COUNTS.iter().enumerate() {
            let (budget, small, large) = (budget[at], small[at], large[at]);
            if small > budget || small < budget / 2 {
                excesses.push(format!("{request:?}: {small} {count}, but the budget is {budget}"));
            }
            if large * 100 > small * (100 + GROWTH_MAX) {
                excesses.push(format!("{request:?}: {small} {count} in the small cell, {large} in the large one"));
            }
        }
    }
    assert!(excesses.is_empty(), "{excesses:#?}");
}

/// The cost of each request of [`BUDGETS`] in a cell of `factor` times the small size.
fn costs(factor: usize) -> Vec<Cost> {
    let exec = Exec::new(1, false);
    let size =
        Size { control: Shape::Together, agents: 3 * factor, nodes: 1, bucket: false, upgraded: true, large: true };
    let (cell, _exits) = Cell::new(&exec, size);
    let costs = exec.block_on(cell.outside_process, LIMITS, measure(Arc::clone(&cell), factor)).expect("the run ends");
    assert_eq!(cell.violations(), Vec::<String>::new());
    cell.end();
    costs
}

async fn measure(cell: Arc<Cell>, factor: usize) -> Vec<Cost> {
    cell.net.set_lossless(true);
    // The simulator's audit reads the whole cell. This makes it rare.
    cell.store.limit_throughput(Duration::ZERO);
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    while !cell.absent().is_empty() {
        cell.outside.sleep(WINDOW).await;
    }
    let mut tenants = Tenants::create(&cell, factor, SAMPLES).await;
    cell.outside.sleep(WINDOW * 10).await;
    let idle = median(&cell, &mut tenants, None).await;
    let mut costs = Vec::new();
    for (request, _) in BUDGETS {
        tenants.prepare(&cell, request, factor, SAMPLES).await;
        costs.push(minus(median(&cell, &mut tenants, Some(request)).await, idle));
    }
    tenants.assert_done(&cell).await;
    costs
}

/// The median cost of windows that each have one request, or none.
async fn median(cell: &Cell, tenants: &mut Tenants, request: Option<Request>) -> Cost {
    let mut samples = Vec::new();
    for sample in 0..SAMPLES {
        let (end, before) = (cell.outside.now() + WINDOW, totals(cell));
        if let Some(request) = request {
            tenants.send(cell, request, sample).await;
        }
        cell.outside.sleep(end.since(cell.outside.now())).await;
        samples.push(minus(totals(cell), before));
    }
    std::array::from_fn(|at| {
        samples.sort_by_key(|sample| sample[at]);
        samples[SAMPLES / 2][at]
    })
}

fn totals(cell: &Cell) -> Cost {
    let (allocations, allocated) = allocator::totals();
    let sent = cell.nodes().iter().map(|node| cell.net.request_bytes(node)).sum();
    [cell.store.revision().as_u64(), cell.store.written_bytes(), sent, allocations, allocated]
}

fn minus(cost: Cost, other: Cost) -> Cost {
    std::array::from_fn(|at| cost[at].saturating_sub(other[at]))
}

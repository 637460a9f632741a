//! The triggers of a mix: each can push the cell into overload, and all end together.

use std::sync::Arc;
use std::time::Duration;

use world::Mono;

use super::clients::Clients;
use crate::cell::Daemon;
use crate::rng::Rng;

/// How many times slower the nodes of the slow machine are.
const NODE_SLOWNESS: u32 = 30;
/// The range of the time between two crashes, and of a process's downtime, in microseconds.
const UPTIME_US: (u64, u64) = (500_000, 6_000_000);
const DOWNTIME_US: (u64, u64) = (1_000, 2_000_000);

/// Runs the triggers for their span, and then removes all faults.
pub(super) async fn run(clients: &Arc<Clients>) {
    let (cell, mix) = (&clients.cell, &clients.mix);
    let end = cell.outside.now() + mix.span;
    let inject = |target: &str, fault: &str| {
        clients.counts.lock().faults += 1;
        cell.exec.note(target, "fault", fault);
    };
    cell.net.set_lossless(false);
    if let Some(flood) = mix.flood {
        inject("api", "a flood begins");
        for number in 0..flood.clients {
            cell.outside.spawn("flood", Arc::clone(clients).run_flood(flood, number, end));
        }
    }
    if mix.slow_store {
        inject("store", "the disk is slow");
        cell.store.slow_until(cell.exec.now() + u64::try_from(mix.span.as_nanos()).unwrap_or(0));
    }
    if mix.slow_nodes {
        for node in cell.nodes_of(Daemon::Agent(0)) {
            inject(&node, "guests start slowly");
            cell.start_times.set(&node, mix.start * NODE_SLOWNESS);
        }
    }
    crash_until(clients, if mix.outage { cell.outside.now() + mix.span / 2 } else { end }).await;
    if mix.outage {
        inject("cell", "an outage begins");
        cell.size.control.processes().into_iter().for_each(|daemon| kill(clients, daemon));
    }
    cell.outside.sleep_until(end).await;
    cell.exec.note("scenario", "heal", "the triggers end");
    cell.heal();
    cell.net.set_lossless(true);
    cell.nodes().iter().for_each(|node| cell.start_times.set(node, mix.start));
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
}

/// Waits until `end`. Meanwhile it kills and restarts one process after another, if the mix has crashes.
async fn crash_until(clients: &Clients, end: Mono) {
    let (cell, world) = (&clients.cell, &clients.cell.outside);
    let mut rng = Rng::new(cell.exec.seed(), "overload crashes");
    while clients.mix.crashes && world.now() < end {
        let daemon = *rng.pick(&cell.daemons());
        kill(clients, daemon);
        let downtime = Duration::from_nanos(rng.span_nanos(DOWNTIME_US.0, DOWNTIME_US.1));
        world.sleep_until(end.min(world.now() + downtime)).await;
        cell.start(daemon);
        let uptime = Duration::from_nanos(rng.span_nanos(UPTIME_US.0, UPTIME_US.1));
        world.sleep_until(end.min(world.now() + uptime)).await;
    }
    world.sleep_until(end).await;
}

fn kill(clients: &Clients, daemon: Daemon) {
    let was_running = clients.cell.kill(daemon);
    clients.counts.lock().kills += u64::from(was_running);
}

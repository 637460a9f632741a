//! Tenants' lists and creates while one of a large cell's three control processes is killed and restarted.
//!
//! The load is far below the cell's capacity. Latencies include the repetitions of failed requests.

use std::cell::Cell;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::{try_join_all, try_join3};
use tokio::time::sleep;

use super::Report;
use super::projects::Projects;
use super::tenant::{Tally, TenantClient};
use super::testbed::Testbed;
use crate::http_client::Endpoint;
use crate::stats::quantile;
use crate::table::{Aim, Row};

const CONTROLS: usize = 3;
/// The clients of each task, spread evenly over the processes.
const CLIENTS: usize = 12;
/// The duration of the load before the kill, and after the restarted process is ready.
const BEFORE: Duration = Duration::from_secs(5);
const AFTER: Duration = Duration::from_secs(15);
const RESTART_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum Task {
    List,
    Create,
}

impl Task {
    /// A client's pause between two tasks.
    fn pause(self) -> Duration {
        match self {
            Task::List => Duration::from_millis(200),
            Task::Create => Duration::from_millis(500),
        }
    }
}

/// A completed task.
struct Sample {
    ended: Instant,
    took_ms: f64,
}

struct ClientResult {
    samples: Vec<Sample>,
    tally: Tally,
}

struct Workload<'a> {
    endpoints: Vec<Endpoint>,
    tenants: &'a Projects,
    is_stopped: Cell<bool>,
}

impl Workload<'_> {
    async fn run_client(&self, task: Task, number: usize) -> anyhow::Result<ClientResult> {
        let mut client = TenantClient::new(&self.endpoints, number);
        let mut samples = Vec::new();
        // Clients in step would have gaps as long as their pause.
        sleep(task.pause().mul_f64(number as f64 / CLIENTS as f64)).await;
        while !self.is_stopped.get() {
            let project = self.tenants.pick_typical(number + CLIENTS * samples.len());
            let begun = Instant::now();
            match task {
                Task::List => client.list_servers(project).await?,
                Task::Create => client.boot_server(project).await?,
            }
            samples.push(Sample { ended: Instant::now(), took_ms: begun.elapsed().as_secs_f64() * 1e3 });
            sleep(task.pause()).await;
        }
        Ok(ClientResult { samples, tally: client.tally })
    }
}

pub(super) async fn measure(testbed: &mut Testbed, tenants: &Projects, report: &mut Report) -> anyhow::Result<()> {
    for _ in 1..CONTROLS {
        testbed.add_control().await?;
    }
    testbed.wait_for_all_nodes().await?;
    testbed.settle().await?;
    let workload = &Workload { endpoints: testbed.endpoints()?, tenants, is_stopped: Cell::new(false) };
    let run_clients = |task| try_join_all((0..CLIENTS).map(move |number| workload.run_client(task, number)));
    let fault = async {
        sleep(BEFORE).await;
        let killed = Instant::now();
        testbed.kill_control()?;
        // Waiting for a large process to exit would block the clients, which share this thread.
        sleep(RESTART_DELAY).await;
        testbed.restart_control()?;
        testbed.wait_for_all_nodes().await?;
        sleep(AFTER).await;
        workload.is_stopped.set(true);
        anyhow::Ok(killed..Instant::now())
    };
    let (readers, writers, window) = try_join3(run_clients(Task::List), run_clients(Task::Create), fault).await?;

    let tallies = || readers.iter().chain(&writers).map(|client| &client.tally);
    for failure in tallies().filter_map(|tally| tally.first_failure.as_ref()) {
        eprintln!("        {failure}");
    }
    let sum = |field: fn(&Tally) -> usize| tallies().map(field).sum::<usize>() as f64;
    let listed = readers.iter().flat_map(|client| &client.samples).map(|sample| sample.ended);
    let accepted = tallies().flat_map(|tally| tally.accepted_at.iter().copied());
    let mut rows = vec![
        Row::new("failed requests", sum(|tally| tally.failed_requests), "")
            .against(format!("of {}", sum(|tally| tally.requests))),
        Row::new("servers in ERROR", sum(|tally| tally.failed_servers), "").aim(Aim::AtMost(0.0)),
        Row::new("longest time without a list", find_longest_gap(listed, &window).as_secs_f64(), "s"),
        Row::new("longest time without a write", find_longest_gap(accepted, &window).as_secs_f64(), "s")
            .aim(Aim::AtMost(2.0)),
    ];
    rows.extend(compare_latencies("list", &readers, window.start)?);
    rows.extend(compare_latencies("create to ACTIVE", &writers, window.start)?);
    for row in rows {
        report.add(Row { what: format!("failover: {}", row.what), ..row });
    }
    Ok(())
}

/// The latencies after the kill, with those before it as their baseline.
fn compare_latencies(label: &str, clients: &[ClientResult], killed: Instant) -> anyhow::Result<[Row; 3]> {
    let samples = || clients.iter().flat_map(|client| &client.samples);
    let mut before: Vec<f64> = samples().filter(|sample| sample.ended < killed).map(|sample| sample.took_ms).collect();
    let mut after: Vec<f64> = samples().filter(|sample| sample.ended >= killed).map(|sample| sample.took_ms).collect();
    ensure!(!before.is_empty() && !after.is_empty(), "no {label} completed before the kill, or none after it");
    Ok([("p50", 0.5), ("p99", 0.99), ("slowest", 1.0)].map(|(name, share)| {
        let took_ms = quantile(&mut after, share);
        let row = Row::new(format!("{label}, {name}"), took_ms, "ms");
        row.peer(&[took_ms], &[quantile(&mut before, share)]).against("the same before the kill")
    }))
}

/// The longest part of `window` without an event.
fn find_longest_gap(events: impl Iterator<Item = Instant>, window: &Range<Instant>) -> Duration {
    let mut times: Vec<Instant> = events.filter(|at| window.contains(at)).chain([window.start, window.end]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_at_both_ends_of_the_window_count() {
        let origin = Instant::now();
        let at = |seconds: u64| origin + Duration::from_secs(seconds);
        let gap = |events: &[u64]| find_longest_gap(events.iter().copied().map(at), &(at(10)..at(20))).as_secs();
        assert_eq!([gap(&[0, 18, 11, 13]), gap(&[17]), gap(&[12, 40]), gap(&[])], [5, 7, 8, 10]);
    }
}

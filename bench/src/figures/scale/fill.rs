//! Fills a large cell with servers, and prints the progress.
//!
//! The creates end early at the time limit, on SIGUSR1, and when the machine's memory runs low. The later phases then
//! measure the cell at the size that it has reached.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::FutureExt;
use tokio::signal::unix::{SignalKind, signal};

use super::Report;
use super::projects::Projects;
use super::testbed::Testbed;
use crate::api::Admin;
use crate::figures::creates::wait_for_builds;
use crate::http_client::Connection;
use crate::probe;
use crate::table::Row;

/// The servers are created in this many parts, each until all its servers are ACTIVE.
const PARTS: usize = 5;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The share of the machine's memory that is left for the restarts.
const MEMORY_RESERVE_PERCENT: u64 = 12;

/// Creates `servers`, for at most `limit`. Returns the creates per second.
pub(super) async fn measure(
    testbed: &Testbed,
    admin: &mut Admin,
    tenants: &Projects,
    connections: &mut [Connection],
    (servers, limit): (usize, Option<Duration>),
    report: &mut Report,
) -> anyhow::Result<f64> {
    eprintln!("      `kill -USR1 {}` ends the creates early", std::process::id());
    let (before, begun, end) = (testbed.cpu_ms()?, Instant::now(), Cell::new(servers));
    let parts = async {
        let mut rates = Vec::new();
        for part in 1..=PARTS {
            let (begun, first) = (Instant::now(), tenants.accepted());
            tenants.create_servers(connections, || end.get().min(servers * part / PARTS)).await?;
            wait_for_builds(admin).await?;
            if tenants.accepted() > first {
                let rate = (tenants.accepted() - first) as f64 / begun.elapsed().as_secs_f64();
                eprintln!("      part {part}: {rate:.0}/s to ACTIVE, up to {} servers", tenants.accepted());
                rates.push(rate);
            }
        }
        anyhow::Ok(rates)
    };
    let supervised = async {
        supervise(testbed, tenants, limit, &end).await?;
        std::future::pending::<anyhow::Result<Vec<f64>>>().await
    };
    let rates = tokio::select! {
        rates = parts => rates?,
        failure = supervised => failure?,
    };
    ensure!(!rates.is_empty(), "no server was created");
    let (seconds, after) = (begun.elapsed().as_secs_f64(), testbed.cpu_ms()?);
    let failed = admin.servers("ERROR").await?.len();
    let active = tenants.accepted().saturating_sub(failed) as f64;
    let how =
        format!("{active} of {servers} servers; first fifth {:.0}/s, last {:.0}/s", rates[0], rates[rates.len() - 1]);
    report.add(Row::new("servers created to ACTIVE", active / seconds, "/s").against(how));
    for ((name, before), (_, after)) in before.into_iter().zip(after) {
        report.add(Row::new(format!("CPU per create, {name}"), (after - before) / active, "ms"));
    }
    if tenants.accepted() < tenants.requested() {
        report.add_failures(
            "requests",
            tenants.requested() - tenants.accepted(),
            "the progress output has the reasons",
        );
    }
    if failed > 0 {
        report.add_failures("builds", failed, &admin.fault().await?);
    }
    Ok(active / seconds)
}

/// Prints the progress until a limit is reached, and then lowers `end` to the servers that were requested so far.
async fn supervise(
    testbed: &Testbed,
    tenants: &Projects,
    limit: Option<Duration>,
    end: &Cell<usize>,
) -> anyhow::Result<()> {
    let (mut stop, begun) = (signal(SignalKind::user_defined1())?, Instant::now());
    let reason = loop {
        let (since, first, before) = (Instant::now(), tenants.accepted(), testbed.cpu_ms()?);
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let (seconds, servers) = (since.elapsed().as_secs_f64(), tenants.accepted());
        let rate = (servers - first) as f64 / seconds;
        let mut line = format!("{:.0} s: {servers} servers, {rate:.0}/s", begun.elapsed().as_secs_f64());
        for (((name, before), (_, after)), (_, bytes)) in
            before.into_iter().zip(testbed.cpu_ms()?).zip(testbed.resident()?)
        {
            line += &format!("; {name} {:.0} % CPU, {:.0} MB", (after - before) / 10.0 / seconds, bytes / 1e6);
        }
        let (available, total) = probe::machine_memory()?;
        eprintln!("        {line}; {} MB available", available / 1_000_000);
        if available < total / 100 * MEMORY_RESERVE_PERCENT {
            break "the machine's memory is low";
        } else if limit.is_some_and(|limit| begun.elapsed() >= limit) {
            break "the time limit is reached";
        } else if stop.recv().now_or_never().is_some() {
            break "SIGUSR1 was received";
        }
    };
    eprintln!("      the creates end early: {reason}");
    end.set(tenants.requested());
    Ok(())
}

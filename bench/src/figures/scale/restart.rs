//! Restarts of a large cell's only control process, and of all its agents.
//!
//! Tenants do not wait for an operator: from the moment of the restart, one lists its servers and another requests a new
//! one. Both times are independent of the time until all nodes are up.

use std::time::Instant;

use futures_util::future::try_join3;

use super::Report;
use super::projects::Projects;
use super::tenant::TenantClient;
use super::testbed::Testbed;
use crate::stats::median;
use crate::table::{Aim, Row};

/// The times from one restart, in seconds.
#[derive(Debug)]
struct Recovery {
    first_list: f64,
    new_server: f64,
    all_nodes: f64,
    /// The CPU time of all processes, until the cell has settled.
    cpu: f64,
    failed_servers: usize,
}

pub(super) async fn measure_control(
    testbed: &mut Testbed,
    tenants: &Projects,
    restarts: usize,
    report: &mut Report,
) -> anyhow::Result<()> {
    testbed.settle().await?;
    let mut recoveries = Vec::new();
    for number in 0..restarts {
        let begun = testbed.restart_control()?;
        let recovery = observe(testbed, tenants, number, begun).await?;
        eprintln!("        {recovery:.2?}");
        recoveries.push(recovery);
    }
    let row = |label: &str, field: fn(&Recovery) -> f64| {
        let seconds: Vec<f64> = recoveries.iter().map(field).collect();
        let longest = seconds.iter().copied().fold(0.0, f64::max);
        Row::new(format!("control restart: {label}"), median(&seconds), "s")
            .against(format!("median of {restarts}; at most {longest:.2} s"))
    };
    // The targets are for the full size, so a smaller cell gets its share of them.
    let share = 1.0 / report.layout.divisor() as f64;
    report.add(row("a new server is ACTIVE", |recovery| recovery.new_server).aim(Aim::AtMost(15.0 * share)));
    report.add(row("a project's first list", |recovery| recovery.first_list).aim(Aim::AtMost(2.0 * share)));
    report.add(row("all nodes up", |recovery| recovery.all_nodes));
    report.add(row("CPU of all processes until idle", |recovery| recovery.cpu));
    let failed: usize = recoveries.iter().map(|recovery| recovery.failed_servers).sum();
    report.add(Row::new("control restart: servers in ERROR", failed as f64, "").aim(Aim::AtMost(0.0)));
    Ok(())
}

pub(super) async fn measure_agents(
    testbed: &mut Testbed,
    tenants: &Projects,
    report: &mut Report,
) -> anyhow::Result<()> {
    testbed.settle().await?;
    let begun = testbed.restart_agents().await?;
    let recovery = observe(testbed, tenants, 0, begun).await?;
    report.add(Row::new("restart of all agents: a new server is ACTIVE", recovery.new_server, "s"));
    report.add(Row::new("restart of all agents: all nodes up", recovery.all_nodes, "s"));
    report.add(Row::new("restart of all agents: servers in ERROR", recovery.failed_servers as f64, ""));
    Ok(())
}

/// Observes the restart with this number. Each has its own two projects.
async fn observe(testbed: &mut Testbed, tenants: &Projects, number: usize, begun: Instant) -> anyhow::Result<Recovery> {
    let cpu_before = testbed.total_cpu_seconds()?;
    let endpoints = testbed.endpoints()?;
    let mut reader = TenantClient::new(&endpoints, 0);
    let mut writer = TenantClient::new(&endpoints, 0);
    let elapsed = |()| begun.elapsed().as_secs_f64();
    let (first_list, new_server, all_nodes) = try_join3(
        async { reader.list_servers(tenants.pick_typical(2 * number)).await.map(elapsed) },
        async { writer.boot_server(tenants.pick_typical(2 * number + 1)).await.map(elapsed) },
        async { testbed.wait_for_all_nodes().await.map(elapsed) },
    )
    .await?;
    testbed.settle().await?;
    let cpu = testbed.total_cpu_seconds()? - cpu_before;
    Ok(Recovery { first_list, new_server, all_nodes, cpu, failed_servers: writer.tally.failed_servers })
}

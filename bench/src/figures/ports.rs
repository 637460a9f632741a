//! Adds one port to a network with a thousand ports on a hundred nodes: how soon every node knows its location, and at
//! which cost.
//!
//! A node acknowledges each update, and its process counts the acknowledgements. A server without a port has a cost
//! too, so the port's cost is the difference. Nodes whose ports allow the members of a security group also get updates
//! of its members, so there are two networks, one with a group that no rule references.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use http::{HeaderValue, Method};
use serde_json::json;

use super::creates::{drain, fill};
use crate::Settings;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::http_client::Connection;
use crate::metrics::Metrics;
use crate::probe;
use crate::stats::median;
use crate::table::{Aim, Row};

const NODES: usize = 100;
const PORTS: usize = 1000;
const CLIENTS: usize = 16;
/// Number of servers for the propagation time, and again for the cost.
const CHANGES: usize = 5;
/// Pause that keeps changes separate: after a push of group members, further group pushes are delayed for a while.
const APART: Duration = Duration::from_secs(3);
/// Nodes persist their state about other nodes after ten seconds without updates.
const AT_REST: Duration = Duration::from_secs(12);
/// How long the idle cell is observed.
const QUIET: Duration = Duration::from_secs(20);
const WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The first microversion that allows servers without a network.
const VERSION: &str = "compute 2.37";

const SERVED: &str = "mainstay_rpc_served_seconds_count";

struct Testbed {
    cell: Cell,
    metrics: Metrics,
    connection: Connection,
}

/// The cost of a server in control process CPU and inter-process traffic.
#[derive(Clone, Copy)]
struct Cost {
    cpu_ms: f64,
    bytes: f64,
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let cell = Cell::settled(settings, Plan::fake(NODES)).await?;
    let mut admin = Admin::of(&cell).await?;
    admin.lift_quotas().await?;
    let mut connection = admin.connect().await?;
    connection.set_header("openstack-api-version", HeaderValue::from_static(VERSION));
    let metrics = Metrics::of(&cell).await?;
    let mut testbed = Testbed { cell, metrics, connection };
    testbed.settle().await?;
    let before = testbed.quiet().await?;

    let mut rows = Vec::new();
    let closed = admin.closed_group().await?;
    for (group, label) in [(closed, "one more port"), ("default", "one more port, in a group that all ports allow")] {
        let network = admin.large_network().await?;
        let body = admin.server_in(&json!([{ "uuid": network }]), group);
        fill(&mut admin, CLIENTS, &body, PORTS).await?;
        testbed.settle().await?;
        let nodes = nodes_of(&mut admin).await?;
        let mut known_ms = Vec::new();
        for _ in 0..CHANGES {
            known_ms.push(testbed.until_known(&body, nodes).await?);
            testbed.settle().await?;
        }
        let alone = testbed.cost(&admin.server_in(&json!("none"), "default")).await?;
        let cost = testbed.cost(&body).await?;
        let how = format!("{PORTS} ports on {nodes} nodes, {CHANGES} servers, from the request for each");
        let beside = format!("{CHANGES} servers, minus their cost without a port");
        rows.extend([
            Row::new(format!("{label}: all nodes know"), median(&known_ms), "ms").aim(Aim::AtMost(500.0)).against(how),
            Row::new(format!("{label}: sent"), (cost.bytes - alone.bytes) / 1e3, "kB")
                .aim(Aim::AtMost(20.0))
                .against(format!("bytes on `lo`, headers included; {beside}")),
            Row::new(format!("{label}: CPU of the control process"), cost.cpu_ms - alone.cpu_ms, "ms")
                .aim(Aim::AtMost(50.0))
                .against(beside),
        ]);
    }
    testbed.settle().await?;
    drain(&mut admin).await?;
    drop(admin);
    let after = testbed.quiet().await?;
    rows.extend(idle(&before, &after));
    testbed.cell.end().await?;
    Ok(rows)
}

/// The number of nodes that have servers.
async fn nodes_of(admin: &mut Admin) -> anyhow::Result<usize> {
    let list = admin.get("/compute/v2.1/servers/detail?limit=1000").await?;
    let servers = list["servers"].as_array().context("the response has no list of servers")?;
    let hosts = servers.iter().filter_map(|server| server["OS-EXT-SRV-ATTR:host"].as_str());
    Ok(hosts.collect::<BTreeSet<_>>().len())
}

/// The activity of an idle cell.
struct IdleActivity {
    calls: f64,
    written: u64,
    packets: f64,
    bytes: f64,
}

fn idle(before: &IdleActivity, after: &IdleActivity) -> Vec<Row> {
    let how = format!("{} s, {PORTS} ports in each of two networks, {NODES} nodes", QUIET.as_secs());
    let beside = "compared with the same cell before it had networks";
    vec![
        Row::new("idle: calls between processes", after.calls, "")
            .aim(Aim::AtMost(0.0))
            .against(format!("{how}; without those to the liveness process")),
        Row::new("idle: written to disk", after.written as f64, "B").aim(Aim::AtMost(0.0)).against(how.clone()),
        Row::new("idle: packets", after.packets, "/s").peer(&[after.packets], &[before.packets]).against(beside),
        Row::new("idle: bytes on the network", after.bytes, "B/s")
            .peer(&[after.bytes], &[before.bytes])
            .against(beside),
    ]
}

impl Testbed {
    /// The number of network updates that nodes have acknowledged.
    async fn acknowledged(&self) -> anyhow::Result<f64> {
        self.metrics.sum(SERVED, |labels| labels.contains("/ApplyNetworks\"")).await
    }

    /// Waits until no more updates are pushed to nodes.
    async fn settle(&self) -> anyhow::Result<()> {
        let (begun, mut last) = (Instant::now(), self.acknowledged().await?);
        loop {
            tokio::time::sleep(APART).await;
            let now = self.acknowledged().await?;
            if now == last {
                return Ok(());
            }
            if begun.elapsed() > WITHIN {
                bail!("network updates to the nodes do not stop");
            }
            last = now;
        }
    }

    async fn create(&mut self, body: &Bytes) -> anyhow::Result<()> {
        self.connection.ask(Method::POST, "/compute/v2.1/servers", body.clone()).await?.is(202).map(drop)
    }

    /// Creates a server, and returns the milliseconds until `nodes` nodes have acknowledged its port.
    async fn until_known(&mut self, body: &Bytes, nodes: usize) -> anyhow::Result<f64> {
        let before = self.acknowledged().await?;
        let begun = Instant::now();
        self.create(body).await?;
        loop {
            let acknowledged = self.acknowledged().await? - before;
            if acknowledged >= nodes as f64 {
                break;
            }
            if begun.elapsed() > WITHIN {
                bail!("{acknowledged} of {nodes} nodes received the port");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(begun.elapsed().as_secs_f64() * 1e3)
    }

    /// The cost of a server, including its share of the cell's background activity.
    async fn cost(&mut self, body: &Bytes) -> anyhow::Result<Cost> {
        let (cpu, bytes) = (probe::used(self.cell.control()?)?.cpu_ms, probe::lo_bytes()?);
        for _ in 0..CHANGES {
            self.create(body).await?;
            tokio::time::sleep(APART).await;
        }
        let each = |sum: f64| sum / CHANGES as f64;
        let cpu_ms = each(probe::used(self.cell.control()?)?.cpu_ms - cpu);
        Ok(Cost { cpu_ms, bytes: each((probe::lo_bytes()? - bytes) as f64) })
    }

    /// Waits until earlier requests cause no more disk writes, or until the timeout.
    async fn rest(&self) -> anyhow::Result<()> {
        let (begun, mut last) = (Instant::now(), self.written()?);
        while begun.elapsed() < WITHIN {
            tokio::time::sleep(AT_REST).await;
            let now = self.written()?;
            if now == last {
                break;
            }
            last = now;
        }
        Ok(())
    }

    /// Bytes that the processes have written to disk.
    fn written(&self) -> anyhow::Result<u64> {
        self.cell.used().map(|(control, agents)| control.written_bytes + agents.written_bytes)
    }

    async fn quiet(&self) -> anyhow::Result<IdleActivity> {
        self.rest().await?;
        // A scrape of a coordinator causes health checks.
        let is_counted =
            |labels: &str| !labels.contains("/mainstay.liveness.") && !labels.contains("/mainstay.health.");
        let calls = || self.metrics.sum(SERVED, is_counted);
        let (calls_before, written_before, (bytes, packets)) = (calls().await?, self.written()?, probe::carried()?);
        tokio::time::sleep(QUIET).await;
        let (bytes_after, packets_after) = probe::carried()?;
        let rate = |after: u64, before: u64| (after - before) as f64 / QUIET.as_secs_f64();
        Ok(IdleActivity {
            written: self.written()? - written_before,
            calls: calls().await? - calls_before,
            packets: rate(packets_after, packets),
            bytes: rate(bytes_after, bytes),
        })
    }
}

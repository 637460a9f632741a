//! Nine reads to one write, from the members of several projects.
//!
//! Each client creates a server, and then reads like a tool that waits for it. The time runs until all servers are
//! ACTIVE. Only the responses to creates are parsed, because the clients share the CPUs with the cell.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use http::Method;

use super::creates::drain;
use super::rounds::ROUND_SECONDS;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::cluster::{self, Client, Cluster};
use crate::http_client::Connection;
use crate::stats::quantile;
use crate::table::{Aim, Row};
use crate::{Settings, StoreBackend, load};

const PROJECTS: usize = 8;
const LIST: &str = "/compute/v2.1/servers/detail?limit=20";
const FLAVORS: &str = "/compute/v2.1/flavors/detail";

/// Latencies include the repetitions of refused requests.
#[derive(Default)]
struct Samples {
    reads_ms: Vec<f64>,
    writes_ms: Vec<f64>,
    refusals: usize,
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let span = Duration::from_secs(settings.seconds.unwrap_or(ROUND_SECONDS));
    ensure!(!span.is_zero() && settings.clients > 0, "--seconds and --clients must be at least 1");
    if settings.store == StoreBackend::Cluster {
        let cluster = Cluster::start(settings).await?;
        let (admin, clients) = cluster.connect(settings).await?;
        return run_load(admin, clients, span, cluster::describe_load(settings)).await;
    }
    let cell = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    let mut admin = Admin::of(&cell).await?;
    let network = admin.large_network().await?;
    admin.share_network(&network).await?;
    let tenants = admin.tenants("mixed", PROJECTS).await?;
    let mut clients = Vec::new();
    for tenant in tenants.iter().cycle().take(settings.clients) {
        let connection = admin.endpoint.connect(Some(&tenant.token)).await?;
        clients.push(Client { connection, server: admin.server(&network) });
    }
    let how = format!("{} clients, {} fake nodes", settings.clients, settings.nodes());
    let rows = run_load(admin, clients, span, how).await?;
    cell.end().await?;
    Ok(rows)
}

/// `how` describes the load in the table.
async fn run_load(mut admin: Admin, clients: Vec<Client>, span: Duration, how: String) -> anyhow::Result<Vec<Row>> {
    let (mut connections, bodies): (Vec<_>, Vec<_>) = clients.into_iter().map(|it| (it.connection, it.server)).unzip();
    let samples = RefCell::new(Samples::default());
    let begun = Instant::now();
    let cycle =
        async |client: usize, connection: &mut Connection| run_cycle(connection, &bodies[client], &samples).await;
    let load = load::each(&mut connections, span, cycle).await?;
    drain(&mut admin).await?;
    let seconds = begun.elapsed().as_secs_f64();

    let Samples { mut reads_ms, mut writes_ms, refusals } = samples.into_inner();
    let requests = (reads_ms.len() + writes_ms.len()) as f64;
    Ok(vec![
        Row::new("mixed requests", requests / seconds, "/s").aim(Aim::AtLeast(1000.0)).against(how),
        Row::new("read, p50", quantile(&mut reads_ms, 0.5), "ms"),
        Row::new("read, p99", quantile(&mut reads_ms, 0.99), "ms"),
        Row::new("write, p50", quantile(&mut writes_ms, 0.5), "ms"),
        Row::new("write, p99", quantile(&mut writes_ms, 0.99), "ms"),
        Row::new("requests that were refused and repeated", refusals as f64, ""),
        Row::new("CPU of the load generator per request", load.own_cpu_ms / requests, "ms"),
    ])
}

/// Sends one write and nine reads.
async fn run_cycle(connection: &mut Connection, body: &Bytes, samples: &RefCell<Samples>) -> anyhow::Result<()> {
    let sent = Instant::now();
    let (answer, refusals) = load::patiently(connection, (Method::POST, "/compute/v2.1/servers", body)).await?;
    samples.borrow_mut().writes_ms.push(sent.elapsed().as_secs_f64() * 1e3);
    samples.borrow_mut().refusals += refusals;
    let id = load::id(&answer.is(202)?)?;
    let server = format!("/compute/v2.1/servers/{id}");
    let ports = format!("/network/v2.0/ports?device_id={id}");
    let reads: [&str; 9] = [&server, LIST, &server, FLAVORS, &server, LIST, &server, &ports, &server];
    for path in reads {
        let sent = Instant::now();
        let (answer, refusals) = load::patiently(connection, (Method::GET, path, &Bytes::new())).await?;
        answer.is(200)?;
        samples.borrow_mut().reads_ms.push(sent.elapsed().as_secs_f64() * 1e3);
        samples.borrow_mut().refusals += refusals;
    }
    Ok(())
}

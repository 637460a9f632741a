//! Time from exec to the first responses with many servers in the store: one server, one page of a list, `ready`.
//!
//! Requests use a token that predates the process and are retried from the moment of exec, like those of clients that
//! lost their connection.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures_util::future::try_join3;

use crate::api::Admin;
use crate::cell::{self, Cell, Plan};
use crate::fleet::Fleet;
use crate::many;
use crate::stats::median;
use crate::table::{Aim, Row};
use crate::{Settings, StoreBackend};

const STARTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(2);
const WITHIN: Duration = Duration::from_secs(120);
const ACTIVE_WITHIN: Duration = Duration::from_secs(60);
/// The target for a process's first response.
const FIRST_MS: f64 = 100.0;

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let mut cell = Cell::settled(settings, Plan::fake(1)).await?;
    let mut admin = Admin::of(&cell).await?;
    let network = admin.large_network().await?;
    let mut connection = admin.connect().await?;
    connection.ask(http::Method::POST, "/compute/v2.1/servers", admin.server(&network)).await?.is(202)?;
    let begun = Instant::now();
    while !admin.any("ACTIVE").await? {
        if begun.elapsed() > ACTIVE_WITHIN {
            bail!("the first server is not ACTIVE");
        }
        tokio::time::sleep(PAUSE * 5).await;
    }
    drop(connection);
    cell.kill().await?;
    let id = many::multiply(&cell, settings.stored).await?;
    let with = format!("{} servers in the store", settings.stored);
    let mut rows = opened(&cell, &with).await?;
    let mut probe = StartupProbe { admin, id, one_ms: Vec::new(), list_ms: Vec::new(), ready_ms: Vec::new() };
    for _ in 0..STARTS {
        let (own, started) = (Instant::now(), async { cell.start().await.map(drop) });
        probe.round(own, started).await?;
        // An agent that is just being forked would still hold its parent's descriptors.
        cell.nodes_up().await?;
        cell.kill().await?;
    }
    let (together, alone) = match settings.store {
        StoreBackend::Embedded => ("all roles in one process, embedded store", "store in another process"),
        StoreBackend::Etcd | StoreBackend::Cluster => ("all roles in one process, store on etcd", "store on etcd"),
    };
    rows.extend(probe.rows(&with, together));
    apart(settings, &cell, &mut probe).await?;
    rows.extend(probe.rows(&with, &format!("process of the role api, {alone}")));
    cell.end().await?;
    Ok(rows)
}

/// Measures opening the store, which a process with the embedded store must do first.
async fn opened(cell: &Cell, with: &str) -> anyhow::Result<Vec<Row>> {
    let file = cell.home().join("store/cell.db");
    if cell.etcd().is_some() {
        return Ok(Vec::new());
    }
    let mut open_ms = Vec::new();
    for _ in 0..STARTS {
        let begun = Instant::now();
        let store = store_embedded::open(&file, |reason| eprintln!("the store failed: {reason}"))?;
        open_ms.push(milliseconds(begun));
        store.close().await;
    }
    Ok(vec![Row::new(format!("opening the store's file, {with}"), median(&open_ms), "ms")])
}

/// The same for a process with only the `api` role, whose store is in another process.
async fn apart(settings: &Settings, cell: &Cell, probe: &mut StartupProbe) -> anyhow::Result<()> {
    // The cell's own address is unused at this point but needed later, so it must not be picked as free.
    let taken = std::net::TcpListener::bind(cell.address())?;
    let live_at = cell::free_address().to_string();
    drop(taken);
    let mut fleet = Fleet::new(&settings.binary, cell.home(), &live_at);
    let listen = cell.address().to_string();
    fleet.serve("live", "liveness", &["--rpc-listen", &live_at]).await?;
    let rest = match settings.store {
        StoreBackend::Embedded => "store,coordinator,scheduler",
        StoreBackend::Etcd | StoreBackend::Cluster => "coordinator,scheduler",
    };
    fleet.serve("rest", rest, &["--rpc-listen", "127.0.0.1:0"]).await?;
    for _ in 0..STARTS {
        let args = ["--rpc-listen", "127.0.0.1:0", "--listen", &listen];
        let own = Instant::now();
        probe.round(own, fleet.serve("api", "api", &args)).await?;
        fleet.kill("api");
    }
    Ok(())
}

/// The client, and the measured latency of each response.
struct StartupProbe {
    admin: Admin,
    id: String,
    one_ms: Vec<f64>,
    list_ms: Vec<f64>,
    ready_ms: Vec<f64>,
}

impl StartupProbe {
    /// Measures a starting process from `begun`. `started` completes when it is ready.
    async fn round(&mut self, begun: Instant, started: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let ready = async { started.await.map(|()| milliseconds(begun)) };
        let one = format!("/compute/v2.1/servers/{}", self.id);
        let list = "/compute/v2.1/servers/detail?limit=100";
        let shown = format!("\"id\":\"{}\"", self.id);
        let first = self.first(begun, &one, &shown, 1);
        let (one_ms, list_ms, ready_ms) =
            try_join3(first, self.first(begun, list, "\"addresses\":{\"", 100), ready).await?;
        eprintln!("    one server {one_ms:.0} ms, a page {list_ms:.0} ms, ready {ready_ms:.0} ms");
        self.one_ms.push(one_ms);
        self.list_ms.push(list_ms);
        self.ready_ms.push(ready_ms);
        Ok(())
    }

    /// Polls until a response contains `text` at least `times` times.
    async fn first(&self, begun: Instant, path: &str, text: &str, times: usize) -> anyhow::Result<f64> {
        let mut last = String::new();
        while begun.elapsed() < WITHIN {
            match self.get(path).await {
                Ok(answer) if answer.matches(text).count() >= times => return Ok(milliseconds(begun)),
                Ok(other) => bail!("a wrong answer to {path}: {other:.400}"),
                Err(error) => last = error.to_string(),
            }
            tokio::time::sleep(PAUSE).await;
        }
        bail!("no answer to {path}: {last}")
    }

    async fn get(&self, path: &str) -> anyhow::Result<String> {
        let mut connection = self.admin.connect().await?;
        let answer = connection.get(path).await?.is(200)?;
        String::from_utf8(answer.body.to_vec()).context("the response is not UTF-8")
    }

    fn rows(&mut self, with: &str, how: &str) -> Vec<Row> {
        let ms = |all: &mut Vec<f64>| median(&std::mem::take(all));
        let how = format!("{how}; median of {STARTS}, each after kill -9");
        let row = |label: &str, ms| Row::new(format!("exec to {label}, {with}"), ms, "ms").against(how.clone());
        vec![
            row("the first answer of one server", ms(&mut self.one_ms)).aim(Aim::AtMost(FIRST_MS)),
            row("the first page of a list", ms(&mut self.list_ms)),
            row("ready", ms(&mut self.ready_ms)),
        ]
    }
}

fn milliseconds(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1e3
}

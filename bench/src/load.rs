//! Closed-loop load: each client has its own connection, and sends its next request when the previous one is answered.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use http::Method;
use serde::Deserialize;

use crate::http_client::{Answer, Connection, Endpoint};
use crate::probe;

/// A request that is refused for this long ends the benchmark.
const REFUSED_MAX: Duration = Duration::from_secs(120);
/// The pause after a refusal doubles up to the maximum, because refusals also cost the cell CPU time.
const REFUSAL_PAUSE: Duration = Duration::from_millis(20);
const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(320);

/// The results of a load run.
#[derive(Debug, Default)]
pub struct Load {
    /// The latency of each request in milliseconds, in completion order.
    pub took_ms: Vec<f64>,
    /// When each request ended, in seconds from the start.
    pub ended_s: Vec<f64>,
    /// How long it lasted.
    pub seconds: f64,
    /// CPU time of this process, in milliseconds.
    pub own_cpu_ms: f64,
}

impl Load {
    /// Requests per second.
    pub fn rate(&self) -> f64 {
        self.took_ms.len() as f64 / self.seconds
    }

    /// Requests per second between two moments.
    pub fn rate_between(&self, from: f64, to: f64) -> f64 {
        let ended = self.ended_s.iter().filter(|at| (from..to).contains(*at)).count();
        ended as f64 / (to - from)
    }
}

/// Sends the same request on all `connections` for `span`. `check` validates each response, and its first error ends
/// the load.
pub async fn run(
    connections: &mut [Connection],
    span: Duration,
    (method, path, body): (Method, &str, &Bytes),
    check: impl Fn(Answer) -> anyhow::Result<()>,
) -> anyhow::Result<Load> {
    let ask = async |_, connection: &mut Connection| {
        let answer = connection.ask(method.clone(), path, body.clone()).await?;
        check(answer)
    };
    each(connections, span, ask).await
}

/// Calls `ask` repeatedly with each connection and its index for `span`. The first failure ends the load.
pub async fn each(
    connections: &mut [Connection],
    span: Duration,
    ask: impl AsyncFn(usize, &mut Connection) -> anyhow::Result<()>,
) -> anyhow::Result<Load> {
    let load = RefCell::new(Load::default());
    let cpu = probe::used(std::process::id())?.cpu_ms;
    let begun = Instant::now();
    let one = async |(number, connection): (usize, &mut Connection)| -> anyhow::Result<()> {
        while begun.elapsed() < span {
            let sent = Instant::now();
            ask(number, connection).await?;
            let mut load = load.borrow_mut();
            load.took_ms.push(sent.elapsed().as_secs_f64() * 1000.0);
            load.ended_s.push(begun.elapsed().as_secs_f64());
        }
        Ok(())
    };
    futures_util::future::try_join_all(connections.iter_mut().enumerate().map(one)).await?;
    let mut load = load.into_inner();
    load.seconds = begun.elapsed().as_secs_f64();
    load.own_cpu_ms = probe::used(std::process::id())?.cpu_ms - cpu;
    Ok(load)
}

/// Opens `clients` connections that carry `token`.
pub async fn connect(endpoint: &Endpoint, token: Option<&str>, clients: usize) -> anyhow::Result<Vec<Connection>> {
    let mut connections = Vec::with_capacity(clients);
    for _ in 0..clients {
        connections.push(endpoint.connect(token).await?);
    }
    Ok(connections)
}

/// Creates servers for `span`. Returns the results and the acknowledged ids.
pub async fn create(
    connections: &mut [Connection],
    span: Duration,
    body: &Bytes,
) -> anyhow::Result<(Load, Vec<String>)> {
    let ids = RefCell::new(Vec::new());
    let keep = |answer: Answer| {
        ids.borrow_mut().push(id(&answer.is(202)?)?);
        Ok(())
    };
    let load = run(connections, span, (Method::POST, "/compute/v2.1/servers", body), keep).await?;
    Ok((load, ids.into_inner()))
}

/// Creates exactly `count` servers and returns their ids.
pub async fn create_many(connections: &mut [Connection], count: usize, body: &Bytes) -> anyhow::Result<Vec<String>> {
    let (left, ids) = (Cell::new(count), RefCell::new(Vec::with_capacity(count)));
    let one = async |connection: &mut Connection| -> anyhow::Result<()> {
        while left.get() > 0 {
            left.set(left.get() - 1);
            let answer = connection.ask(Method::POST, "/compute/v2.1/servers", body.clone()).await?.is(202)?;
            ids.borrow_mut().push(id(&answer)?);
        }
        Ok(())
    };
    futures_util::future::try_join_all(connections.iter_mut().map(one)).await?;
    Ok(ids.into_inner())
}

/// Sends a request until admission control accepts it. Returns the response, and the number of refusals.
pub async fn patiently(
    connection: &mut Connection,
    (method, path, body): (Method, &str, &Bytes),
) -> anyhow::Result<(Answer, usize)> {
    let (begun, mut refusals, mut pause) = (Instant::now(), 0, REFUSAL_PAUSE);
    loop {
        let answer = connection.ask(method.clone(), path, body.clone()).await?;
        if !answer.headers.contains_key(http::header::RETRY_AFTER) || begun.elapsed() > REFUSED_MAX {
            return Ok((answer, refusals));
        }
        refusals += 1;
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(REFUSAL_PAUSE_MAX);
    }
}

/// Creates one server, and returns the number of refusals.
pub async fn create_patiently(connection: &mut Connection, body: &Bytes) -> anyhow::Result<usize> {
    let (answer, refusals) = patiently(connection, (Method::POST, "/compute/v2.1/servers", body)).await?;
    answer.is(202).map(|_| refusals)
}

/// The id in the response to a create.
pub fn id(answer: &Answer) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct CreateResponse {
        server: ServerRef,
    }
    #[derive(Deserialize)]
    struct ServerRef {
        id: String,
    }
    let created: CreateResponse =
        serde_json::from_slice(&answer.body).context("the response to a create names no server")?;
    Ok(created.server.id)
}

/// Runs a future that spawns local tasks for connections.
pub async fn local<T>(future: impl Future<Output = T>) -> T {
    tokio::task::LocalSet::new().run_until(future).await
}

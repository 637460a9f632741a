//! Serves Prometheus metrics on loopback, and registers the metrics that are read on demand.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, bail};
use coordinator::record::{busy_key, id_in};
use coordinator::{Coordinator, Operation};
use store::View;
use telemetry::metrics::{Counter, Histogram, Metric, Metrics, Sample, table};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use world::{Mono, World};

/// A request that takes longer is dropped. Clients are on this machine.
const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(2);
/// The limit on concurrent requests: a stalled client must not block the others.
const REQUESTS_MAX: usize = 64;
/// Wait before the next accept when the last one failed.
const ACCEPT_PAUSE: std::time::Duration = std::time::Duration::from_millis(200);

/// Serves `metrics` on `listen`, which must be loopback because there is no authentication. Returns the bound address.
pub async fn serve(world: &World, metrics: &Metrics, listen: SocketAddr) -> anyhow::Result<SocketAddr> {
    if !listen.ip().is_loopback() {
        bail!("metrics are served on loopback only, not on {listen}: --metrics-listen 127.0.0.1:PORT");
    }
    let listener = TcpListener::bind(listen).await.with_context(|| {
        format!("cannot serve metrics on {listen} (--metrics-listen 127.0.0.1:PORT chooses another port)")
    })?;
    let address = listener.local_addr()?;
    let (metrics, own) = (metrics.clone(), world.clone());
    world.spawn("metrics", async move {
        let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
        loop {
            let Ok(permit) = Arc::clone(&requests).acquire_owned().await else { return };
            let Ok((socket, _)) = listener.accept().await else {
                own.sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (metrics, task) = (metrics.clone(), own.clone());
            own.spawn("metrics request", async move {
                let answered = task.timeout(WAIT_MAX, answer(socket, &metrics)).await;
                if !matches!(answered, Ok(Ok(()))) {
                    tracing::debug!("a metrics client disconnected");
                }
                drop(permit);
            });
        }
    });
    Ok(address)
}

/// Adds the release of this process and the format level of the cell.
pub fn describe_release(metrics: &Metrics, settings: &Arc<config::Settings>) {
    let labels =
        vec![proto::release::VERSION.to_owned(), super::COMMIT.to_owned(), proto::release::Format::CURRENT.to_string()];
    metrics.read(&table::BUILD_INFO, move || vec![(labels.clone(), 1.0)]);
    let settings = Arc::clone(settings);
    metrics.read(&table::FORMAT_LEVEL, move || vec![(Vec::new(), f64::from(settings.format().number()))]);
}

/// One request per connection; every request gets all metrics.
async fn answer(mut socket: TcpStream, metrics: &Metrics) -> std::io::Result<()> {
    let mut head = [0; 4096];
    let _length = socket.read(&mut head).await?;
    let body = metrics.render();
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: text/plain; version=0.0.4\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    );
    socket.write_all(head.as_bytes()).await?;
    socket.write_all(body.as_bytes()).await?;
    socket.shutdown().await
}

/// Counts the store's writes.
pub struct StoreWrites {
    world: World,
    begun: Mono,
    commits: Counter,
    bytes: Counter,
    groups: Histogram,
    seconds: Histogram,
}

impl StoreWrites {
    /// Counts in `metrics`.
    pub fn new(world: &World, metrics: &Metrics) -> StoreWrites {
        StoreWrites {
            world: world.clone(),
            begun: world.now(),
            commits: metrics.counter(&table::STORE_COMMITS),
            bytes: metrics.counter(&table::STORE_BYTES),
            groups: metrics.histogram(&table::STORE_GROUPS),
            seconds: metrics.histogram(&table::STORE_SYNCS),
        }
    }
}

impl store_embedded::Observer for StoreWrites {
    fn begins(&mut self) {
        self.begun = self.world.now();
    }

    fn ended(&mut self, commits: usize, bytes: usize) {
        self.seconds.record(&[], self.world.now().since(self.begun));
        self.groups.size(&[], commits as u64);
        self.commits.add(&[], commits as u64);
        self.bytes.add(&[], bytes as u64);
    }
}

/// The revision of the process's view. If two processes differ for long, one is not following the store.
pub fn count_view(metrics: &Metrics, view: &Arc<View>) {
    let view = Arc::clone(view);
    metrics.read(&table::VIEW_REVISION, move || vec![(Vec::new(), view.revision().as_u64() as f64)]);
}

/// Operations in progress, by workflow and state.
pub fn count_operations(metrics: &Metrics, view: &Arc<View>, coordinator: &Arc<Coordinator>) {
    let (view, coordinator) = (Arc::clone(view), Arc::clone(coordinator));
    metrics.read(&table::OPERATIONS, move || {
        let operations = view.peek(|reader| {
            let operations = reader.all::<Operation>().filter_map(Result::ok).map(|(operation, _)| {
                let runs = reader.entry(&busy_key(&operation.subject)).and_then(id_in) == Some(operation.id);
                (operation.id, operation.kind, runs)
            });
            operations.collect::<Vec<_>>()
        });
        let mut counts: BTreeMap<(String, &str), u32> = BTreeMap::new();
        for (id, kind, runs) in operations {
            let attempt = coordinator.attempt(id).unwrap_or_default();
            let state = match (runs, attempt.failures > 0, attempt.undoing) {
                (false, _, _) => "waiting",
                (true, _, _) if attempt.queued => "queued",
                (true, true, _) => "failing",
                (true, false, true) => "undoing",
                (true, false, false) => "running",
            };
            *counts.entry((kind, state)).or_default() += 1;
        }
        counts.into_iter().map(|((kind, state), count)| (vec![kind, state.to_owned()], f64::from(count))).collect()
    });
}

type Amount = fn(world::Tally) -> f64;

/// Write statistics of an agent process's logs.
pub fn count_logs(metrics: &Metrics, world: &World) {
    let numbers: [(&'static Metric, Amount); 4] = [
        (&table::LOG_APPENDS, |tally| tally.appends as f64),
        (&table::LOG_SYNCS, |tally| tally.syncs as f64),
        (&table::LOG_BYTES, |tally| tally.bytes as f64),
        (&table::LOG_BUSY, |tally| tally.spent.as_secs_f64()),
    ];
    for (metric, number) in numbers {
        let disk = world.disk();
        let read = move || -> Vec<Sample> { vec![(Vec::new(), number(disk.tally()))] };
        metrics.read(metric, read);
    }
}

//! Opens the metrics endpoints of a process, and registers the metrics that are read on demand.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, ensure};
use coordinator::record::{busy_key, id_in};
use coordinator::{Coordinator, Operation};
use members::rotation::AuthorityKind;
use monitoring::https::Endpoint;
use monitoring::{Scraper, ServerTls};
use names::Listing;
use rpc::tls::Credentials;
use store::view::ReloadCause;
use store::{CompleteView, View};
use telemetry::metrics::{Counter, Histogram, Metric, Metrics, Sample, table};
use tokio::net::TcpListener;
use world::{Mono, World};

use super::certificates::Certificates;
use super::membership::Membership;
use super::options::TelemetryOptions;
use crate::home::Home;

/// The bound TLS endpoint, which is not served until the process has its certificate.
pub struct TlsListener {
    listener: TcpListener,
    /// The address at which other hosts reach it.
    address: SocketAddr,
    scraper: Scraper,
}

/// The served TLS endpoint.
pub struct TlsEndpoint {
    pub endpoint: Arc<Endpoint>,
    /// The address at which other hosts reach it.
    pub address: SocketAddr,
}

/// Serves `metrics` on loopback, and returns that address and the TLS listener. `own` is the process's RPC address.
pub async fn serve(
    world: &World,
    metrics: &Metrics,
    options: &TelemetryOptions,
    own: IpAddr,
) -> anyhow::Result<(SocketAddr, TlsListener)> {
    let listen = options.metrics_listen;
    ensure!(
        listen.ip().is_loopback(),
        "--metrics-listen has no authentication, so it serves on loopback only, not on {listen}: use --metrics-tls-listen \
         {listen} and `mainstay monitoring add`"
    );
    let plain = TcpListener::bind(listen).await.with_context(|| {
        format!("cannot serve metrics on {listen} (--metrics-listen 127.0.0.1:PORT chooses another port)")
    })?;
    let (plain_address, scraper) = (plain.local_addr()?, Scraper::new(world, metrics));
    monitoring::plain::serve(world, plain, &scraper);

    let listen = options.metrics_tls_listen.unwrap_or(SocketAddr::new(own, 0));
    let listener = TcpListener::bind(listen).await.with_context(|| {
        format!("cannot serve metrics on {listen} (the address of --metrics-tls-listen, or else of --rpc-listen)")
    })?;
    let mut address = listener.local_addr()?;
    if address.ip().is_unspecified() {
        address.set_ip(own);
    }
    Ok((plain_address, TlsListener { listener, address, scraper }))
}

impl TlsListener {
    /// Serves with the certificate of `credentials`, and advertises the address for service discovery.
    pub fn serve(
        self,
        world: &World,
        home: &Home,
        (credentials, certificates): (&Credentials, &Certificates),
        settings: &Arc<config::Settings>,
        membership: &Membership,
    ) -> anyhow::Result<TlsEndpoint> {
        let TlsListener { listener, address, scraper } = self;
        let tls = ServerTls::new(credentials, settings);
        let (home, updated) = (home.clone(), Arc::clone(&tls));
        let load_chain = move || -> anyhow::Result<()> {
            let rotation = home.rotation(AuthorityKind::Cell)?;
            Ok(updated.set_cross_certificates(&rotation.map(|it| it.cross_certificates).unwrap_or_default())?)
        };
        load_chain()?;
        certificates.on_change(load_chain);
        let endpoint = Endpoint::serve(world, listener, &scraper, &tls)?;
        membership.session.report(|listing| {
            listing.endpoints.insert(Listing::METRICS_TLS.to_owned(), address.to_string());
        });
        Ok(TlsEndpoint { endpoint, address })
    }
}

/// Adds the release of this process and the format level of the cell.
pub fn describe_release(metrics: &Metrics, settings: &Arc<config::Settings>) {
    let labels =
        vec![proto::release::VERSION.to_owned(), super::COMMIT.to_owned(), proto::release::Format::CURRENT.to_string()];
    metrics.read(&table::BUILD_INFO, move || vec![(labels.clone(), 1.0)]);
    let settings = Arc::clone(settings);
    metrics.read(&table::FORMAT_LEVEL, move || vec![(Vec::new(), f64::from(settings.format().number()))]);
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

/// The shortcuts and retries of the process's commits to etcd.
pub fn count_engine_events(metrics: &Metrics, counts: store_etcd::EventCounts) {
    metrics.read(&table::ETCD_ENGINE_EVENTS, move || {
        store_etcd::EngineEvent::ALL.map(|event| (vec![event.name().to_owned()], counts.get(event) as f64)).to_vec()
    });
}

/// The revision of the process's view. If two processes differ for long, one is not following the store.
pub fn count_view(metrics: &Metrics, view: &Arc<View>) {
    let reloaded = Arc::clone(view);
    metrics.read(&table::VIEW_RELOADS, move || {
        ReloadCause::ALL.map(|cause| (vec![cause.name().to_owned()], reloaded.reload_count(cause) as f64)).to_vec()
    });
    let view = Arc::clone(view);
    metrics.read(&table::VIEW_REVISION, move || vec![(Vec::new(), view.revision().as_u64() as f64)]);
}

/// Operations in progress, by workflow and state.
pub fn count_operations(metrics: &Metrics, view: &CompleteView, coordinator: &Arc<Coordinator>) {
    let view = view.clone();
    let coordinator = Arc::clone(coordinator);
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

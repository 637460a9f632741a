//! Endpoint failover: a process changes its endpoint while a thousand clients call it continuously. Measures the time
//! until the last client is served by the new endpoint, and the failed calls.
//!
//! Both sides get the same update: the new endpoint is added, the old one is removed, and the old process is asked to
//! drain and exit. Ours gets it as a change of the name directory, tonic as a change of its balancing channel. The
//! clients are tasks of this process, so most of the time is their own queueing: each has a call in flight when the
//! update arrives, and the new endpoint needs a handshake first.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::join_all;
use names::{BalancedPeers, Change, Directory, Listing, LocalProcess, Version};
use pki::Role;
use proto::agent::v1::PerformResponse;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use rpc::tls::TlsPeers;
use rpc::{Peers as _, Target};
use telemetry::{Cx, Ring};
use tonic::transport::channel::Change as TonicChange;
use tonic::transport::{Channel, Endpoint};
use world::World;

use super::rpc::build_command;
use crate::peers;
use crate::serve::{self, Certificates, Pem, ServerKind, ServerProcess};
use crate::stats::quantile;
use crate::table::{Aim, Row};

const CLIENTS: usize = 1000;
const FAILOVERS: u64 = 20;
/// How long clients call before and after the failover.
const SETTLE: Duration = Duration::from_millis(300);
const SWITCHED_WITHIN: Duration = Duration::from_secs(20);
const CALL_WITHIN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(5);

pub async fn measure() -> anyhow::Result<Vec<Row>> {
    let certificates = Certificates::new()?;
    let dir = certificates.dir.path();
    let (mut ours, mut bare) = (Ours::new(dir)?, Bare::new(dir)?);
    let (mut of_ours, mut of_bare) = (FailoverResults::default(), FailoverResults::default());
    for _ in 0..FAILOVERS {
        ours.one(&mut of_ours).await?;
        bare.one(&mut of_bare).await?;
    }
    let how = format!(
        "bare tonic's balance_channel with the same updates: {CLIENTS} clients on one connection, {FAILOVERS} \
         alternating failovers; {} and {} calls",
        of_ours.calls, of_bare.calls
    );
    let quantiles = |q| (quantile(&mut of_ours.took_ms.clone(), q), quantile(&mut of_bare.took_ms.clone(), q));
    let ((ours_50, bare_50), (ours_99, bare_99)) = (quantiles(0.5), quantiles(0.99));
    Ok(vec![
        Row::new("endpoint failover, last client on the new one, p50", ours_50, "ms")
            .peer(&[ours_50], &[bare_50])
            .against(how),
        Row::new("endpoint failover, last client on the new one, p99", ours_99, "ms")
            .aim(Aim::AtMost(200.0))
            .peer(&[ours_99], &[bare_99]),
        Row::new("endpoint failover, failed calls", of_ours.failed as f64, "")
            .aim(Aim::AtMost(0.0))
            .against(format!("bare tonic: {}", of_bare.failed)),
    ])
}

/// The failover results of one side.
#[derive(Default)]
struct FailoverResults {
    took_ms: Vec<f64>,
    calls: u64,
    failed: u64,
}

impl FailoverResults {
    /// Runs clients with `call`, and meanwhile switches from `old` to `new` with `announce`.
    async fn once<F>(
        &mut self,
        call: F,
        old: &mut ServerProcess,
        new: &ServerProcess,
        announce: impl AsyncFn(),
    ) -> anyhow::Result<()>
    where
        F: AsyncFn() -> Result<PerformResponse, String>,
    {
        let (stop, announced) = (Cell::new(false), Cell::new(None));
        let (calls, failures) = (Cell::new(0), RefCell::new(Vec::new()));
        // For each client, the time of its first response from the new endpoint.
        let arrived = RefCell::new(vec![None; CLIENTS]);
        let client = async |index: usize| {
            while !stop.get() {
                calls.set(calls.get() + 1);
                match call().await {
                    Ok(answer) if answer.run == u64::from(new.address.port()) => {
                        arrived.borrow_mut()[index].get_or_insert_with(Instant::now);
                    }
                    Ok(_of_the_old) => {}
                    Err(error) => failures.borrow_mut().push(error),
                }
            }
        };
        let all_arrived = || arrived.borrow().iter().all(Option::is_some);
        let switching = async {
            tokio::time::sleep(SETTLE).await;
            announced.set(Some(Instant::now()));
            announce().await;
            old.leave();
            let begun = Instant::now();
            while begun.elapsed() < SWITCHED_WITHIN && !(all_arrived() && old.has_ended()?) {
                tokio::time::sleep(PAUSE).await;
            }
            tokio::time::sleep(SETTLE).await;
            stop.set(true);
            anyhow::Ok(())
        };
        let (results, _all) = tokio::join!(switching, join_all((0..CLIENTS).map(client)));
        results?;
        ensure!(all_arrived(), "not every client has reached the new endpoint within {SWITCHED_WITHIN:?}");
        let last = arrived.borrow().iter().flatten().max().copied();
        let took = last.zip(announced.get()).map_or(Duration::ZERO, |(last, announced)| last.duration_since(announced));
        self.took_ms.push(took.as_secs_f64() * 1000.0);
        self.calls += calls.get();
        let failures = failures.into_inner();
        failures.first().iter().for_each(|first| eprintln!("    {} failed, the first: {first}", failures.len()));
        self.failed += failures.len() as u64;
        Ok(())
    }
}

struct Ours<'a> {
    dir: &'a Path,
    world: World,
    ring: Arc<Ring>,
    directory: Arc<Directory>,
    peers: Arc<BalancedPeers>,
    served: ServerProcess,
    number: u64,
}

impl<'a> Ours<'a> {
    fn new(dir: &'a Path) -> anyhow::Result<Ours<'a>> {
        let world = serve::world();
        let inner = TlsPeers::new(&world, serve::client(), &Pem::read(dir, "client")?.credentials()?)?;
        let directory = Directory::new();
        let here =
            LocalProcess { identity: serve::client(), roles: BTreeSet::from([Role::Coordinator]), zone: String::new() };
        let peers = BalancedPeers::new(inner, &directory, here);
        let served = ServerProcess::start(ServerKind::Rpc, dir)?;
        directory.replace(Version { instance: 1, number: 0 }, [listing(served.address, 0)]);
        let ring = Ring::new(&world, "bench");
        Ok(Ours { dir, world, ring, directory, peers, served, number: 0 })
    }

    async fn one(&mut self, results: &mut FailoverResults) -> anyhow::Result<()> {
        let new = ServerProcess::start(ServerKind::Rpc, self.dir)?;
        let (after, number) = (self.number, self.number + 1);
        let Ours { world, ring, directory, peers, served, .. } = self;
        let call = async || {
            let cx = Cx::root(ring, Some("req-bench".into()), world.now() + CALL_WITHIN);
            let (cx, _span) = cx.span("order");
            let channel = peers.channel(&Target::any(Role::Agent), &cx);
            let answer = AgentServiceClient::new(channel).perform(build_command()).await;
            answer.map(tonic::Response::into_inner).map_err(|status| rpc::Error::from(status).to_string())
        };
        let change = Change::Put(listing(new.address, number));
        let announce = async || {
            let announced = directory.apply(after, Version { instance: 1, number }, [change.clone()]);
            announced.unwrap_or_else(|error| eprintln!("    {error}"));
        };
        results.once(call, served, &new, announce).await?;
        (self.served, self.number) = (new, number);
        Ok(())
    }
}

fn listing(address: SocketAddr, session: u64) -> Arc<Listing> {
    Arc::new(Listing {
        session,
        machine: "bench".into(),
        release: "bench".into(),
        ..Listing::new(serve::server(), [Role::Agent], address.to_string())
    })
}

struct Bare<'a> {
    dir: &'a Path,
    client: AgentServiceClient<Channel>,
    changes: tokio::sync::mpsc::Sender<TonicChange<SocketAddr, Endpoint>>,
    served: ServerProcess,
}

impl<'a> Bare<'a> {
    fn new(dir: &'a Path) -> anyhow::Result<Bare<'a>> {
        let served = ServerProcess::start(ServerKind::Tonic, dir)?;
        let (channel, changes) = Channel::balance_channel(16);
        changes.try_send(TonicChange::Insert(served.address, peers::tonic::endpoint(dir, served.address)?))?;
        Ok(Bare { dir, client: AgentServiceClient::new(channel), changes, served })
    }

    async fn one(&mut self, results: &mut FailoverResults) -> anyhow::Result<()> {
        let new = ServerProcess::start(ServerKind::Tonic, self.dir)?;
        let endpoint = peers::tonic::endpoint(self.dir, new.address)?;
        let Bare { client, changes, served, .. } = self;
        let call = async || {
            let answer = client.clone().perform(build_command()).await;
            answer.map(tonic::Response::into_inner).map_err(|status| status.to_string())
        };
        let before = served.address;
        let announce = async || {
            for change in [TonicChange::Insert(new.address, endpoint.clone()), TonicChange::Remove(before)] {
                changes.send(change).await.unwrap_or_else(|error| eprintln!("    {error}"));
            }
        };
        results.once(call, served, &new, announce).await?;
        self.served = new;
        Ok(())
    }
}

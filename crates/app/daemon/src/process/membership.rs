//! A process's membership in the cell: its session with a liveness instance, its directory of other processes, and its
//! RPC clients.
//!
//! To find the cell, a process needs its certificate and one working address of a liveness instance. Addresses come
//! from the command line, from the bootstrap file, and from the run file of a local control process of the same home.
//! After that, all addresses may change.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use config::{Settings, keys};
use http::{HeaderName, HeaderValue};
use liveness::core::WatchFilter;
use liveness::{ConfigDocument, Session, SessionOptions};
use names::{BalancedPeers, Directory, Listing, LocalProcess};
use pki::{Identity, Role};
use rpc::tls::{TcpProber, TlsPeers};
use rpc::{ObservedPeers, Peers, Server, Target};
use telemetry::Ring;
use world::{Mono, World};

use super::RELEASE;
use crate::home::Home;

/// How long a starting process looks for a liveness instance before it fails with each address's error.
const FIND_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a stopping process waits for the news to reach the others.
const PROPAGATION_WAIT: Duration = Duration::from_millis(300);
const LEAVE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Debounce interval for writing the addresses of liveness instances.
const INSTANCES_SETTLE: Duration = Duration::from_secs(1);

/// The parameters for joining the cell.
pub struct JoinOptions<'a> {
    pub world: &'a World,
    pub ring: &'a Arc<Ring>,
    pub own: Identity,
    pub roles: BTreeSet<Role>,
    /// Its RPC address.
    pub address: SocketAddr,
    pub zone: String,
    /// The machine that it runs on.
    pub machine: String,
    pub tls: &'a Arc<TlsPeers>,
    pub bootstrap: Vec<Target>,
    /// The processes to watch.
    pub watch: WatchFilter,
    /// Its settings, which receive configuration updates from the session.
    pub settings: &'a Arc<Settings>,
}

/// A process's membership in the cell.
#[derive(Clone)]
pub struct Membership {
    pub own: Identity,
    pub session: Arc<Session>,
    pub directory: Arc<Directory>,
    /// Calls the process that currently has a given role or name.
    pub peers: Arc<dyn Peers>,
}

/// Starts the liveness session. The process does not accept calls yet.
pub fn join(options: JoinOptions<'_>) -> Membership {
    let JoinOptions { world, ring, own, roles, address, zone, machine, tls, bootstrap, watch, settings } = options;
    let local = roles.contains(&Role::Liveness);
    let listing = Listing {
        zone: zone.clone(),
        machine,
        release: RELEASE.to_owned(),
        serving: false,
        ..Listing::new(own.clone(), roles.clone(), address.to_string())
    };
    let receiver = Arc::clone(settings);
    let configured = move |update: ConfigDocument| match config::wire::decode(&update.document) {
        Ok(document) => drop(receiver.take(document)),
        Err(error) => tracing::error!(%error, revision = update.revision, "the configuration cannot be read"),
    };
    let session = Session::start(
        world,
        SessionOptions {
            listing,
            watch,
            local: local.then(|| Target { role: Role::Liveness, name: own.name.clone(), endpoint: String::new() }),
            bootstrap,
            peers: Arc::clone(tls) as Arc<dyn Peers>,
            prober: Arc::new(TcpProber::new(world)),
            ring: Arc::clone(ring),
            configured: Box::new(configured),
        },
    );
    let directory = Arc::clone(session.directory());
    let here = LocalProcess { identity: own.clone(), roles, zone };
    let balanced: Arc<dyn Peers> = BalancedPeers::new(Arc::clone(tls) as Arc<dyn Peers>, &directory, here);
    let peers: Arc<dyn Peers> = ObservedPeers::new(balanced, config_observer(settings));
    track_config_revision(world, &session, settings);
    Membership { own, session, directory, peers }
}

/// The response header with the sender's configuration revision.
const CONFIG: HeaderName = HeaderName::from_static("mainstay-config");
/// A process with a stale configuration waits this long before it requests the newest, which is usually in transit. The
/// delay doubles after each unsuccessful request, up to the maximum.
const BEHIND_FOR: Duration = Duration::from_secs(1);
const BEHIND_FOR_MAX: Duration = Duration::from_secs(60);

/// Adds this process's configuration revision to every response of `server`.
pub fn stamp(server: &Server, settings: &Arc<Settings>) {
    let settings = Arc::clone(settings);
    server.stamp(move |headers| {
        headers.insert(CONFIG, HeaderValue::from(settings.revision()));
    });
}

/// Limits the concurrent calls of `server` to the configured number.
pub fn bound_calls(world: &World, settings: &Arc<Settings>, server: &Server) {
    let calls = server.calls().clone();
    let most = |settings: &Settings| usize::try_from(settings.get(&keys::CALLS_MAX)).unwrap_or(usize::MAX);
    settings.follow(world, move |settings| calls.resize(most(settings)));
}

/// Interval for sampling the load of a process.
const LOAD_EVERY: Duration = Duration::from_secs(5);
/// Load is reported in quarters, with hysteresis: it is broadcast to all processes, so it must change rarely.
const LOAD_STEP: usize = 250;

/// Reports the share of its concurrency limit that `server` is using.
pub fn report_load(world: &World, membership: &Membership, server: &Server) {
    let (own, session, calls) = (world.clone(), Arc::clone(&membership.session), server.calls().clone());
    world.spawn("load", async move {
        let mut reported = 0;
        loop {
            // At the same instants for all nodes of a process, which thus wakes once.
            let every = u64::try_from(LOAD_EVERY.as_nanos()).unwrap_or(u64::MAX);
            own.sleep_until(Mono::from_nanos(own.now().as_nanos() / every * every + every)).await;
            let load = step(reported, calls.held().saturating_mul(1000) / calls.most().max(1));
            if std::mem::replace(&mut reported, load) != load {
                session.report(|listing| listing.load = u32::try_from(load).unwrap_or(1000));
            }
        }
    });
}

/// The quarter to report for a `load` in thousandths, given the last `reported` one.
fn step(reported: usize, load: usize) -> usize {
    let nearest = (load + LOAD_STEP / 2) / LOAD_STEP * LOAD_STEP;
    if load.abs_diff(reported) > LOAD_STEP * 3 / 4 { nearest.min(1000) } else { reported }
}

/// Detects from response headers that this process's configuration is stale.
fn config_observer(settings: &Arc<Settings>) -> rpc::HeaderObserver {
    let settings = Arc::clone(settings);
    Arc::new(move |headers| {
        let header_revision =
            headers.get(CONFIG).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok());
        if let Some(revision) = header_revision {
            settings.behind(revision);
        }
    })
}

/// Reports this process's configuration revision, and requests a newer one that is known to exist but does not arrive.
fn track_config_revision(world: &World, session: &Arc<Session>, settings: &Arc<Settings>) {
    let reporter = Arc::clone(session);
    settings.follow(world, move |settings| {
        let revision = settings.revision();
        reporter.report(|listing| listing.config = revision);
    });
    let (own, session, settings) = (world.clone(), Arc::clone(session), Arc::clone(settings));
    world.spawn("configuration", async move {
        let mut pause = BEHIND_FOR;
        loop {
            let wanted = settings.wanted().await;
            own.sleep(pause).await;
            pause = (pause * 2).min(BEHIND_FOR_MAX);
            if settings.revision() >= wanted {
                pause = BEHIND_FOR;
            } else {
                tracing::info!(runs = settings.revision(), wanted, "the configuration is behind; requesting it again");
                session.renew();
            }
        }
    });
}

impl Membership {
    /// Completes when the process knows the others.
    pub async fn found(&self) -> anyhow::Result<()> {
        let hint = "name a liveness instance with --bootstrap ADDRESS:PORT, or in the bootstrap file of this home";
        self.session.ready(FIND_WAIT_MAX).await.context(hint)
    }

    /// Peers that may call the operator's methods. Do not store them: they follow no renewal of certificates.
    pub fn connect_as_operator(&self, world: &World, home: &Home) -> anyhow::Result<Arc<dyn Peers>> {
        if self.own.role == Role::Control {
            return Ok(Arc::clone(&self.peers));
        }
        // A certificate for a single role does not show that its home is a control host's. The operator's does.
        let identity = home.identity(Role::Operator, "admin");
        let tls = TlsPeers::new(world, identity.clone(), &home.credentials(world, Role::Operator, "admin")?)?;
        let local = LocalProcess { identity, roles: BTreeSet::new(), zone: String::new() };
        Ok(BalancedPeers::new(tls, &self.directory, local))
    }

    /// Advertises that this process accepts calls, along with `endpoints`.
    pub fn serving(&self, endpoints: impl IntoIterator<Item = (&'static str, String)>) {
        self.session.report(|listing| {
            listing.serving = true;
            listing.endpoints.extend(endpoints.into_iter().map(|(kind, endpoint)| (kind.to_owned(), endpoint)));
        });
    }

    /// Advertises that this process accepts no new calls, and waits for the others to learn of it.
    pub async fn stop_serving(&self, world: &World) {
        self.session.report(|listing| listing.serving = false);
        if world.timeout(LEAVE_WAIT_MAX, self.session.wait_reported()).await.is_ok() {
            world.sleep(PROPAGATION_WAIT).await;
        }
    }

    /// Announces that the process is about to exit.
    pub async fn leave(&self) {
        self.session.leave(LEAVE_WAIT_MAX).await;
    }
}

/// Addresses of liveness instances: the `given` ones, and those recorded in the home.
pub fn bootstrap(home: &Home, given: &[SocketAddr]) -> anyhow::Result<Vec<Target>> {
    let at = |endpoint: String| Target { role: Role::Liveness, name: String::new(), endpoint };
    let mut targets: Vec<Target> = given.iter().map(|address| at(address.to_string())).collect();
    targets.extend(home.bootstrap()?.liveness.into_iter().map(at));
    let noted = home.processes().unwrap_or_default().into_iter();
    targets.extend(noted.filter(|process| matches!(process.role, Role::Control | Role::Liveness)));
    let mut seen = BTreeSet::new();
    targets.retain(|target| seen.insert(target.endpoint.clone()));
    Ok(targets)
}

/// Records the addresses of live liveness instances in the bootstrap file. A single-machine cell needs none. In a
/// larger cell, warns if this process listens on loopback and so is unreachable.
pub fn remember_instances(world: &World, home: &Home, membership: &Membership, rpc_address: SocketAddr) {
    let (own, home, directory) = (world.clone(), home.clone(), Arc::clone(&membership.directory));
    let mut hidden = rpc_address.ip().is_loopback();
    world.spawn("bootstrap file", async move {
        loop {
            let seen = directory.control_changes();
            let live = directory.of(Role::Liveness);
            let live: Vec<_> = live.iter().filter(|listing| !listing.status.is_final()).collect();
            let elsewhere = live.iter().any(|listing| listing.machine != machine());
            if elsewhere && std::mem::take(&mut hidden) {
                tracing::warn!(
                    at = %rpc_address,
                    "this process listens for RPC on loopback, where those on other machines do not reach it: \
                     set --rpc-listen"
                );
            }
            let addresses: BTreeSet<String> =
                live.iter().filter_map(|listing| listing.target()).map(|it| it.endpoint).collect();
            let addresses: Vec<String> = addresses.into_iter().collect();
            // A host that has joined and reaches no other, as with a wrong clock, must not replace their addresses with its own.
            let is_isolated = home.cell.joined.is_some() && addresses == [rpc_address.to_string()];
            if !is_isolated && let Err(error) = home.note_instances(&addresses, elsewhere) {
                tracing::warn!(error = format!("{error:#}"), "the bootstrap file cannot be written");
            }
            directory.control_changed(seen).await;
            // Coalesce a burst of changes into one write.
            own.sleep(INSTANCES_SETTLE).await;
        }
    });
}

/// The name of this machine.
pub fn machine() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::step;

    #[test]
    fn load_reports_have_hysteresis() {
        let reported = [0, 120, 180, 190, 240, 120, 70, 60, 1000].into_iter().scan(0, |reported, load| {
            *reported = step(*reported, load);
            Some(*reported)
        });
        assert_eq!(reported.collect::<Vec<_>>(), [0, 0, 0, 250, 250, 250, 250, 0, 1000]);
    }
}

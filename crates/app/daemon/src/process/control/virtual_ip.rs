//! The API process's half of the virtual IP: it serves the address, and sends its condition to the host's
//! [helper](crate::process::virtual_ip). Without `api.virtual_ip`, nothing polls.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use api::PublicUrl;
use api::serve::VirtualListener;
use config::restored::find_virtual_ip;
use config::{Settings, keys};
use names::Listing;
use parking_lot::Mutex;
use pki::{KeyHash, Role};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use store::View;
use telemetry::problems::ProblemKind;
use tokio::sync::watch;
use world::{Mono, World};

use super::base::Base;
use super::certificate::PublicCertificate;
use crate::process::membership::Membership;
use crate::process::virtual_ip::link;
use crate::process::virtual_ip::messages::{HelperState, Request, VirtualRouter};

/// The variable in which the unit names the request file. A cell outside the package never changes its host's addresses.
const REQUEST_VARIABLE: &str = "MAINSTAY_VIRTUAL_IP_FILE";
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// A process that has completed no read for this long yields to one that has.
const STORE_SILENCE_MAX: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The helper needs less to start, or to change the address.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the requests of a stopping process get, before the address moves and resets their connections.
const DRAIN_WAIT: Duration = Duration::from_secs(1);

/// The URL of an API process for clients.
#[derive(Clone)]
pub(super) struct ClientUrl {
    /// The URL without a virtual IP.
    pub(super) fallback: String,
    /// Whether `--public-url` has set it.
    pub(super) is_explicit: bool,
    pub(super) port: u16,
}

impl ClientUrl {
    pub(super) fn resolve(&self, settings: &Settings) -> String {
        match find_virtual_ip(settings).filter(|_| !self.is_explicit) {
            Some(address) => format!("https://{}", SocketAddr::new(address, self.port)),
            None => self.fallback.clone(),
        }
    }
}

/// The parts of the API that depend on the virtual IP.
pub(super) struct Endpoint {
    /// The address of the process's own socket.
    pub(super) listens: SocketAddr,
    pub(super) listener: VirtualListener,
    pub(super) certificate: PublicCertificate,
    pub(super) url: ClientUrl,
    pub(super) published_url: PublicUrl,
}

impl Endpoint {
    /// Applies the configured address. Fails if clients could not use it on this host.
    fn apply(&self, settings: &Settings) -> anyhow::Result<()> {
        let address = find_virtual_ip(settings);
        // All hosts publish the same catalog, including one that cannot hold the address.
        self.published_url.replace(&self.url.resolve(settings));
        match address.filter(|address| !covers(self.listens.ip(), *address)) {
            Some(address) => {
                let socket = SocketAddr::new(address, self.listens.port());
                self.listener.bind(socket).with_context(|| format!("cannot listen on {socket}"))?;
            }
            None => self.listener.close(),
        }
        self.certificate.refresh().context("cannot issue the API's certificate")?;
        ensure!(
            self.url.is_explicit || address.is_none_or(|address| self.certificate.served.names(address)),
            "the API's certificate does not name it: replace the certificate, or set --public-url to one of its names"
        );
        Ok(())
    }
}

/// Whether a socket that is bound to `bound` accepts connections to `address`.
fn covers(bound: IpAddr, address: IpAddr) -> bool {
    // An IPv6 wildcard also accepts IPv4, but not vice versa.
    bound == address || (bound.is_unspecified() && (bound.is_ipv6() || address.is_ipv4()))
}

/// This process as a candidate for the virtual IP.
pub(super) struct Candidate {
    /// The API's runtime, so that the heartbeat stops when the API hangs.
    world: World,
    view: Arc<View>,
    settings: Arc<Settings>,
    membership: Membership,
    own_key: KeyHash,
    request_file: Option<PathBuf>,
    /// The last result of [`Endpoint::apply`].
    endpoint_error: Mutex<Option<String>>,
    store_answered: Mutex<Mono>,
    problem: Mutex<Option<String>>,
    /// Closed when the API stops accepting connections.
    stopping: watch::Receiver<()>,
}

impl Candidate {
    /// Applies the configuration to `endpoint`, now and after each change.
    pub(super) fn prepare(
        base: &Base,
        view: &Arc<View>,
        endpoint: Endpoint,
        stopping: watch::Receiver<()>,
    ) -> anyhow::Result<Arc<Candidate>> {
        let own = &base.membership.own;
        let issued = base.plan.home.issued(&base.world, own.role, &own.name, Duration::ZERO)?;
        let candidate = Arc::new(Candidate {
            world: base.foreground.clone(),
            view: Arc::clone(view),
            settings: Arc::clone(&base.settings),
            membership: base.membership.clone(),
            own_key: KeyHash::of_certificate(&CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes())?)?,
            request_file: std::env::var_os(REQUEST_VARIABLE).filter(|file| !file.is_empty()).map(PathBuf::from),
            endpoint_error: Mutex::default(),
            store_answered: Mutex::new(base.world.now()),
            problem: Mutex::default(),
            stopping,
        });
        let reporter = Arc::clone(&candidate);
        base.health.add_problem_source(ProblemKind::VirtualIpUnusable, move || {
            Vec::from_iter(reporter.problem.lock().clone())
        });
        // Not on the API's runtime: issuing a certificate waits for the disk.
        base.world.spawn("virtual IP endpoint", Arc::clone(&candidate).maintain_endpoint(endpoint));
        Ok(candidate)
    }

    async fn maintain_endpoint(self: Arc<Self>, endpoint: Endpoint) {
        while self.stopping.has_changed().is_ok() {
            let seen = self.settings.revision();
            let result = endpoint.apply(&self.settings);
            *self.endpoint_error.lock() = result.as_ref().err().map(|error| format!("{error:#}"));
            if result.is_ok() {
                self.settings.changed(seen).await;
            } else {
                self.world.sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Takes part in the election until the API stops.
    pub(super) fn start(self: &Arc<Self>) {
        let candidate = Arc::clone(self);
        self.world.spawn("virtual IP", async move {
            let mut stopping = candidate.stopping.clone();
            tokio::select! {
                () = candidate.follow_settings() => {}
                _closed = stopping.changed() => {}
            }
            // If the process exits sooner, systemd removes the request.
            candidate.world.sleep(DRAIN_WAIT).await;
            candidate.withdraw();
        });
    }

    async fn follow_settings(self: &Arc<Self>) {
        loop {
            let seen = self.settings.revision();
            self.send_heartbeats().await;
            self.withdraw();
            self.publish_held(None);
            *self.problem.lock() = None;
            self.settings.changed(seen).await;
        }
    }

    /// Returns when no virtual IP is configured.
    async fn send_heartbeats(self: &Arc<Self>) {
        // The configuration has just arrived from the store.
        *self.store_answered.lock() = self.world.now();
        let mut last_success = self.world.now();
        while let Some(address) = find_virtual_ip(&self.settings) {
            self.probe_store();
            let sent = self.send_request(address).inspect_err(|_| self.withdraw());
            let result = sent.and_then(|()| check_helper(address));
            self.publish_held((result.is_ok() && link::is_local(address)).then_some(address));
            if result.is_ok() {
                last_success = self.world.now();
            }
            let lasting = result.err().filter(|_| self.world.now().since(last_success) >= REPORT_AFTER);
            *self.problem.lock() = lasting.map(|error| format!("cannot hold the virtual IP {address}: {error:#}"));
            self.world.sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Probes overlap, so they still succeed often with a slow store, or with a view that lags under load.
    fn probe_store(self: &Arc<Self>) {
        let candidate = Arc::clone(self);
        self.world.spawn("store probe", async move {
            if can_read(&candidate.world, &candidate.view).await {
                *candidate.store_answered.lock() = candidate.world.now();
            }
        });
    }

    fn send_request(&self, address: IpAddr) -> anyhow::Result<()> {
        if let Some(error) = self.endpoint_error.lock().as_ref() {
            bail!("{error}");
        }
        let file: &Path =
            self.request_file.as_deref().context("this process was not started by mainstay-control.service")?;
        // A removed host may still reach etcd, but its tokens are invalid.
        ensure!(!self.view.try_peek(members::refused)?.contains(&self.own_key), "this host was removed from the cell");
        let text = address.to_string();
        let peers = self.membership.directory.of(Role::Api);
        let store_answered = *self.store_answered.lock();
        let request = Request {
            router: VirtualRouter::new(address, self.settings.get(&keys::API_VIRTUAL_ROUTER_ID)),
            heartbeat: self.world.now().as_nanos(),
            has_store: self.world.now().since(store_answered) < STORE_SILENCE_MAX,
            has_holder: peers
                .iter()
                .any(|peer| !peer.status.is_final() && peer.endpoints.get(Listing::VIRTUAL_IP) == Some(&text)),
        };
        request.write(file)
    }

    fn withdraw(&self) {
        if let Some(file) = &self.request_file {
            // A request that remains has no heartbeat, and so loses the address too.
            let _absent = std::fs::remove_file(file);
        }
    }

    /// Lists the address that this host holds, for `status` and for the other candidates.
    fn publish_held(&self, address: Option<IpAddr>) {
        self.membership.session.report(|listing| {
            listing.endpoints.remove(Listing::VIRTUAL_IP);
            listing.endpoints.extend(address.map(|address| (Listing::VIRTUAL_IP.to_owned(), address.to_string())));
        });
    }
}

/// Whether a request could read now: the store answers, and the view follows it.
async fn can_read(world: &World, view: &View) -> bool {
    matches!(world.timeout(PROBE_TIMEOUT, view.read(|_| ())).await, Ok(Ok(())))
}

fn check_helper(address: IpAddr) -> anyhow::Result<()> {
    let state = HelperState::read(address)
        .context("keepalived does not run: check `systemctl status 'mainstay-virtual-ip.*'`")?;
    match state.problem {
        Some(problem) => bail!("{problem}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use store::double::LossyWatches;
    use store::{Key, Txn};

    use super::*;

    #[test]
    fn probe_fails_if_the_view_does_not_follow() {
        world_sim::run(async {
            let world = world_sim::world();
            let store = LossyWatches::losing(Arc::new(store::memory::open(&world)), Key::from("missed"));
            let view = View::open(&world, Arc::new(store), Vec::new()).await.unwrap();
            assert!(can_read(&world, &view).await);
            let mut txn = Txn::new();
            txn.create(Key::from("missed"), "");
            view.store().commit(txn).await.unwrap();
            assert!(!can_read(&world, &view).await);
        });
    }

    #[test]
    fn wildcard_socket_covers_the_families_that_it_accepts() {
        for (bound, expected) in [("0.0.0.0", [true, false]), ("::", [true, true]), ("10.0.0.1", [false, false])] {
            let covered =
                ["10.0.0.9", "fd00::9"].map(|address| covers(bound.parse().unwrap(), address.parse().unwrap()));
            assert_eq!(covered, expected, "{bound}");
        }
    }
}

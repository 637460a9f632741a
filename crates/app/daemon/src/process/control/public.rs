//! The public API of a process: HTTPS, the OpenStack services, and their shared state.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use api::serve::{Listeners, ProxyHeader, TrustedProxies};
use api::{Platform, PublicUrl, Site};
use config::{Settings, keys};
use identity::{Identity, Passwords, Signer};
use identity_backends::ldap::Directories;
use identity_backends::setup::{NeighbourSetup, Setup};
use images::Images;
use nodes::Hosts;
use pki::Role;
use proto::operator::v1::neighbour_service_server::NeighbourServiceServer;
use proto::undo::v1::undo_service_server::UndoServiceServer;
use rpc::Target;
use store::Record;
use store_etcd::EtcdStore;
use takeover::service::Takeover;
use telemetry::problems::ProblemKind;
use tonic::service::Routes;
use undo::Undos;
use volumes::Volumes;
use world::World;

use super::base::Base;
use super::virtual_ip::{Candidate, ClientUrl, Endpoint};
use super::{Process, admission, certificate, client_files, console_bundles, seed};
use crate::process::request_metrics::Observer;

/// Threads that hash passwords.
const PASSWORD_THREADS: usize = 2;
/// The pause between attempts to create the default resources in a full or slow etcd.
const SEED_RETRY: Duration = Duration::from_secs(2);

/// The running public API.
pub(super) struct Public {
    /// The URL in this process's listing, and so in DNS. The virtual IP does not replace it.
    pub(super) url: String,
    /// The URL in the catalog and in links.
    pub(super) published_url: PublicUrl,
    client_url: ClientUrl,
    candidate: Arc<Candidate>,
    /// The file with the certificates that its clients must trust.
    client_trust: PathBuf,
    /// The image service behind it.
    pub(super) images: Arc<Images>,
    /// Completes when it has ended.
    pub(super) ended: tokio::sync::oneshot::Receiver<()>,
    /// The identity service, for authentication and authorization.
    pub(super) identity: Arc<Identity>,
    /// The set-up of company logins.
    setup: Setup,
    /// The importer and its journal.
    takeover: Takeover,
    /// Restores from the recycle bin.
    undos: Undos,
}

impl Public {
    /// Serves it until `stop`, also while the view is still being loaded.
    pub(super) async fn start(process: &Process, stop: Arc<tokio::sync::Notify>) -> anyhow::Result<Public> {
        let images = super::open_images(process).await?;
        serve(process, images, stop).await
    }

    /// Adds the RPCs that set up logins and services, import another cloud, and undo deletions.
    pub(super) fn add_setup_services(&self, routes: Routes) -> Routes {
        let url = self.published_url.clone();
        let routes = self.takeover.add_services(routes).add_service(UndoServiceServer::new(self.undos.clone()));
        self.setup.add_services(routes).add_service(NeighbourServiceServer::new(NeighbourSetup {
            identity: Arc::clone(&self.identity),
            public_url: Arc::new(move || url.as_str().to_owned()),
            client_trust: self.client_trust.clone(),
        }))
    }

    /// Creates the cell's default resources and client files, and applies for the virtual IP, once the view is loaded.
    pub(super) async fn seed_defaults(&self, process: &Process, etcd: Option<&EtcdStore>) -> anyhow::Result<()> {
        let count_refusals = || etcd.map_or(0, EtcdStore::count_space_refusals);
        let count_failures = || etcd.map_or(0, EtcdStore::count_transient_failures);
        loop {
            let refusals = count_refusals();
            let failures = count_failures();
            match seed::seed(process, &self.identity, &process.networks, &self.images).await {
                Ok(()) => break,
                // The API serves reads meanwhile, which an exit would end.
                Err(error) if count_refusals() > refusals => {
                    tracing::error!("{error:#}; waiting for `mainstay quorum defrag` to clear etcd's alarm NOSPACE");
                }
                // The nodes reconnect now, and their load may delay a call beyond its timeout. A restart would meet the
                // same load again.
                Err(error) if count_failures() > failures => tracing::warn!("{error:#}; waiting for etcd"),
                Err(error) => return Err(error),
            }
            process.base.world.sleep(SEED_RETRY).await;
        }
        client_files::maintain(process, self.client_url.clone(), self.client_trust.clone())?;
        self.candidate.start();
        Ok(())
    }
}

async fn serve(process: &Process, images: Arc<Images>, stop: Arc<tokio::sync::Notify>) -> anyhow::Result<Public> {
    let Process { base, view, networks, .. } = process;
    let Base { world, plan, ring, membership, metrics, settings, .. } = base;
    let listen = plan.home.cell.listen;
    let listener = api::serve::listen(listen).with_context(|| {
        format!("cannot listen on {listen}: is another cell running? (--listen ADDRESS:PORT chooses another address)")
    })?;
    let listens = listener.local_addr()?;
    let address = advertised_address(listens, plan.rpc_listen.ip());
    let public_url = plan.public.public_url.clone().unwrap_or_else(|| format!("https://{address}"));
    let certificate =
        certificate::start(base, host_of(&public_url).unwrap_or_default(), hosts([listens, address], &public_url))?;
    let listeners = Listeners::from(listener);
    let client_url =
        ClientUrl { fallback: public_url.clone(), is_explicit: plan.public.public_url.is_some(), port: listens.port() };
    let published_url = PublicUrl::from(client_url.resolve(settings).as_str());
    let endpoint = Endpoint {
        listens,
        listener: listeners.virtual_ip.clone(),
        certificate: certificate.clone(),
        url: client_url.clone(),
        published_url: published_url.clone(),
    };
    let (stopped, stopping) = tokio::sync::watch::channel(());
    let candidate = Candidate::prepare(base, view, endpoint, stopping.clone())?;
    let passwords = Passwords::start(PASSWORD_THREADS)?;
    let user_cleanups = &[keypairs::remove_of_user as identity::UserCleanup];
    let signer = Signer::new(membership.own.to_string(), plan.home.token_key(world, &membership.own));
    let secrets = (signer, plan.home.vault());
    let identity = Identity::with(world, Arc::clone(view), passwords, secrets, user_cleanups, settings);
    let identity = identity.with_ledgers(&[&servers::ComputeQuotas, &networks::NetworkQuotas]);
    let identity = identity.with_project_tables(&[
        volumes::UserMessage::TABLE,
        balancers::Quota::TABLE,
        key_manager::Quota::TABLE,
        undo::UndoRun::TABLE,
    ]);
    let identity = identity.with_project_retention(undo::retain_project);
    identity.set_peer_revisions(super::peer_revisions::provide(base, view));
    world.spawn("token clock", Arc::clone(&identity).watch_clock());
    super::key_manager_check::start(base, view, Arc::clone(&identity));
    let directories = Directories::new(&identity);
    directories.start();
    let monitored = Arc::clone(&directories);
    base.health.add_problem_source(ProblemKind::DirectoryFailing, move || monitored.list_problems());
    let platform = Platform {
        world: world.clone(),
        auth: Arc::new(api_identity::AttributingAuthenticator(Arc::clone(&identity))),
        observer: Observer::new(metrics),
        public_url: published_url.clone(),
        replays: api::Replays::new(world, view),
    };
    let backlog = dispatch::backlog::Backlog::start(world, view, &base.report);
    let admission = admission::start(base, &backlog);
    let volumes = Volumes::new(world, view, &process.owners(), Arc::new(servers::ServerRecords));
    let storage = Arc::new(api_volume::BlockStorage {
        volumes: volumes.clone(),
        servers: process.servers(),
        images: Arc::clone(&images),
        directory: Arc::clone(&membership.directory),
        ring: Arc::clone(ring),
    });
    let directory = Arc::clone(&membership.directory);
    let statuses = network_status::Statuses::new(&directory, settings);
    statuses.follow(ring, &membership.peers);
    let import_services = importer::Services {
        world: world.clone(),
        view: store::Writer::new(view),
        settings: Arc::clone(settings),
        identity: Arc::clone(&identity),
        images: Arc::clone(&images),
        networks: networks.clone(),
        statuses: statuses.clone(),
        volumes,
        servers: process.servers(),
        migrations: process.migrations(),
        balancers: process.balancers(),
        key_pairs: keypairs::KeyPairs::new(view),
        is_rehearsal: false,
    };
    let undos = Undos::new(import_services.clone(), ring, &plan.name, &directory);
    undos.start();
    let compute = Arc::new(api_compute::Compute {
        undos: Some(undos.clone()),
        servers: process.servers().bounded_by(&backlog),
        migrations: process.migrations(),
        key_pairs: import_services.key_pairs.clone(),
        hosts: Hosts::new(view, servers::location::has_servers),
        images: Arc::clone(&images),
        networks: networks.clone(),
        volumes: import_services.volumes.clone(),
        view: Arc::clone(view),
        world: world.clone(),
        ring: Arc::clone(ring),
        peers: Arc::clone(&membership.peers),
        coordinator: Target::any(Role::Coordinator),
        directory: Arc::clone(&membership.directory),
        identity: Arc::clone(&identity),
    });
    let networking = api_network::Networking {
        networks: networks.clone(),
        directory,
        statuses,
        servers: process.servers(),
        ring: Arc::clone(ring),
    };
    let origins = api::Origins::default();
    let named = origins.clone();
    settings.follow(world, move |settings| named.replace(&settings.get(&keys::API_ORIGINS)));
    let site = Site::new(&platform)
        .audited(&process.audit)
        .admitted(&admission)
        .open_to(&origins)
        .nest("/identity", api_identity::discovery(), Arc::clone(&identity))
        .nest("/identity/v3", api_identity::routes(), Arc::clone(&identity))
        .nest("/identity/v3", api_identity::sso_routes(), super::sso::start(base, view, &identity))
        .nest("/compute", api_compute::discovery(), Arc::clone(&compute))
        .nest("/compute/v2.1", api_compute::routes(), compute)
        .nest("/image", api_image::routes(), Arc::clone(&images))
        .nest("/network", api_network::routes(), networking)
        .nest("/volume", api_volume::discovery(), Arc::clone(&storage))
        .nest("/volume/v3", api_volume::routes(), storage)
        .nest(api_recycle_bin::ROOT, api_recycle_bin::routes(), undos.clone())
        .nest("/placement", api_placement::routes(), placement::Placement::new(view, &[servers::Server::TABLE]));
    let key_manager = key_manager::KeyManager::new(world, view, plan.home.vault());
    let certificates = api_balancer::CertificateSource::new(world, key_manager.clone()).with_catalog(&identity);
    let balancing =
        api_balancer::LoadBalancing { balancers: process.balancers(), certificates, ring: Arc::clone(ring) };
    let site = api_key_manager::mount(site, key_manager);
    let (site, table) = api_balancer::mount(site, balancing).build_for_server();
    plan.home.note_routes(&table)?;
    let current_url = published_url.clone();
    let setup = Setup::new(&identity, &directories, Arc::new(move || current_url.as_str().to_owned()));
    let pages = api_console::router(api_console::Console {
        site: site.to_router(),
        admission,
        cell: plan.home.cell.name.clone(),
        public_url: published_url.clone(),
        authority: certificate.client_trust.clone(),
        setup: setup.clone(),
        identity: Arc::clone(&identity),
        servers: process.servers(),
        peers: Arc::clone(&membership.peers),
        coordinator: Target::any(Role::Coordinator),
        directory: Arc::clone(&membership.directory),
        operator_peers: provide_operator_peers(base),
        bundles: console_bundles::collector(base),
        stopping,
        audit: process.audit.clone(),
        ring: Arc::clone(ring),
        world: world.clone(),
    });
    let router = site.with_pages(pages);
    let tls = certificate.served.server_config()?;
    let proxies = trusted_proxies(world, settings, listens.port());
    let (ended, api_ended) = tokio::sync::oneshot::channel();
    let (serving, limits) = (base.foreground.clone(), limits(world, settings, &base.report));
    base.foreground.spawn("public api", async move {
        let stop = async move {
            stop.notified().await;
            drop(stopped);
        };
        api::serve(listeners, tls, router, serving, limits, proxies, stop).await;
        let _no_receiver = ended.send(());
    });
    Ok(Public {
        url: public_url,
        published_url,
        client_url,
        candidate,
        client_trust: certificate.client_trust,
        images,
        ended: api_ended,
        takeover: Takeover::new(import_services, plan.home.vault()).with_health(&base.health),
        undos,
        setup,
        identity,
    })
}

fn provide_operator_peers(base: &Base) -> api_console::OperatorPeers {
    let world = base.world.clone();
    let home = base.plan.home.clone();
    let membership = base.membership.clone();
    Box::new(move || {
        membership.connect_as_operator(&world, &home).map_err(|error| rpc::Error::not_now(format!("{error:#}")))
    })
}

/// The proxies that may name the client of an API process that listens on `port`.
fn trusted_proxies(world: &World, settings: &Arc<Settings>, port: u16) -> TrustedProxies {
    let proxies = TrustedProxies::default();
    let followed = proxies.clone();
    settings.follow(world, move |settings| {
        let is_standard = settings.get(&keys::API_PROXY_HEADER) == "forwarded";
        let header = if is_standard { ProxyHeader::Forwarded } else { ProxyHeader::XForwardedFor };
        let networks = settings.get(&keys::API_TRUSTED_PROXIES);
        followed.replace(header, move |address| {
            // An operator may copy an address from a log that shows it IPv6-mapped.
            let is_mapped = matches!(address, IpAddr::V4(v4) if networks.has(v4.to_ipv6_mapped().into(), port));
            is_mapped || networks.has(address, port)
        });
    });
    proxies
}

/// Limits for clients of the public API.
fn limits(world: &World, settings: &Arc<Settings>, report: &throttle::Report) -> api::serve::Limits {
    let limits = api::serve::Limits { report: report.clone(), ..api::serve::Limits::default() };
    let connections = limits.connections.clone();
    settings.follow(world, move |settings| connections.resize(admission::connections_max(settings)));
    limits
}

/// The address at which remote clients reach a listener. A wildcard listener is advertised under `rpc`, the address
/// that the cell's processes use, unless that is loopback.
fn advertised_address(listens: SocketAddr, rpc: IpAddr) -> SocketAddr {
    if !listens.ip().is_unspecified() {
        return listens;
    }
    // An IPv6 wildcard listener also accepts IPv4, but not vice versa.
    let is_reachable = !rpc.is_loopback() && (listens.is_ipv6() || rpc.is_ipv4());
    let own = if is_reachable { Some(rpc) } else { default_source_address(listens.ip()) };
    SocketAddr::new(own.unwrap_or(Ipv4Addr::LOCALHOST.into()), listens.port())
}

/// The source address of this host's default route, for the address family of `any`. No packet is sent.
fn default_source_address(any: IpAddr) -> Option<IpAddr> {
    // Documentation addresses are unassigned, so only a default route matches them.
    let far: IpAddr = match any {
        IpAddr::V4(_) => Ipv4Addr::new(192, 0, 2, 1).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((far, 9)).ok()?;
    socket.local_addr().ok().map(|own| own.ip())
}

/// The names and addresses under which clients may reach the public API.
fn hosts(addresses: [SocketAddr; 2], public_url: &str) -> Vec<String> {
    let mut hosts = addresses.map(|address| address.ip().to_string()).to_vec();
    hosts.extend(host_of(public_url));
    // Local tools use these, regardless of the listen address.
    hosts.extend(["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()]);
    hosts.sort();
    hosts.dedup();
    hosts
}

/// The host name or address in a URL.
fn host_of(url: &str) -> Option<String> {
    Some(url.parse::<http::Uri>().ok()?.host()?.trim_matches(['[', ']']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_listener_advertises_one_address() {
        let named =
            |listens: &str, rpc: &str| advertised_address(listens.parse().unwrap(), rpc.parse().unwrap()).to_string();
        assert_eq!(named("0.0.0.0:8774", "10.0.0.1"), "10.0.0.1:8774");
        assert_eq!(named("10.0.0.2:443", "10.0.0.1"), "10.0.0.2:443");
        assert_eq!(named("[::]:8774", "10.0.0.1"), "10.0.0.1:8774");
        assert!(!named("0.0.0.0:8774", "fd00::1").contains("fd00"), "an IPv4 listener does not accept IPv6");
        assert!(!named("0.0.0.0:8774", "127.0.0.1").starts_with("0.0.0.0"));
    }
}

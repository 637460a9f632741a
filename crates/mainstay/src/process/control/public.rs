//! The public API of a process: HTTPS, the families, and what they share.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use anyhow::Context;
use api::{Platform, Site};
use config::{Settings, keys};
use identity::{Identity, Passwords, Signer, Vault};
use images::Images;
use nodes::Hosts;
use pki::Role;
use rpc::Target;
use store::Record;
use tokio::net::TcpListener;
use volumes::Volumes;
use world::World;

use super::base::Base;
use super::{Process, client_files, count, seed};
use crate::home::REGION;
use crate::process::renew;
use crate::process::request_metrics::Observer;

/// Threads that hash passwords.
const PASSWORD_THREADS: usize = 2;

/// It, as it is served.
pub(super) struct Public {
    /// Its URL.
    pub(super) url: String,
    /// The image service behind it.
    pub(super) images: Arc<Images>,
    /// Completes when it has ended.
    pub(super) ended: tokio::sync::oneshot::Receiver<()>,
    /// Who may do what.
    pub(super) identity: Arc<Identity>,
}

impl Public {
    /// Serves it until `stop`, also while the view is still being loaded.
    pub(super) async fn start(process: &Process, stop: Arc<tokio::sync::Notify>) -> anyhow::Result<Public> {
        let images = super::open_images(process).await?;
        serve(process, images, stop).await
    }

    /// Sees to what every cell has, once the view is loaded.
    pub(super) async fn settle(&self, process: &Process) -> anyhow::Result<()> {
        seed::seed(process, &self.identity, &process.networks, &self.images).await?;
        client_files::keep(process, self.url.clone())
    }
}

async fn serve(process: &Process, images: Arc<Images>, stop: Arc<tokio::sync::Notify>) -> anyhow::Result<Public> {
    let Process { base, view, networks } = process;
    let Base { world, plan, ring, membership, metrics, settings, .. } = base;
    let listen = plan.home.cell.listen;
    let listener = TcpListener::bind(listen).await.with_context(|| {
        format!("cannot listen on {listen}: is another cell running? (--listen ADDRESS:PORT chooses another address)")
    })?;
    let listens = listener.local_addr()?;
    let address = reached_at(listens, plan.rpc_listen.ip());
    let public_url = plan.public_url.clone().unwrap_or_else(|| format!("https://{address}"));
    let passwords = Passwords::start(PASSWORD_THREADS)?;
    let hanging_on_users = &[servers::keypair::remove_of_user as identity::HangingOnUser];
    let signer = Signer::new(membership.own.to_string(), plan.home.token_key(world, &membership.own));
    let home = plan.home.clone();
    let sealing = (signer, Vault::new(move || home.credentials_key()));
    let identity = Identity::with(world, Arc::clone(view), passwords, sealing, hanging_on_users, settings);
    let identity = identity.with_ledgers(&[&servers::ComputeQuotas, &networks::NetworkQuotas]);
    let platform = Platform {
        world: world.clone(),
        auth: Arc::clone(&identity) as Arc<dyn api::Authenticator>,
        observer: Observer::new(metrics),
        region: REGION.into(),
        public_url: public_url.clone(),
        replays: api::Replays::new(world, view),
    };
    let compute = Arc::new(api_compute::Compute {
        servers: process.servers(),
        hosts: Hosts::new(view, servers::location::has_servers),
        images: Arc::clone(&images),
        networks: networks.clone(),
        volumes: Volumes::new(world, view),
        view: Arc::clone(view),
        world: world.clone(),
        ring: Arc::clone(ring),
        peers: Arc::clone(&membership.peers),
        coordinator: Target::any(Role::Coordinator),
        directory: Arc::clone(&membership.directory),
        identity: Arc::clone(&identity),
    });
    let storage = Arc::new(api_volume::BlockStorage {
        volumes: Volumes::new(world, view),
        servers: process.servers(),
        images: Arc::clone(&images),
        directory: Arc::clone(&membership.directory),
        ring: Arc::clone(ring),
    });
    let directory = Arc::clone(&membership.directory);
    let networking = api_network::Networking { networks: networks.clone(), directory };
    let origins = api::Origins::default();
    let named = origins.clone();
    settings.follow(world, move |settings| named.replace(&settings.get(&keys::API_ORIGINS)));
    let (router, table) = Site::new(&platform)
        .open_to(&origins)
        .nest("/identity", api_identity::discovery(), Arc::clone(&identity))
        .nest("/identity/v3", api_identity::routes(), Arc::clone(&identity))
        .nest("/compute", api_compute::discovery(), Arc::clone(&compute))
        .nest("/compute/v2.1", api_compute::routes(), compute)
        .nest("/image", api_image::routes(), Arc::clone(&images))
        .nest("/network", api_network::routes(), networking)
        .nest("/volume", api_volume::discovery(), Arc::clone(&storage))
        .nest("/volume/v3", api_volume::routes(), storage)
        .nest("/placement", api_placement::routes(), placement::Placement::new(view, &[servers::Server::TABLE]))
        .build();
    plan.home.note_routes(&table)?;
    let (stopped, stopping) = tokio::sync::watch::channel(());
    let router = api_console::router(api_console::Console {
        site: router,
        cell: plan.home.cell.name.clone(),
        public_url: public_url.clone(),
        authority: std::fs::read_to_string(plan.home.path("pki/authority.crt")).context("cannot read the authority")?,
        identity: Arc::clone(&identity),
        servers: process.servers(),
        peers: Arc::clone(&membership.peers),
        coordinator: Target::any(Role::Coordinator),
        directory: Arc::clone(&membership.directory),
        stopping,
        ring: Arc::clone(ring),
        world: world.clone(),
    });
    let tls = public_tls(process, hosts([listens, address], &public_url))?;
    let (ended, api_ended) = tokio::sync::oneshot::channel();
    let (serving, limits) = (world.clone(), limits(world, settings));
    world.spawn("public api", async move {
        let stop = async move {
            stop.notified().await;
            drop(stopped);
        };
        api::serve(listener, tls, router, serving, limits, stop).await;
        let _nobody_waits = ended.send(());
    });
    Ok(Public { url: public_url, images, ended: api_ended, identity })
}

/// How the public API shows itself: with a certificate that is renewed while it runs.
fn public_tls(process: &Process, hosts: Vec<String>) -> anyhow::Result<tokio_rustls::rustls::ServerConfig> {
    let (world, home) = (process.base.world.clone(), process.base.plan.home.clone());
    let issued = move || home.public_certificate(&world, &hosts);
    // Its clients show no certificate: nobody is verified.
    let credentials = rpc::tls::Credentials::new(&issued()?, "")?;
    renew::keep_fresh(&process.base.world, "public API".to_owned(), &credentials, issued);
    Ok(credentials.public_server_config()?)
}

/// What clients of the public API may hold: never so many connections that nothing is left to open files with.
fn limits(world: &World, settings: &Arc<Settings>) -> api::serve::Limits {
    let limits = api::serve::Limits::default();
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = limits.connections.clone();
    settings.follow(world, move |settings| {
        connections.resize(count(settings.get(&keys::API_CONNECTIONS_MAX).min(files / 2)));
    });
    limits
}

/// Where clients on other hosts reach a listener: one on all addresses is named by one of them, which is the one that the cell's
/// processes use, `rpc`, unless they stay on this host.
fn reached_at(listens: SocketAddr, rpc: IpAddr) -> SocketAddr {
    if !listens.ip().is_unspecified() {
        return listens;
    }
    // One on all IPv6 addresses hears IPv4 too, and not the other way round.
    let heard = !rpc.is_loopback() && (listens.is_ipv6() || rpc.is_ipv4());
    let own = if heard { Some(rpc) } else { leaves_from(listens.ip()) };
    SocketAddr::new(own.unwrap_or(Ipv4Addr::LOCALHOST.into()), listens.port())
}

/// The address from which this host reaches far ones; nothing is sent. `any`: of that kind.
fn leaves_from(any: IpAddr) -> Option<IpAddr> {
    // Addresses of documentation: nobody has them, so only a default route leads there.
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
    let url: Option<http::Uri> = public_url.parse().ok();
    hosts.extend(url.and_then(|url| url.host().map(|host| host.trim_matches(['[', ']']).to_owned())));
    // Tools on this host use these, wherever else it listens.
    hosts.extend(["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()]);
    hosts.sort();
    hosts.dedup();
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_all_addresses_is_named_by_one() {
        let named = |listens: &str, rpc: &str| reached_at(listens.parse().unwrap(), rpc.parse().unwrap()).to_string();
        assert_eq!(named("0.0.0.0:8774", "10.0.0.1"), "10.0.0.1:8774");
        assert_eq!(named("10.0.0.2:443", "10.0.0.1"), "10.0.0.2:443");
        assert_eq!(named("[::]:8774", "10.0.0.1"), "10.0.0.1:8774");
        assert!(!named("0.0.0.0:8774", "fd00::1").contains("fd00"), "nobody listens there");
        assert!(!named("0.0.0.0:8774", "127.0.0.1").starts_with("0.0.0.0"));
    }
}

//! The parts that every control process has regardless of its roles: an RPC listener, a liveness session, the name
//! directory, settings, and health and telemetry services.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use config::{Settings, keys};
use diagnostics::Diagnostics;
use diagnostics::spans;
use liveness::Instance;
use liveness::core::WatchFilter;
use names::Listing;
use pki::Role;
use rpc::tls::{Listener, TcpProber, TlsPeers};
use rpc::{Health, Peers, Server, Target};
use telemetry::Ring;
use telemetry::export::Outbox;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use world::World;

use super::Plan;
use super::clock::{self, ProcessClock};
use crate::process::bundle_part::{self, Retention};
use crate::process::certificates::Certificates;
use crate::process::clock_comparison::RejoinClient;
use crate::process::join::{self, JoinServer, Reconnector, RejoinServer};
use crate::process::membership::{self, JoinOptions, Membership};
use crate::process::{RELEASE, format, metrics, otlp, overload, renew};

/// A control process that has joined the cell but has not started its roles.
pub(super) struct Base {
    pub(super) world: World,
    /// The same world on the foreground runtime.
    pub(super) foreground: World,
    pub(super) plan: Plan,
    pub(super) clock: ProcessClock,
    /// Its RPC address.
    pub(super) target: Target,
    pub(super) ring: Arc<Ring>,
    pub(super) metrics: Metrics,
    /// The clients that its limits have refused or delayed.
    pub(super) report: throttle::Report,
    pub(super) outbox: Option<Outbox>,
    pub(super) health: Health,
    /// Its part of a bundle.
    pub(super) diagnostics: Diagnostics,
    pub(super) recorder: Arc<recording::Recorder>,
    pub(super) settings: Arc<Settings>,
    /// The liveness instance, if it is one.
    pub(super) instance: Option<Arc<Instance>>,
    pub(super) membership: Membership,
    pub(super) server: Server,
    /// The services that it already serves.
    pub(super) routes: Routes,
    tls: Arc<TlsPeers>,
    /// Its TLS credentials.
    pub(super) credentials: rpc::tls::Credentials,
    /// Reloads its certificates when a CA is rotated.
    pub(super) certificates: Certificates,
    /// Serves processes whose certificate is not accepted.
    pub(super) rejoin: RejoinServer,
    metrics_at: String,
    pub(super) metrics_tls: metrics::TlsEndpoint,
}

impl Base {
    /// Listens, joins the cell, and discovers the other processes.
    pub(super) async fn start(world: &World, plan: Plan) -> anyhow::Result<Base> {
        let role = plan.certificate_role();
        let own = plan.home.identity(role, &plan.name);
        let dir = bundle_part::control_dir(&plan.home, role, &plan.name);
        let clock = clock::start(world, &plan.home, &format!("{role}-{}", plan.name), &dir)?;
        let world = &clock.guard.world();
        let ring = Ring::new(world, own.to_string());
        let retention = Retention::start(&dir, &ring);
        let credentials = plan.home.credentials(world, role, &plan.name)?;
        let joined = plan.home.depends_on_issuer(role, &plan.name);
        if !joined {
            start_renewal(world, &plan, role, &credentials);
        }
        let certificates = Certificates::start(world, &plan.home, (role, &plan.name), &credentials);
        let metrics = Metrics::default();
        let report = throttle::Report::default();
        ring.measure(&metrics);
        let health = Health::new(world, RELEASE, plan.parts().map(|role| role.to_string()).collect());
        let outbox = otlp::start(world, &metrics, &health, &plan.telemetry)?;
        outbox.iter().for_each(|outbox| ring.export(outbox.clone()));
        let tls = TlsPeers::new(world, own.clone(), &credentials)?;

        // Health and liveness requests are served before any other service is ready.
        let (metrics_at, metrics_tls) = metrics::serve(world, &metrics, &plan.telemetry, plan.rpc_listen.ip()).await?;
        let metrics_at = metrics_at.to_string();
        health.metrics_at(metrics_at.clone());
        crate::process::bootstrap_file::report_problems(&plan.home, &health);
        crate::process::expiry::report_own(&health, &credentials);
        crate::process::expiry::report_authority(&health, &credentials);
        overload::publish_limits(world, &report, &health, &metrics);
        let settings = Settings::new(plan.config_scopes());
        plan.logs.follow(world, &settings);
        metrics::describe_release(&metrics, &settings);
        join::refuse_removed(world, &settings, &credentials);
        let rejoin = RejoinServer::new(&ring, &own);
        let rejoin_endpoint = rejoin.create_endpoint(&plan.home, &metrics, &credentials, &certificates);
        let instance = plan.has(Role::Liveness).then(|| start_instance(world, &plan, &own, &tls, &ring, &settings));
        let routes = Routes::new(health.service()).add_service(telemetry::service::service(&ring));
        let listener = Listener::bind(plan.rpc_listen).await?;
        let address = listener.address();
        let diagnostics = retention.part(&ring, address, (&health, &settings), true);
        let recorder = recording::Recorder::start(
            world,
            Some(dir.join(bundle_part::RECORDINGS)),
            replay::subject_name,
            &records::REDACTOR,
        );
        diagnostics.add(Arc::new(bundle::RecordingFiles(Arc::clone(&recorder))));
        let routes = routes.add_service(certificates.service()).add_service(diagnostics.service());
        let routes = routes.add_service(crate::process::host_power::service());
        let routes = routes.add_service(crate::process::host_task::service());
        let routes = instance.iter().fold(routes, |routes, instance| routes.add_service(instance.service()));
        let server = Server::starting(&ring, &metrics, rpc::Limits::default(), routes.clone().prepare());
        server.calls().report_to(&report);
        membership::bound_calls(world, &settings, &server);
        membership::stamp(&server, &settings);
        listener.with_rejoin(rejoin_endpoint).serve(world, server.clone(), &credentials)?;
        if instance.is_some() {
            tls.serve_here(Role::Liveness, &server);
        }
        let membership = membership::join(JoinOptions {
            world,
            ring: &ring,
            own,
            roles: plan.parts().collect(),
            address,
            zone: plan.zone.clone(),
            machine: membership::machine(),
            tls: &tls,
            bootstrap: plan.bootstrap.clone(),
            watch: WatchFilter::All,
            settings: &settings,
        });
        let metrics_tls =
            metrics_tls.serve(world, &plan.home, (&credentials, &certificates), &settings, &membership)?;
        format::follow(world, &settings, &server, &membership, (!plan.uses_store()).then(|| plan.home.clone()));
        let reconnector = Reconnector {
            home: plan.home.clone(),
            client: RejoinClient {
                ring: Arc::clone(&ring),
                cell: plan.home.cell.name.clone(),
                credentials: credentials.clone(),
            },
            membership: membership.clone(),
            certificates: certificates.clone(),
            bootstrap: plan.bootstrap.clone(),
            clocks: rejoin.clocks.clone(),
        };
        reconnector.start();
        if instance.is_none() {
            membership.found().await?;
        }
        if plan.has(Role::Coordinator) {
            spans::fetch_from_peers(&retention.failed, &ring, &membership.peers, &membership.directory);
        }
        // Only these roles expire anything.
        if plan.has(Role::Api) || plan.has(Role::Coordinator) {
            let check = operator::clock::ClockCheck {
                guard: clock.guard.clone(),
                is_new: clock.is_new && plan.home.is_member(role, &plan.name),
                own: membership.own.clone(),
                ring: Arc::clone(&ring),
                peers: Arc::clone(&membership.peers),
                directory: Arc::clone(&membership.directory),
            };
            check.start(&health);
        }
        membership::report_load(world, &membership, &server);
        membership::remember_instances(world, &plan.home, &membership, address);
        if joined {
            join::start_renewal(
                world,
                &plan.home,
                (role, &plan.name),
                &ring,
                &membership,
                (&credentials, &certificates),
            );
        }
        let target = Target { role, name: plan.name.clone(), endpoint: address.to_string() };
        let base = Base {
            world: world.clone(),
            foreground: crate::process::runtime::world_on(&plan.foreground, world),
            plan,
            clock,
            target,
            ring,
            metrics,
            report,
            outbox,
            health,
            diagnostics,
            recorder,
            settings,
            instance,
            membership,
            server,
            routes,
            tls,
            credentials,
            certificates,
            rejoin,
            metrics_at,
            metrics_tls,
        };
        base.start_dns().await?;
        Ok(base)
    }

    /// Starts the DNS server for the cell's names, if configured.
    async fn start_dns(&self) -> anyhow::Result<()> {
        let at = if self.plan.has(Role::Names) { self.plan.dns_listen.as_slice() } else { &[] };
        for address in at {
            let listener = dns::Listener::bind(*address).await?;
            let (directory, settings) = (Arc::clone(&self.membership.directory), Arc::clone(&self.settings));
            let ttl = move || settings.get(&keys::DNS_TTL);
            let served = listener.serve(&self.world, &self.plan.home.cell.name, directory, ttl);
            served.context("cannot answer names over DNS")?;
        }
        Ok(())
    }

    /// Routes calls to this process's own roles in-process.
    pub(super) fn serve_here(&self) {
        for served in Role::ALL.into_iter().filter(|served| self.plan.has(*served)) {
            self.tls.serve_here(served, &self.server);
        }
    }

    /// Starts accepting join requests at `listen`.
    pub(super) async fn accept_joins(&self, listen: SocketAddr, join_server: &JoinServer) -> anyhow::Result<()> {
        let home = &self.plan.home;
        let at = join::start(
            &self.world,
            home,
            listen,
            join_server,
            (&self.ring, &self.metrics),
            &self.settings,
            &self.certificates,
        )
        .await?;
        tracing::info!(%at, "accepting join requests");
        if !at.ip().is_loopback() && self.plan.rpc_listen.ip().is_loopback() {
            tracing::warn!(
                at = %self.target.endpoint,
                "this process listens for RPC on loopback, where hosts that join do not reach it: set --rpc-listen"
            );
        }
        Ok(())
    }

    /// Advertises that this process accepts calls. `api` is the URL of its public API, if any.
    pub(super) fn announce(&self, api: Option<&str>) -> anyhow::Result<()> {
        self.plan.home.note_process(&self.target, self.plan.parts())?;
        self.health.serving();
        let metrics = Some((Listing::METRICS, self.metrics_at.clone()));
        let https = api.and_then(|url| url.strip_prefix("https://")).map(|at| (Listing::HTTPS, at.to_owned()));
        let holds = self.plan.uses_store() && self.plan.home.holds_authority();
        let authority = holds.then(|| (join::AUTHORITY, self.target.endpoint.clone()));
        self.membership.serving(metrics.into_iter().chain(https).chain(authority));
        Ok(())
    }
}

/// The liveness instance of this process.
fn start_instance(
    world: &World,
    plan: &Plan,
    own: &pki::Identity,
    tls: &Arc<TlsPeers>,
    ring: &Arc<Ring>,
    settings: &Arc<Settings>,
) -> Arc<Instance> {
    let options = liveness::Options {
        own: own.clone(),
        settings: liveness::core::Settings::default(),
        peers: Arc::clone(tls) as Arc<dyn Peers>,
        prober: Arc::new(TcpProber::new(world)),
        ring: Arc::clone(ring),
        bootstrap: plan.bootstrap.clone(),
    };
    let instance = Instance::start(world, options);
    let updated = Arc::clone(&instance);
    settings.follow(world, move |settings| {
        let grace = settings.get(&keys::LIVENESS_GRACE);
        updated.set(liveness::core::Settings { grace, ..updated.settings() });
    });
    instance
}

/// Renews this process's certificate while it runs.
fn start_renewal(world: &World, plan: &Plan, role: Role, credentials: &rpc::tls::Credentials) {
    let (own, home, name) = (world.clone(), plan.home.clone(), plan.name.clone());
    renew::start_renewal(world, format!("{role}/{name}"), credentials, move || {
        home.issued(&own, role, &name, Duration::ZERO)
    });
}

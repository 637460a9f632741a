//! Load balancers: the time to the first response, changes under load, failover, memory, and throughput compared with a
//! bare HAProxy, with and without TLS.
//!
//! Clients and members are in this process's namespace, on the external network, so no guest takes CPU time. Each
//! balancer has a floating IP. The baseline is HAProxy with one thread, in the balancer's namespace and thus on the same
//! path; the benchmark `packets` measures that path. A second cell, with etcd and NATS, loses hosts.

mod bare;
mod certificate;
mod host_loss;
mod traffic;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use http::Method;
use serde_json::{Value, json};

use self::bare::{BARE_PORT, BARE_TLS_PORT, BRIDGE, BareHaproxy, Bridge, HOST};
use self::traffic::{Client, Endpoint, Load, Pattern};
use super::real_server::{PAUSE, Server};
use crate::api::{Admin, text};
use crate::cell::{Cell, Plan};
use crate::stats::median;
use crate::table::{Aim, Row};
use crate::{Settings, probe};

const API: &str = "/load-balancer/v2/lbaas";
const TLS_PORT: u16 = 443;
const PATTERNS: [Pattern; 3] = [Pattern::Requests, Pattern::Connections, Pattern::Downloads];
const ROUNDS: usize = 5;
const CHANGES: usize = 10;
const SPAN: Duration = Duration::from_secs(2);
const WITHIN: Duration = Duration::from_secs(60);

/// A load balancer with an HTTP listener on port 80.
struct Balancer {
    id: String,
    pool: String,
    /// At its floating IP.
    address: SocketAddr,
}

/// The administrator's connection, the subnet of the VIPs, and the external network.
struct Site {
    api: Server,
    subnet: String,
    external: String,
}

impl Site {
    async fn new(cell: &Cell) -> anyhow::Result<Site> {
        cell.run(&["config", "set", "network.physnets", &format!("bench:{BRIDGE}")]).await?;
        let mut api = Server::connected(&mut Admin::of(cell).await?).await?;
        let mut create = async |kind: &str, body: Value| -> anyhow::Result<String> {
            let created = api.ask(Method::POST, &format!("/network/v2.0/{kind}s"), &json!({ kind: body })).await?;
            text(&created, &format!("/{kind}/id"))
        };
        let flat =
            json!({ "router:external": true, "provider:network_type": "flat", "provider:physical_network": "bench" });
        let (external, network) = (create("network", flat).await?, create("network", json!({ "name": "web" })).await?);
        let public = json!({
            "network_id": external, "ip_version": 4, "cidr": "203.0.113.0/24", "gateway_ip": HOST, "enable_dhcp": false,
        });
        create("subnet", public).await?;
        let subnet =
            create("subnet", json!({ "network_id": network, "ip_version": 4, "cidr": "10.47.0.0/24" })).await?;
        let router = create("router", json!({ "external_gateway_info": { "network_id": external } })).await?;
        let path = format!("/network/v2.0/routers/{router}/add_router_interface");
        api.ask(Method::PUT, &path, &json!({ "subnet_id": subnet })).await?;
        Ok(Site { api, subnet, external })
    }

    async fn create(&mut self, member: u16) -> anyhow::Result<Balancer> {
        let members = [json!({ "address": HOST, "protocol_port": member })];
        let pool = json!({ "name": "web", "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN", "members": members });
        let listener = json!({ "protocol": "HTTP", "protocol_port": 80, "default_pool": pool });
        let body = json!({ "loadbalancer": { "vip_subnet_id": self.subnet, "listeners": [listener] } });
        let created = self.api.ask(Method::POST, &format!("{API}/loadbalancers"), &body).await?;
        let port = text(&created, "/loadbalancer/vip_port_id")?;
        let floating = json!({ "floatingip": { "floating_network_id": self.external, "port_id": port } });
        let floating = self.api.ask(Method::POST, "/network/v2.0/floatingips", &floating).await?;
        Ok(Balancer {
            id: text(&created, "/loadbalancer/id")?,
            pool: text(&created, "/loadbalancer/pools/0/id")?,
            address: SocketAddr::new(text(&floating, "/floatingip/floating_ip_address")?.parse()?, 80),
        })
    }

    async fn add_tls_listener(&mut self, balancer: &Balancer, certificate: &Path) -> anyhow::Result<()> {
        let secret = json!({ "payload": std::fs::read_to_string(certificate)?, "payload_content_type": "text/plain" });
        let secret = self.api.ask(Method::POST, "/key-manager/v1/secrets", &secret).await?;
        let listener = json!({
            "loadbalancer_id": balancer.id, "protocol": "TERMINATED_HTTPS", "protocol_port": TLS_PORT,
            "default_pool_id": balancer.pool, "default_tls_container_ref": secret["secret_ref"],
        });
        self.api.ask(Method::POST, &format!("{API}/listeners"), &json!({ "listener": listener })).await?;
        self.await_active(balancer).await
    }

    async fn await_active(&mut self, balancer: &Balancer) -> anyhow::Result<()> {
        let (path, begun) = (format!("{API}/loadbalancers/{}", balancer.id), Instant::now());
        loop {
            let shown = self.api.ask(Method::GET, &path, &Value::Null).await?;
            let status = text(&shown, "/loadbalancer/provisioning_status")?;
            if status == "ACTIVE" {
                return Ok(());
            }
            ensure!(status != "ERROR" && begun.elapsed() < WITHIN, "the load balancer is not ACTIVE: {shown}");
            tokio::time::sleep(PAUSE).await;
        }
    }
}

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    ensure!(settings.inside, "this benchmark needs its own network namespace: run it as root");
    let _bridge = Bridge::create()?;
    let members = [traffic::serve(HOST)?, traffic::serve(HOST)?];
    let cell = Cell::settled(settings, Plan::qemu(2)).await?;
    let mut site = Site::new(&cell).await?;
    let (mut balancers, mut seconds) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        let balancer = site.create(members[0]).await?;
        await_response(balancer.address).await?;
        seconds.push(begun.elapsed().as_secs_f64());
        site.await_active(&balancer).await?;
        balancers.push(balancer);
    }
    let mut rows = vec![
        Row::new("a load balancer, from its request to its first response", median(&seconds), "s")
            .aim(Aim::AtMost(1.0))
            .against(format!("the first on its network: {:.2} s", seconds[0])),
        memory(&cell)?,
    ];
    let certificate = certificate::create(&settings.dir)?;
    let bare = BareHaproxy::start(&settings.dir, &balancers[0].id, members[0], certificate.path())?;
    let baseline = SocketAddr::new(balancers[0].address.ip(), BARE_PORT);
    await_response(baseline).await?;
    for pattern in PATTERNS {
        rows.push(throughput(pattern, &balancers[0].address.into(), &baseline.into()).await?);
    }
    // The other binary may lack TLS.
    if settings.against_binary.is_none() {
        site.add_tls_listener(&balancers[0], certificate.path()).await?;
        let tls = certificate::configure_client(certificate.path())?;
        let at = |port| Endpoint { address: SocketAddr::new(baseline.ip(), port), tls: Some(Arc::clone(&tls)) };
        for pattern in PATTERNS {
            rows.push(throughput(pattern, &at(TLS_PORT), &at(BARE_TLS_PORT)).await?);
        }
    }
    drop(bare);
    rows.push(changes(&mut site, &balancers[0], members).await?);
    rows.push(failover(&mut site, &balancers[0]).await?);
    cell.end().await?;
    // All cells on several hosts of one process have the same binary.
    if settings.against_binary.is_none() {
        let (binary, dir) = (settings.binary.clone(), settings.dir.clone());
        rows.extend(tokio::task::spawn_blocking(move || host_loss::measure(&binary, &dir)).await??);
    }
    Ok(rows)
}

async fn await_response(address: SocketAddr) -> anyhow::Result<()> {
    let begun = Instant::now();
    while let Err(error) = Client::probe(address) {
        ensure!(begun.elapsed() < WITHIN, "{address} does not respond: {error}");
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

fn memory(cell: &Cell) -> anyhow::Result<Row> {
    let pids: Vec<u32> = cell.agents().iter().flat_map(|agent| probe::children(*agent, "haproxy")).collect();
    let resident = probe::resident(*pids.first().context("no agent has started HAProxy")?)?;
    let bytes = pids.into_iter().map(probe::memory).sum::<anyhow::Result<u64>>()?;
    let row = Row::new("memory of an idle load balancer", bytes as f64 / ROUNDS as f64 / 1e6, "MB");
    let method = format!("PSS, among {ROUNDS}; with all shared libraries {:.1} MB", resident as f64 / 1e6);
    Ok(row.aim(Aim::AtMost(15.0)).against(method))
}

async fn throughput(pattern: Pattern, vip: &Endpoint, bare: &Endpoint) -> anyhow::Result<Row> {
    let (what, unit, clients) = match pattern {
        Pattern::Requests => ("small requests on open connections", "/s", 16),
        Pattern::Connections => ("small requests on new connections", "/s", 4),
        Pattern::Downloads => ("downloads", "MiB/s", 2),
    };
    let (mut ours, mut peers) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        for (endpoint, rates) in [(vip, &mut ours), (bare, &mut peers)] {
            let load = Load::start(endpoint, pattern, clients);
            tokio::time::sleep(SPAN).await;
            let outcome = load.stop();
            ensure!(outcome.failures == 0, "{} requests to {} have failed", outcome.failures, endpoint.address);
            rates.push(outcome.responses as f64 / outcome.seconds);
        }
    }
    let tls = if vip.tls.is_some() { " with TLS" } else { "" };
    let row = Row::new(format!("through a load balancer{tls}: {what}"), median(&ours), unit);
    Ok(row.aim(Aim::OfPeer(0.9)).peer(&ours, &peers).against("bare HAProxy on the same path"))
}

async fn changes(site: &mut Site, balancer: &Balancer, ports: [u16; 2]) -> anyhow::Result<Row> {
    let loads =
        [Pattern::Requests, Pattern::Connections].map(|pattern| Load::start(&balancer.address.into(), pattern, 2));
    let begun = Instant::now();
    for change in 1..=CHANGES {
        let members = json!({ "members": [{ "address": HOST, "protocol_port": ports[change % 2] }] });
        site.api.ask(Method::PUT, &format!("{API}/pools/{}/members", balancer.pool), &members).await?;
        site.await_active(balancer).await?;
    }
    let each = begun.elapsed().as_secs_f64() / CHANGES as f64;
    let [open, new] = loads.map(Load::stop);
    let failures = (open.failures + new.failures) as f64;
    let row = Row::new(format!("requests that fail in {CHANGES} changes of members"), failures, "requests");
    Ok(row.aim(Aim::AtMost(0.0)).against(format!("of {}; {each:.2} s per change", open.responses + new.responses)))
}

async fn failover(site: &mut Site, balancer: &Balancer) -> anyhow::Result<Row> {
    let mut outages = Vec::new();
    for _ in 0..ROUNDS {
        let load = Load::start_probes(balancer.address);
        site.api.ask(Method::PUT, &format!("{API}/loadbalancers/{}/failover", balancer.id), &Value::Null).await?;
        site.await_active(balancer).await?;
        await_response(balancer.address).await?;
        tokio::time::sleep(SPAN / 4).await;
        outages.push(load.stop().longest_gap.as_secs_f64());
    }
    Ok(Row::new("the outage in a requested failover", median(&outages), "s"))
}

//! A client that creates, changes, fails over and deletes load balancers, without waiting for earlier changes.
//!
//! The invariants judge the result. The sweep sends the same requests.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use balancers::tls::{Content, ListenerTlsUpdate, PoolTlsUpdate};
use balancers::{
    Algorithm, Attributes, Balancer, BalancerError, BalancerId, ListenerProtocol, ListenerUpdate, MemberUpdate,
    MonitorType, MonitorUpdate, NewBalancer, NewListener, NewMember, NewMonitor, NewPool, PoolProtocol, PoolRef,
    Request,
};
use networks::{Requester, Subnet};

use super::{Storm, client, rng_for};
use crate::cell::{Answer, Cell, PROJECT};
use crate::invariants::balancing::stored;

/// One in this many storms has such a client.
const STORMS: u64 = 2;
/// The range of the pause between two requests, in microseconds.
const PAUSE_US: (u64, u64) = (1_000, 900_000);
/// The most load balancers that it creates at a time.
const BALANCERS_MAX: usize = 3;

/// Sends requests until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if !cell.exec.seed().is_multiple_of(STORMS) {
        return;
    }
    let mut rng = rng_for(cell, "balancers");
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        let (known, draw, is_dual) = (stored::<Balancer>(cell), rng.below(100), rng.chance(1, 2));
        let request = if known.is_empty() || (draw < 20 && known.len() < BALANCERS_MAX) {
            creation(cell, is_dual)
        } else {
            let balancer = rng.pick(&known);
            match draw {
                0..50 => member_change(cell, balancer, is_dual),
                50..70 => Some(replace_certificates(balancer, draw % 3..4)),
                70..85 => Some(Request::Failover(balancer.id)),
                _ => Some(deletion(balancer.id)),
            }
        };
        send(cell, request).await;
    }
}

/// A member on the IPv4 subnet of the shared network. `is_dual` adds one on its IPv6 subnet, which needs a further port.
fn members(cell: &Cell, is_dual: bool) -> Vec<NewMember> {
    let member = |subnet: Subnet| {
        let address: IpAddr = subnet.cidr.hosts().nth(5)?;
        let member = NewMember {
            address,
            address_text: None,
            port: 8080,
            subnet: Some(subnet.id),
            settings: MemberUpdate::default(),
        };
        (is_dual || address.is_ipv4()).then_some(member)
    };
    list_usable_subnets(cell).filter_map(member).collect()
}

fn list_usable_subnets(cell: &Cell) -> impl Iterator<Item = Subnet> {
    stored::<Subnet>(cell).into_iter().filter(|subnet| subnet.cidr.to_string() != super::qos::EXTERNAL_RANGE)
}

/// Creates a load balancer with a listener, a pool and monitored members. `None` until the cell has its network.
pub(crate) fn creation(cell: &Cell, is_dual: bool) -> Option<Request> {
    let subnet = list_usable_subnets(cell).find(|subnet| subnet.ip_version() == 4)?;
    let checks = MonitorUpdate { delay: Some(5), timeout: Some(3), max_retries: Some(1), ..<_>::default() };
    let pool = NewPool {
        attributes: Attributes::default(),
        protocol: PoolProtocol::Tcp,
        algorithm: Algorithm::RoundRobin,
        persistence: None,
        tls: PoolTlsUpdate::default(),
        monitor: Some(NewMonitor { kind: MonitorType::Tcp, settings: checks }),
        members: members(cell, is_dual),
    };
    let settings = ListenerUpdate { default_pool: Some(Some(PoolRef::New(Box::new(pool)))), ..<_>::default() };
    let listener = NewListener { protocol: ListenerProtocol::Tcp, port: 80, settings, policies: Vec::new() };
    let new = NewBalancer { vip_subnet: Some(subnet.id), listeners: vec![listener], ..NewBalancer::default() };
    Some(Request::CreateBalancer(new))
}

/// Replaces the members. `None` while the load balancer is being deleted.
pub(crate) fn member_change(cell: &Cell, balancer: &Balancer, is_dual: bool) -> Option<Request> {
    Some(Request::SetMembers {
        pool: balancer.pools.first()?.id,
        members: members(cell, is_dual),
        additive_only: false,
    })
}

/// Sets the certificates of its HTTPS listener, which it creates if needed.
pub(crate) fn replace_certificates(balancer: &Balancer, numbers: Range<u64>) -> Request {
    let sni = Some(numbers.map(|number| number.to_string()).collect());
    let settings = ListenerUpdate { tls: ListenerTlsUpdate { sni, ..<_>::default() }, ..<_>::default() };
    let protocol = ListenerProtocol::TerminatedHttps;
    match balancer.listeners.iter().find(|listener| listener.protocol == protocol) {
        Some(listener) => Request::UpdateListener(listener.id, settings),
        None => {
            Request::CreateListener(balancer.id, NewListener { protocol, port: 443, settings, policies: Vec::new() })
        }
    }
}

/// The content of a reference. Only real nodes and the API parse it.
fn read_reference(reference: &str) -> Arc<Content> {
    Arc::new(Content {
        public_pem: format!("certificate {reference} "),
        key_pem: Some(format!("key {reference}")),
        ..Content::default()
    })
}

/// Deletes a load balancer with all its objects.
pub(crate) fn deletion(id: BalancerId) -> Request {
    Request::DeleteBalancer { id, cascade: true }
}

/// Sends a request as the tenant, or a failover as an administrator.
pub(crate) async fn send(cell: &Cell, request: Option<Request>) {
    let Some(request) = request else { return };
    let admin = matches!(request, Request::Failover(_));
    let requester = Requester { project: PROJECT.parse().expect("a plain word is an id"), admin };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let cx = client::cx(&control, "req-balancer");
            let result = Box::pin(control.balancers.change(&cx, &requester, &request)).await;
            let Err(BalancerError::Unresolved(unresolved)) = result else { return result };
            let contents = unresolved.lookups.iter().map(|it| (it.clone(), read_reference(&it.reference))).collect();
            Box::pin(control.balancers.change_resolved(&cx, &requester, &request, &contents)).await
        })
    });
    let outcome = match answer.await {
        Answer::Received(Ok(accepted)) => {
            format!("generation {} of {}", accepted.tree.balancer.generation, accepted.tree.balancer.id)
        }
        Answer::Received(Err(error)) => error.to_string(),
        Answer::Down | Answer::Broken => "no answer".to_owned(),
    };
    cell.exec.note("client", "load balancer", &outcome);
}

//! An administrator who routes the shared network to an external one, changes the rules of QoS policies, and assigns them
//! to ports, networks, floating IPs and the gateway, regardless of other activity on those.
//!
//! The invariants judge the rules that nodes have.

use std::sync::Arc;

use networks::floating::forwarding::{self, NewForwarding, PortMapping};
use networks::floating::{self, NewFloatingIp, TargetRequest};
use networks::network::{self, NewNetwork};
use networks::qos::{self, QosAction, QosRule};
use networks::router::{self, GatewayRequest, Interface, NewRouter};
use networks::subnet::{self, NewSubnet, Range};
use networks::{
    FloatingIp, Holder, NetError, Network, Networks, Plan, Port, QosPolicy, Requester, Router, RuleDirection, Subnet,
    port,
};
use store::Record;

use super::{Storm, rng_for};
use crate::cell::{Answer, PROJECT};
use crate::rng::Rng;

/// The subnet of the external network, which other clients cannot use.
pub(super) const EXTERNAL_RANGE: &str = "203.0.113.0/24";
/// One in this many storms has such a client. None of them has the client of trunks, which uses any network.
const STORMS: u64 = 6;
/// The range of the pause between two requests, in microseconds.
const PAUSE_US: (u64, u64) = (1_000, 60_000);
/// The number of policies, and of floating IPs, that it maintains.
const COUNT: usize = 3;

/// Sends requests until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if cell.exec.seed() % STORMS != 1 {
        return;
    }
    let mut rng = rng_for(cell, "qos");
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        let seed = rng.draw();
        let answer = cell.ask(move |control| {
            Box::pin(async move {
                let requester = Requester { project: PROJECT.parse().expect("a plain word is an id"), admin: true };
                let networks = Networks::new(control.ring.world(), Arc::clone(control.servers.view()));
                networks.decide(&requester, |plan| take_step(plan, &mut Rng::new(seed, "request"))).await
            })
        });
        let outcome = match answer.await {
            Answer::Received(Ok(())) => "accepted".to_owned(),
            Answer::Received(Err(error)) => error.to_string(),
            Answer::Down | Answer::Broken => "no answer".to_owned(),
        };
        cell.exec.note("client", "qos", &outcome);
    }
}

fn list<R: Record>(plan: &Plan<'_>) -> Vec<R> {
    plan.reader().all::<R>().flatten().map(|(record, _)| record).collect()
}

/// Creates the first missing resource, or else changes one.
fn take_step(plan: &mut Plan<'_>, rng: &mut Rng) -> Result<(), NetError> {
    let range = EXTERNAL_RANGE.parse().expect("it is a CIDR");
    let subnets = list::<Subnet>(plan);
    let Some(inner) = subnets.iter().find(|it| it.ip_version() == 4 && it.cidr != range) else { return Ok(()) };
    let Some(external) = list::<Network>(plan).into_iter().find(|network| network.external) else {
        return network::create(plan, NewNetwork { external: true, ..NewNetwork::default() }).map(drop);
    };
    if subnets.iter().all(|subnet| subnet.network != external.id) {
        return subnet::create(plan, NewSubnet::minimal(external.id, Range::Own(range))).map(drop);
    }
    let Some(router) = list::<Router>(plan).pop() else {
        let gateway = Some(GatewayRequest::on(external.id));
        return router::create(plan, NewRouter { gateway, ..NewRouter::default() }).map(drop);
    };
    if !list::<Port>(plan).iter().any(|port| matches!(port.holder, Holder::Router(_))) {
        router::add_interface(plan, router.id, Interface::Subnet(inner.id)).map(drop)
    } else if list::<QosPolicy>(plan).len() < COUNT {
        qos::create(plan, None, qos::Change::default()).map(drop)
    } else if list::<FloatingIp>(plan).len() < COUNT {
        floating::create(plan, NewFloatingIp::of(external.id)).map(drop)
    } else {
        change(plan, rng, &router)
    }
}

fn change(plan: &mut Plan<'_>, rng: &mut Rng, router: &Router) -> Result<(), NetError> {
    let policy = rng.pick(&list::<QosPolicy>(plan)).clone();
    let qos_policy = Some(rng.chance(3, 4).then_some(policy.id));
    let ip = rng.pick(&list::<FloatingIp>(plan)).clone();
    let mut ports = list::<Port>(plan);
    ports.retain(|port| port.server().is_some() || port.balancer().is_some());
    let target = (!ports.is_empty()).then(|| TargetRequest { port: rng.pick(&ports).id, fixed: None });
    match (rng.below(16), target) {
        (0, _) => qos::delete(plan, policy.id),
        (1..3, _) => {
            let id = rng.pick(&list::<Network>(plan)).id;
            network::update(plan, id, network::Change { qos_policy, ..<_>::default() }).map(drop)
        }
        (3, _) => {
            let gateway = Some(Some(GatewayRequest { qos_policy, ..GatewayRequest::on(ip.network) }));
            router::update(plan, router.id, router::Change { gateway, ..<_>::default() }).map(drop)
        }
        (4..6, _) => floating::update(plan, ip.id, floating::Change { qos_policy, ..<_>::default() }).map(drop),
        (6..9, _) => {
            floating::update(plan, ip.id, floating::Change { target: Some(target), ..<_>::default() }).map(drop)
        }
        (9, Some(target)) => {
            let ports = PortMapping::decode(false, (22, 22), (22, 22)).expect("they are valid");
            forwarding::create(plan, ip.id, NewForwarding { target, ports, description: String::new() }).map(drop)
        }
        (10, Some(target)) => port::update(plan, target.port, port::Change { qos_policy, ..<_>::default() }).map(drop),
        _ => change_rule(plan, rng, &policy),
    }
}

/// A policy has at most one rule: an egress limit.
fn change_rule(plan: &mut Plan<'_>, rng: &mut Rng, policy: &QosPolicy) -> Result<(), NetError> {
    let max_kbps = 1 + u32::try_from(rng.below(1_000_000)).expect("it is small");
    let action = QosAction::BandwidthLimit { direction: RuleDirection::Egress, max_kbps, max_burst_kbits: 0 };
    match policy.rules.first() {
        None => qos::add_rule(plan, policy.id, action).map(drop),
        Some(rule) if rng.chance(1, 6) => qos::delete_rule(plan, policy.id, rule.id),
        Some(rule) => qos::update_rule(plan, policy.id, QosRule { id: rule.id, action }),
    }
}

//! Checks the oracle for port forwardings, from outside and from the cell's own guests.

use std::net::IpAddr;
use std::sync::Arc;

use networks::floating::forwarding::{self, NewForwarding, PortMapping};
use networks::floating::{self, FloatingIp, NewFloatingIp, TargetRequest};
use networks::reach::{self, Reach, Traffic};
use networks::router::GatewayRequest;
use networks::{Requester, network, router, subnet};

use super::cell::{Probe, ranged};
use super::*;
use crate::tests::physical::{BRIDGE, Physical};

/// The source address of the upstream router.
const UPSTREAM: [u8; 4] = [203, 0, 113, 1];

#[test]
fn forwarded_packets_match_the_reachability_oracle() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = world::os::OsHost::world(runtime.handle().clone(), Path::new("/nonexistent"));
    let (mut passed, mut stopped) = (0, 0);
    for seed in 1..3 {
        let cell = runtime.block_on(Cell::draw(&world, seed));
        let ip = runtime.block_on(forward_to_all(&cell));
        let Some(first) = ip.forwardings.first() else { continue };
        let hosts = Hosts::new("rf", &FURTHER[..cell.hosts - 1]);
        let upstream = Physical::new(&hosts, &(0..cell.hosts).collect::<Vec<_>>());
        let mut states: Vec<_> = (0..cell.hosts).map(|host| runtime.block_on(cell.on(host))).collect();
        let with_first =
            states.iter().flatten().find(|state| state.ports.iter().any(|port| port.id == first.target.port));
        let dedicated = states
            .iter()
            .flatten()
            .find(|state| state.remote.routers.values().any(|router| router.state.value.gateway_network.is_some()));
        let gateway_node =
            dedicated.or(with_first).unwrap().remote.routers.values().next().unwrap().state.value.node_index;
        let mut guests = BTreeMap::new();
        for (host, states) in states.iter_mut().enumerate() {
            for state in states {
                for router in state.remote.routers.values_mut() {
                    let gateway = Arc::make_mut(&mut router.state.value).gateway.as_mut().unwrap();
                    (gateway.bridge, gateway.gateway_node) = (Some(BRIDGE.to_owned()), gateway_node);
                }
                hosts.ensure(host, state).unwrap();
                for port in &state.ports {
                    guests.insert(port.id, started(hosts.lab(host), state, port));
                }
            }
        }
        let probes = runtime.block_on(probes(&cell, &ip));
        let count = probes.iter().filter(|probe| probe.expected).count();
        (passed, stopped) = (passed + count, stopped + probes.len() - count);
        std::thread::scope(|all| {
            for probe in &probes {
                let guest = guests.get(&probe.from).unwrap_or(&upstream.0);
                all.spawn(move || probe.check(guest, seed));
            }
        });
    }
    assert!(passed > 5 && stopped > 5, "too little variety: {passed} passed, {stopped} did not");
}

/// Gives the router a gateway, and forwards ports of one floating IP to each port behind it: TCP `1000 + n` to 80, and
/// UDP `2000 + 2n` and the next to 80 and 81.
async fn forward_to_all(cell: &Cell) -> FloatingIp {
    let (cloud, admin) = (&cell.cloud, Requester { project: "acme".parse().unwrap(), admin: true });
    let new = network::NewNetwork { external: true, ..Default::default() };
    let external = cloud.decide(&admin, |plan| network::create(plan, new.clone())).await.unwrap();
    cloud.decide(&admin, |plan| subnet::create(plan, ranged(&external, "203.0.113.0/24"))).await.unwrap();
    let id = cloud.read(|reader| Ok(reader.all::<networks::Router>().next().unwrap()?.0.id)).await.unwrap();
    let gateway = Some(Some(GatewayRequest::on(external.id)));
    let change = router::Change { gateway, ..Default::default() };
    cloud.decide(&admin, |plan| router::update(plan, id, change.clone())).await.unwrap();
    let ip = cloud.decide(&admin, |plan| floating::create(plan, NewFloatingIp::of(external.id))).await.unwrap().id;
    for (number, port) in (0_u32..).zip(&cell.ports) {
        let (tcp, udp) = (1000 + number, 2000 + 2 * number);
        for ports in
            [PortMapping::decode(false, (tcp, tcp), (80, 80)), PortMapping::decode(true, (udp, udp + 1), (80, 81))]
        {
            let target = TargetRequest { port: port.id, fixed: None };
            let new = NewForwarding { target, ports: ports.unwrap(), description: String::new() };
            let created = cloud.decide(&admin, |plan| forwarding::create(plan, ip, new.clone())).await;
            // The port's subnet may have no router interface.
            assert!(matches!(created, Ok(_) | Err(networks::NetError::Routing(_))), "{created:?}");
        }
    }
    cloud.read(|reader| Ok(reader.get::<FloatingIp>(&ip)?.unwrap().0)).await.unwrap()
}

/// The probes from each port, and from outside. The floating IP's own port stands for the latter.
async fn probes(cell: &Cell, ip: &FloatingIp) -> Vec<Probe> {
    let to = IpAddr::V4(ip.address);
    let result = cell.cloud.read(|reader| {
        let mut probes = Vec::new();
        for traffic in (1000..1005).map(Traffic::Tcp).chain((2000..2008).map(Traffic::Udp)) {
            let answer = reach::ask_inbound(reader, UPSTREAM.into(), ip, traffic)?;
            let (expected, explanation) = (matches!(answer, Some(Ok(_))), format!("from outside: {answer:?}"));
            probes.push(Probe { from: ip.port, to, traffic, expected, depends_on_reply_rules: false, explanation });
            for from in &cell.ports {
                let source = reach::source(reader, from, to)?.unwrap();
                let answer = reach::ask_forwarded(reader, (from, source), ip, traffic)?;
                let expected = matches!(answer, Some((.., Reach::Yes { .. })));
                let explanation = format!("{source} on {:?}: {answer:?}", from.node());
                probes.push(Probe { from: from.id, to, traffic, expected, depends_on_reply_rules: false, explanation });
            }
        }
        Ok(probes)
    });
    result.await.unwrap()
}

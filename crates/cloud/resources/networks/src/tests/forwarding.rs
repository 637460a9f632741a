//! Port forwardings: their descriptions, their races, and their removal with their ports.

use super::*;
use crate::floating::forwarding::{self, NewForwarding, PortMapping};
use crate::floating::{NewFloatingIp, TargetRequest};
use crate::node::Describer;

fn tcp(port: PortId, external: u32) -> NewForwarding {
    let ports = PortMapping::decode(false, (external, external), (external, external)).unwrap();
    NewForwarding { target: TargetRequest { port, fixed: None }, ports, description: "ssh".into() }
}

#[tokio::test]
async fn forwarding_conflicts_with_removal_of_its_path() {
    for (is_interface, is_forwarded_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let cell = cell().await;
        let (me, external) = (requester("p1"), cell.external().await);
        let (router, inner, subnet) = cell.routed_network(&me, external).await;
        let ip = cell.cloud.decide(&me, |plan| floating::create(plan, NewFloatingIp::of(external))).await.unwrap().id;
        let port = cell.port(&me, inner).await.unwrap().id;
        let forwarded = cell.planned(&me, |plan| forwarding::create(plan, ip, tcp(port, 22))).await;
        let removed = cell.planned(&me, |plan| {
            if is_interface {
                router::remove_interface(plan, router, None, Some(subnet)).map(drop)
            } else {
                port::delete(plan, port)
            }
        });
        let removed = removed.await;
        let (first, second) = if is_forwarded_first { (forwarded, removed) } else { (removed, forwarded) };
        let store = cell.cloud.view().store();
        store.commit(first).await.unwrap();
        let lost = store.commit(second).await;
        assert!(matches!(lost, Err(CommitError::Conflict { .. })), "{is_interface} {is_forwarded_first}");
    }
}

#[tokio::test]
async fn forwardings_are_described_and_end_with_their_server() {
    let cell = cell().await;
    let (me, external) = (requester("p1"), cell.external().await);
    let (router, network, _) = cell.routed_network(&me, external).await;
    let (server, requests) = (GuestId::random(&cell.world), [PortRequest::Network { network, fixed_ip: None }; 2]);
    let needs =
        ServerNeeds { host_name: "web", node: Some(NODE), zone: "nova", ..ServerNeeds::minimal(server, &requests) };
    let ports = cell.cloud.decide(&me, |plan| server_ports(plan, &needs, usize::MAX)).await.unwrap();
    let ip = cell.cloud.decide(&me, |plan| floating::create(plan, NewFloatingIp::of(external))).await.unwrap().id;
    let mut follower = cell.follower().await;
    let described = async || {
        let state = cell.cloud.read(|reader| {
            Describer::new(reader).router(router, NODE, crate::router_nodes::KnownIndex::default(), |_, _| None)
        });
        let forwardings = state.await.unwrap().unwrap().gateway.unwrap().forwardings;
        forwardings.iter().map(|it| (IpAddr::V4(it.fixed), it.ports.external.first())).collect::<Vec<_>>()
    };
    for (port, external) in ports.iter().zip([22, 23]) {
        cell.cloud.decide(&me, |plan| forwarding::create(plan, ip, tcp(port.id, external))).await.unwrap();
        assert!(follower.next().await.routers.contains_key(&router));
    }
    assert_eq!(described().await, [(ports[0].fixed_ips[0].address, 22), (ports[1].fixed_ips[0].address, 23)]);

    // One commit removes both ports.
    let released = cell.cloud.read(|reader| release_ports(reader, server, usize::MAX)).await.unwrap();
    assert_eq!(released.left, 0);
    cell.cloud.view().store().commit(released.txn).await.unwrap();
    assert!(follower.next().await.routers.contains_key(&router));
    assert_eq!(described().await, []);
    assert_eq!(cell.cloud.read(|reader| Ok(reader.counter(&keys::floating_use(router)))).await, Ok(0));
}

impl Cell {
    /// A new floating IP that forwards the `ports` of `target`. All but the first are stored directly, which is faster.
    async fn forward_all(&self, external: NetworkId, target: PortId, ports: std::ops::Range<u32>) -> FloatingIpId {
        let me = requester("p1");
        let id = self.cloud.decide(&me, |plan| floating::create(plan, NewFloatingIp::of(external))).await.unwrap().id;
        let first =
            self.cloud.decide(&me, |plan| forwarding::create(plan, id, tcp(target, ports.start))).await.unwrap();
        let copy = |number| forwarding::PortForwarding {
            id: ForwardingId::random(&self.world),
            ports: tcp(target, number).ports,
            description: "d".repeat(100),
            ..first.clone()
        };
        let filled = self.cloud.decide(&me, |plan| {
            let (mut ip, revision) = plan.reader.get::<FloatingIp>(&id)?.unwrap();
            ip.forwardings.extend(ports.clone().skip(1).map(copy));
            plan.txn.replace(ip.key(), revision, ip.encode());
            Ok(())
        });
        filled.await.unwrap();
        id
    }
}

#[tokio::test]
async fn one_address_has_all_forwardings_of_its_router() {
    let cell = cell().await;
    let me = requester("p1");
    let external = cell.external().await;
    let (router, network, subnet) = cell.routed_network(&me, external).await;
    let port = cell.port(&me, network).await.unwrap().id;
    let ip = cell.forward_all(external, port, 1..1024).await;
    cell.cloud.decide(&me, |plan| forwarding::create(plan, ip, tcp(port, 1024))).await.unwrap();
    let refused = cell.cloud.decide(&me, |plan| forwarding::create(plan, ip, tcp(port, 1025))).await;
    assert!(refused.unwrap_err().to_string().contains("A router has at most 1024"));

    cell.cloud.decide(&me, |plan| port::delete(plan, port)).await.unwrap();
    cell.cloud.decide(&me, |plan| floating::delete(plan, ip)).await.unwrap();
    cell.cloud.decide(&me, |plan| router::remove_interface(plan, router, None, Some(subnet))).await.unwrap();
    cell.cloud.decide(&me, |plan| router::delete(plan, router)).await.unwrap();
}

#[tokio::test]
async fn forwardings_to_a_port_fit_its_deletion() {
    let cell = cell().await;
    let me = requester("p1");
    let external = cell.external().await;
    let (_, network, _) = cell.routed_network(&me, external).await;
    let shared = cell.port(&me, network).await.unwrap().id;
    let other = cell.port(&me, network).await.unwrap().id;
    cell.forward_all(external, shared, 1..500).await;
    let ip = cell.forward_all(external, shared, 500..1000).await;
    // The forwarding to another port enlarges a record that the deletion of `shared` writes.
    let large = NewForwarding { description: "d".repeat(60_000), ..tcp(other, 1000) };
    let refused = cell.cloud.decide(&me, |plan| forwarding::create(plan, ip, large.clone())).await;
    assert!(refused.unwrap_err().to_string().contains(&format!("{shared} exceed 224 KiB")));
}

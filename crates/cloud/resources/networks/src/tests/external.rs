//! External connectivity, and races with the removal of its parts.

use config::{ChangeRequest, Scope, Slot};
use store::CommitError;

use super::*;
use crate::floating::{Change, NewFloatingIp, TargetRequest};
use crate::router::GatewayRequest;

/// The part of the external path that is removed.
#[derive(Clone, Copy, Debug)]
enum End {
    Port,
    Interface,
    Gateway,
}

impl Cell {
    /// An external network with a subnet.
    pub(super) async fn external(&self) -> NetworkId {
        let slot = Slot { key: "network.physnets".into(), scope: Scope::Cell };
        config::change(&self.world, self.cloud.view(), "me", &ChangeRequest::Set(slot, "outer:br-ex".into()))
            .await
            .unwrap();
        let provider = Some(Provider { physical: "outer".into(), vlan: Some(7) });
        let new = NewNetwork { external: true, provider, ..NewNetwork::default() };
        let network = self.cloud.decide(&admin(), |plan| network::create(plan, new.clone())).await.unwrap().id;
        self.subnet(&admin(), network, "203.0.113.0/24").await;
        network
    }

    /// A router that connects a new network `inner` to `external`. Returns the router, the network and its subnet.
    pub(super) async fn routed_network(
        &self,
        requester: &Requester,
        external: NetworkId,
    ) -> (RouterId, NetworkId, SubnetId) {
        let inner = self.network(requester, "inner").await.id;
        let subnet = self.subnet(requester, inner, "10.1.0.0/24").await.id;
        let gateway = Some(GatewayRequest::on(external));
        let new = NewRouter { gateway, ..NewRouter::default() };
        let router = self.cloud.decide(requester, |plan| router::create(plan, new.clone())).await.unwrap().id;
        let by = Interface::Subnet(subnet);
        self.cloud.decide(requester, |plan| router::add_interface(plan, router, by)).await.unwrap();
        (router, inner, subnet)
    }
}

#[tokio::test]
async fn association_conflicts_with_removal_of_its_path() {
    let cell = cell().await;
    let (me, external) = (requester("p1"), cell.external().await);
    let (router, inner, subnet) = cell.routed_network(&me, external).await;
    let by = Interface::Subnet(subnet);
    let gateway = Some(GatewayRequest::on(external));
    let ip = cell.cloud.decide(&me, |plan| floating::create(plan, NewFloatingIp::of(external))).await.unwrap().id;
    let associate = |port: Option<PortId>| Change {
        target: Some(port.map(|port| TargetRequest { port, fixed: None })),
        ..Change::default()
    };
    let out = |gateway: Option<GatewayRequest>| router::Change { gateway: Some(gateway), ..Default::default() };
    for end in [End::Port, End::Interface, End::Gateway] {
        for is_associated_first in [false, true] {
            let port = cell.port(&me, inner).await.unwrap().id;
            let association = cell.planned(&me, |plan| floating::update(plan, ip, associate(Some(port)))).await;
            let ended = cell.planned(&me, |plan| match end {
                End::Port => port::delete(plan, port),
                End::Interface => router::remove_interface(plan, router, None, Some(subnet)).map(drop),
                End::Gateway => router::update(plan, router, out(None)).map(drop),
            });
            let ended = ended.await;
            let (first, second) = if is_associated_first { (association, ended) } else { (ended, association) };
            let store = cell.cloud.view().store();
            store.commit(first).await.unwrap();
            let lost = store.commit(second).await;
            assert!(
                matches!(lost, Err(CommitError::Conflict { .. })),
                "{end:?}, associated first: {is_associated_first}"
            );
            // Restore the initial state.
            cell.cloud.decide(&me, |plan| floating::update(plan, ip, associate(None))).await.unwrap();
            match end {
                End::Interface if !is_associated_first => {
                    cell.cloud.decide(&me, |plan| router::add_interface(plan, router, by)).await.map(drop).unwrap();
                }
                End::Gateway if !is_associated_first => {
                    let back = out(gateway.clone());
                    cell.cloud.decide(&me, |plan| router::update(plan, router, back.clone())).await.map(drop).unwrap();
                }
                End::Port | End::Interface | End::Gateway => {}
            }
        }
    }
}

#[tokio::test]
async fn external_teardown_leaves_no_keys() {
    let cell = cell().await;
    let before = {
        let external = cell.external().await;
        cell.cloud.decide(&admin(), |plan| network::delete(plan, external)).await.unwrap();
        cell.left().await
    };
    let (me, external) = (requester("p1"), cell.external().await);
    let inner = cell.network(&me, "inner").await.id;
    let subnet = cell.subnet(&me, inner, "10.1.0.0/24").await.id;
    let gateway = Some(GatewayRequest::on(external));
    let new = NewRouter { gateway, ..NewRouter::default() };
    let router = cell.cloud.decide(&me, |plan| router::create(plan, new.clone())).await.unwrap().id;
    cell.cloud.decide(&me, |plan| router::add_interface(plan, router, Interface::Subnet(subnet))).await.unwrap();
    let (server, port) = cell.server(&me, inner, NODE).await;
    let target = Some(TargetRequest { port: port.id, fixed: None });
    let new = NewFloatingIp { target, ..NewFloatingIp::of(external) };
    let ip = cell.cloud.decide(&me, |plan| floating::create(plan, new.clone())).await.unwrap();
    let association = cell.cloud.read(|reader| floating::of_port(reader, port.id)).await.unwrap();
    assert_eq!(association.iter().map(|(address, _, by)| (*address, *by)).collect::<Vec<_>>(), [(ip.address, router)]);
    let gateway_port = cell.cloud.read(|reader| router::gateway_port(reader, router)).await.unwrap().unwrap();
    assert_eq!((gateway_port.network, gateway_port.holder), (external, Holder::Gateway(router)));

    let admin_caller = admin();
    let usual = cell.cloud.read(|reader| default_network(reader, &admin_caller)).await;
    assert_eq!(usual, Ok(None), "an external network is not a server's default");
    let request = [PortRequest::Network { network: external, fixed_ip: None }];
    let refused = cell.cloud.read(|reader| check_requests(reader, &me, &request, &[])).await;
    assert!(matches!(refused, Err(NetError::Forbidden(_))), "{refused:?}");

    // Deleting a server keeps its floating IP, disassociated.
    let mut released = cell.cloud.read(|reader| release_ports(reader, server, usize::MAX)).await.unwrap();
    released.txn.merge(return_ports(&me.project, released.removed));
    cell.cloud.view().store().commit(released.txn).await.unwrap();
    let left = cell.cloud.read(|reader| Ok(reader.get::<FloatingIp>(&ip.id)?.unwrap().0)).await.unwrap();
    assert_eq!((left.target, left.address), (None, ip.address));
    let without = |plan: &mut Plan<'_>| router::remove_interface(plan, router, None, Some(subnet));
    cell.cloud.decide(&me, without).await.unwrap();
    cell.cloud.decide(&me, |plan| router::delete(plan, router)).await.unwrap();
    cell.cloud.decide(&me, |plan| floating::delete(plan, ip.id)).await.unwrap();
    cell.cloud.decide(&me, |plan| network::delete(plan, inner)).await.unwrap();
    cell.cloud.decide(&admin(), |plan| network::delete(plan, external)).await.unwrap();
    let mut after = cell.left().await;
    // The default group was created with the server.
    after.retain(|key| !before.contains(key) && !key.contains("security_group") && !key.starts_with("sg"));
    assert_eq!(after, Vec::<String>::new());
}

#[tokio::test]
async fn external_records_round_trip() {
    fn check<R: Record + PartialEq + std::fmt::Debug>(record: R) {
        assert_eq!(R::decode(&record.encode()).unwrap(), record);
    }
    let cell = cell().await;
    let (admin_caller, external) = (admin(), cell.external().await);
    check(cell.cloud.read(|reader| Ok(reader.get::<Network>(&external)?.unwrap().0)).await.unwrap());
    let gateway = Some(GatewayRequest { snat: Some(false), ..GatewayRequest::on(external) });
    let new = NewRouter { gateway, ..NewRouter::default() };
    let router = cell.cloud.decide(&admin_caller, |plan| router::create(plan, new.clone())).await.unwrap();
    check(cell.cloud.read(|reader| router::gateway_port(reader, router.id)).await.unwrap().unwrap());
    check(Router { routes: vec![("10.9.0.0/16".parse().unwrap(), "10.1.0.9".parse().unwrap())], ..router.clone() });
    let ip =
        cell.cloud.decide(&admin_caller, |plan| floating::create(plan, NewFloatingIp::of(external))).await.unwrap();
    check(cell.cloud.read(|reader| Ok(reader.get::<Port>(&ip.port)?.unwrap().0)).await.unwrap());
    let (port, project, fixed) = (ip.port, admin_caller.project, "10.1.0.9".parse().unwrap());
    let target = Some(floating::Target { port, project, fixed, router: router.id });
    check(FloatingIp { target, dns_name: "web".into(), dns_domain: "example.org.".into(), ..ip });
}

#[tokio::test]
async fn gateways_get_addresses_of_new_ip_versions() {
    let cell = cell().await;
    let external = cell.external().await;
    let gateway = Some(GatewayRequest::on(external));
    let new = NewRouter { gateway, ..NewRouter::default() };
    let mut routers = Vec::new();
    // More routers than fit in one transaction, or in one project's quota.
    for number in 0..30 {
        let owner = requester(&format!("p{}", number % 3));
        routers.push(cell.cloud.decide(&owner, |plan| router::create(plan, new.clone())).await.unwrap().id);
    }
    for (range, expected) in [("198.51.100.0/24", 1), ("fd00:9::/80", 2), ("fd00:8::/80", 2)] {
        let subnet = cell.subnet(&admin(), external, range).await.id;
        let mut rounds = 1;
        while !cell.cloud.decide(&admin(), |plan| router::extend_gateways(plan, subnet)).await.unwrap() {
            rounds += 1;
        }
        assert_eq!(rounds > 1, range == "fd00:9::/80", "{range}: {rounds}");
        for id in &routers {
            let port = cell.cloud.read(|reader| router::gateway_port(reader, *id)).await.unwrap().unwrap();
            assert_eq!(port.fixed_ips.len(), expected, "{range}");
        }
    }
}

#[tokio::test]
async fn only_the_sites_gateway_may_be_outside_its_subnet() {
    let cell = cell().await;
    let external = cell.external().await;
    let inner = cell.network(&admin(), "inner").await.id;
    for (network, range, gateway, is_valid) in [
        (external, "198.51.100.16/28", "192.0.2.254", true),
        (external, "2001:db8:5::/64", "fe80::1", true),
        (external, "198.51.100.32/28", "198.51.100.47", false),
        (external, "198.51.100.32/28", "fe80::1", false),
        (external, "198.51.100.32/28", "169.254.169.254", false),
        (inner, "198.51.100.32/28", "192.0.2.254", false),
    ] {
        let gateway = gateway.parse().unwrap();
        let minimal = subnet::NewSubnet::minimal(network, subnet::Range::Own(range.parse().unwrap()));
        let new = subnet::NewSubnet { gateway: subnet::Gateway::At(gateway), ..minimal };
        let created = cell.cloud.decide(&admin(), |plan| subnet::create(plan, new.clone())).await;
        assert_eq!(created.ok().and_then(|subnet| subnet.on_link_gateway()), is_valid.then_some(gateway));
    }
}

//! Unbound addresses: the state that nodes get so that they stay reachable.

use super::*;
use crate::floating::{NewFloatingIp, TargetRequest};
use crate::node::Describer;

#[tokio::test]
async fn gateway_node_translates_for_ports_without_uplink() {
    let cell = cell().await;
    let (me, external) = (requester("p1"), cell.external().await);
    let (router, inner, _) = cell.routed_network(&me, external).await;
    let (_, with_uplink) = cell.server(&me, inner, "leading").await;
    let (_, without_uplink) = cell.server(&me, inner, "ending").await;
    let unbound = cell.port(&me, inner).await.unwrap();
    let mut follower = cell.follower().await;
    let mut ips = Vec::new();
    for port in [&with_uplink, &without_uplink, &unbound] {
        let target = Some(TargetRequest { port: port.id, fixed: None });
        let new = NewFloatingIp { target, ..NewFloatingIp::of(external) };
        ips.push(cell.cloud.decide(&me, |plan| floating::create(plan, new.clone())).await.unwrap());
    }
    let changes = follower.next().await;
    assert!(changes.routers.contains_key(&router), "one port is unbound");
    let bound: Vec<&str> = changes.floating.keys().map(|(_, node)| &**node).collect();
    assert_eq!(bound, ["ending", "leading"]);
    assert_eq!(follower.tracker.nodes_running(router).count(), 2);

    let router_nodes = RouterNodes::numbered(router, &["leading", "ending"].into(), None, &[(inner, "ending")].into());
    let mut txn = Txn::new();
    txn.create(router_nodes.key(), router_nodes.encode());
    cell.cloud.view().store().commit(txn).await.unwrap();
    let described = cell.cloud.read(|reader| {
        let bridge = |node: &str, _: &str| (node == "leading").then(|| "br-ex".to_owned());
        Ok(Describer::new(reader)
            .router(router, "leading", crate::router_nodes::KnownIndex::default(), bridge)?
            .unwrap())
    });
    let described = described.await.unwrap();
    assert_eq!(described.finders, [("10.1.0.0/24".parse().unwrap(), router_nodes.index_of("ending").unwrap())].into());
    let gateway = described.gateway.unwrap();
    let mut by_gateway_node: Vec<IpAddr> = gateway.floating.iter().map(|floating| floating.address).collect();
    by_gateway_node.sort();
    let mut expected = [&ips[1], &ips[2]].map(|ip| IpAddr::from(ip.address));
    expected.sort();
    assert_eq!(by_gateway_node, expected, "a node with an uplink translates for its own ports");
}

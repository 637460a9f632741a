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
    let (mut tracker, revision) =
        cell.cloud.read(|reader| Ok((Tracker::open(reader)?, reader.revision()))).await.unwrap();
    let mut ips = Vec::new();
    for port in [&with_uplink, &without_uplink, &unbound] {
        let target = Some(TargetRequest { port: port.id, fixed: None });
        let new = NewFloatingIp { target, ..NewFloatingIp::of(external) };
        ips.push(cell.cloud.decide(&me, |plan| floating::create(plan, new.clone())).await.unwrap());
    }
    let mut affected = ChangeSet::default();
    let mut watch = cell.cloud.view().store().watch(&KeyRange::all(), revision).await.unwrap();
    while !affected.nodes.values().any(|parts| parts.routers.contains(&router)) {
        watch.next().await.unwrap().iter().for_each(|batch| affected.merge(tracker.apply(batch)));
    }
    let notified: Vec<&str> = affected.nodes.keys().map(|node| &**node).collect();
    assert_eq!(notified, ["ending", "leading"], "all nodes that run the router");

    let router_nodes =
        RouterNodes::none(router).with_nodes(&["leading", "ending"].into(), None, &[(inner, "ending")].into());
    let mut txn = Txn::new();
    txn.create(router_nodes.key(), router_nodes.encode());
    cell.cloud.view().store().commit(txn).await.unwrap();
    let described = cell.cloud.read(|reader| {
        let bridge = |node: &str, _: &str| (node == "leading").then(|| "br-ex".to_owned());
        Ok(Describer::new(reader).router(router, "leading", bridge)?.unwrap())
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

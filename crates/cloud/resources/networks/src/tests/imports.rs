//! The confirmations that the release of an imported address awaits.

use super::*;
use crate::floating::{NewFloatingIp, TargetRequest};
use crate::import::{Blueprint, set_state};

#[tokio::test]
async fn released_address_awaits_the_nodes_of_its_router() {
    let cell = cell().await;
    let me = requester("p1");
    let external = cell.external().await;
    let (router_id, inner, _) = cell.routed_network(&me, external).await;
    let (_, port) = cell.server(&me, inner, NODE).await;
    let new =
        NewFloatingIp { target: Some(TargetRequest { port: port.id, fixed: None }), ..NewFloatingIp::of(external) };
    let ip = cell.cloud.decide(&me, |plan| floating::create(plan, new.clone())).await.unwrap();
    let (router, _) = cell.cloud.read(|reader| plan::owned::<Router>(reader, &me, &router_id)).await.unwrap();
    let mut follower = cell.follower().await;

    let released = Blueprint::FloatingIp(ip.clone());
    cell.cloud.decide(&me, |plan| set_state(plan, &released, Some(ImportState::Releasing))).await.unwrap();
    assert!(follower.next().await.nodes[NODE].ports.contains(&port.id));
    assert!(follower.tracker.take_activated()[NODE].contains(ip.id.as_uuid()));
    let (network, described) = cell.described(port.id).await;
    assert_eq!([network.routers.len(), described.floating.len()], [1, 0]);

    let released = Blueprint::Router { router, gateway_port: None };
    cell.cloud.decide(&me, |plan| set_state(plan, &released, Some(ImportState::Releasing))).await.unwrap();
    assert!(follower.next().await.nodes[NODE].networks.contains(&inner));
    assert!(follower.tracker.take_activated()[NODE].contains(router_id.as_uuid()));
    assert!(cell.described(port.id).await.0.routers.is_empty());
}

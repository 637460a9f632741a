//! QoS policies: the nodes that a change reaches, and races with a deletion.

use node_spec::qos::{BandwidthLimit, PortQos};

use super::*;
use crate::floating::{NewFloatingIp, TargetRequest};
use crate::node::Describer;
use crate::qos::QosAction;
use crate::router::GatewayRequest;

impl Cell {
    async fn qos_policy(&self) -> QosPolicyId {
        let new = crate::qos::Change { shared: Some(true), ..Default::default() };
        self.cloud.decide(&admin(), |plan| crate::qos::create(plan, None, new.clone())).await.unwrap().id
    }
}

fn on_port(policy: QosPolicyId) -> port::Change {
    port::Change { qos_policy: Some(Some(policy)), ..Default::default() }
}

#[tokio::test]
async fn policy_change_reaches_only_the_ports_that_obey_it() {
    let (cell, me) = (cell().await, requester("p1"));
    let (network, other) = (cell.network(&me, "limited").await.id, cell.network(&me, "other").await.id);
    let (_, inheriting) = cell.server(&me, network, "n1").await;
    let (_, overriding) = cell.server(&me, network, "n2").await;
    let (_, unrelated) = cell.server(&me, other, "n3").await;
    let (of_network, of_port) = (cell.qos_policy().await, cell.qos_policy().await);
    let change = network::Change { qos_policy: Some(Some(of_network)), ..Default::default() };
    let mut early = cell.follower().await;
    cell.cloud.decide(&me, |plan| network::update(plan, network, change.clone())).await.unwrap();
    cell.cloud.decide(&me, |plan| port::update(plan, overriding.id, on_port(of_port))).await.unwrap();
    early.next().await;
    // One tracker has followed the assignments, and one has loaded them.
    let mut followers = [early, cell.follower().await];
    let limit = QosAction::BandwidthLimit { direction: RuleDirection::Ingress, max_kbps: 500, max_burst_kbits: 80 };
    for (policy, action, port) in [(of_network, limit, &inheriting), (of_port, QosAction::DscpMarking(26), &overriding)]
    {
        cell.cloud.decide(&admin(), |plan| crate::qos::add_rule(plan, policy, action)).await.unwrap();
        for follower in &mut followers {
            let changes = follower.next().await;
            let reached: Vec<_> = changes.nodes.iter().map(|(node, parts)| (&**node, parts.ports.clone())).collect();
            assert_eq!(reached, [(port.node().unwrap(), [port.id].into())]);
        }
    }
    let limited = PortQos { ingress: BandwidthLimit::new(500, 80), ..PortQos::default() };
    let marked = PortQos { dscp: Some(26), ..PortQos::default() };
    for (port, expected) in [(inheriting, Some(limited)), (overriding, Some(marked)), (unrelated, None)] {
        assert_eq!(cell.described(port.id).await.1.qos.as_deref(), expected.as_ref());
    }
}

#[tokio::test]
async fn assignment_conflicts_with_deletion_or_minimum_rule() {
    let (cell, me) = (cell().await, requester("p1"));
    let network = cell.network(&me, "n").await.id;
    let minimum = QosAction::MinimumBandwidth { direction: RuleDirection::Egress, min_kbps: 500 };
    for (is_assigned_first, is_deleted) in [(false, false), (false, true), (true, false), (true, true)] {
        let (policy, port) = (cell.qos_policy().await, cell.port(&me, network).await.unwrap().id);
        let assigned = cell.planned(&me, |plan| port::update(plan, port, on_port(policy))).await;
        let other = if is_deleted {
            cell.planned(&admin(), |plan| crate::qos::delete(plan, policy)).await
        } else {
            cell.planned(&admin(), |plan| crate::qos::add_rule(plan, policy, minimum)).await
        };
        let (first, second) = if is_assigned_first { (assigned, other) } else { (other, assigned) };
        let store = cell.cloud.view().store();
        store.commit(first).await.unwrap();
        let late = store.commit(second).await;
        assert!(matches!(late, Err(CommitError::Conflict { .. })), "{is_assigned_first} {is_deleted}");
    }
}

#[tokio::test]
async fn external_policy_reaches_only_the_nodes_that_apply_it() {
    let cell = cell().await;
    let me = requester("p1");
    let external = cell.external().await;
    let (router, network, _) = cell.routed_network(&me, external).await;
    let inherited = cell.qos_policy().await;
    let own = cell.qos_policy().await;
    let mut early = cell.follower().await;
    let mut ports = Vec::new();
    for (node, qos_policy) in [("n1", None), ("n2", Some(own))] {
        let port = cell.server(&me, network, node).await.1.id;
        let target = Some(TargetRequest { port, fixed: None });
        let new = NewFloatingIp { target, qos_policy, ..NewFloatingIp::of(external) };
        cell.cloud.decide(&me, |plan| floating::create(plan, new.clone())).await.unwrap();
        ports.push(port);
    }
    early.next().await;
    let mut followers = [early, cell.follower().await];
    let mut assert_reached = async |nodes: &[&str], routers: &[RouterId]| {
        for follower in &mut followers {
            let changes = follower.next().await;
            let with_ports = changes.nodes.iter().filter(|(_, parts)| !parts.ports.is_empty());
            assert_eq!(with_ports.map(|(node, _)| &**node).collect::<Vec<_>>(), nodes);
            assert_eq!(changes.routers.into_keys().collect::<Vec<_>>(), routers);
        }
    };
    let add_rule = async |policy: QosPolicyId, action: QosAction| {
        cell.cloud.decide(&admin(), |plan| crate::qos::add_rule(plan, policy, action)).await.unwrap();
    };
    let change = network::Change { qos_policy: Some(Some(inherited)), ..Default::default() };
    cell.cloud.decide(&admin(), |plan| network::update(plan, external, change.clone())).await.unwrap();
    assert_reached(&["n1"], &[router]).await;
    add_rule(inherited, QosAction::DscpMarking(8)).await;
    assert_reached(&["n1"], &[router]).await;
    add_rule(own, QosAction::DscpMarking(26)).await;
    assert_reached(&["n2"], &[]).await;
    let renamed = crate::qos::Change { name: Some("gold".into()), ..Default::default() };
    cell.cloud.decide(&admin(), |plan| crate::qos::update(plan, inherited, renamed.clone())).await.unwrap();
    assert_reached(&[], &[]).await;

    let read_marks = async || {
        let state = cell.cloud.read(|reader| {
            Describer::new(reader).router(router, NODE, crate::router_nodes::KnownIndex::default(), |_, _| None)
        });
        let gateway = state.await.unwrap().unwrap().gateway.unwrap().qos;
        let inheriting = cell.described(ports[0]).await.1.floating[0].qos;
        let overriding = cell.described(ports[1]).await.1.floating[0].qos;
        [gateway, inheriting, overriding].map(|qos| qos?.dscp)
    };
    assert_eq!(read_marks().await, [Some(8), Some(8), Some(26)]);

    let gateway = Some(Some(GatewayRequest { qos_policy: Some(Some(own)), ..GatewayRequest::on(external) }));
    let change = router::Change { gateway, ..Default::default() };
    cell.cloud.decide(&me, |plan| router::update(plan, router, change.clone())).await.unwrap();
    assert_reached(&[], &[router]).await;
    assert_eq!(read_marks().await, [Some(26), Some(8), Some(26)]);
    add_rule(own, QosAction::BandwidthLimit { direction: RuleDirection::Egress, max_kbps: 9, max_burst_kbits: 0 })
        .await;
    assert_reached(&["n2"], &[router]).await;
}

//! The ports of load balancers: what their owner may do with them, and what nodes get.

use node_spec::BalancerId;

use super::*;
use crate::balancer::{VipRequest, bind, claim_member_port, claim_vip, ports_of, release};

impl Cell {
    /// Applies `change` to each port of a load balancer.
    async fn each_port(&self, id: BalancerId, change: impl Fn(&store::Reader<'_>, &mut Txn, (Port, Revision))) {
        let changed = self.cloud.view().decide(|reader, txn| {
            ports_of(reader, id)?.into_iter().for_each(|port| change(reader, txn, port));
            Ok::<_, NetError>(())
        });
        changed.await.unwrap();
    }
}

#[tokio::test]
async fn vip_port_is_open_and_cannot_be_taken() {
    let (cell, me) = (cell().await, requester("p1"));
    let (id, network, now) = (BalancerId::random(&cell.world), cell.network(&me, "net").await.id, cell.world.wall());
    let slaac = cell.subnet(&me, network, "fd00::/64").await;
    let v4 = cell.subnet(&me, network, "10.0.0.0/24").await;
    let before = cell.left().await;
    let request = VipRequest { network: Some(network), ..VipRequest::default() };
    let (port, vip) = cell.cloud.decide(&me, |plan| claim_vip(plan, id, &me.project, &request, &[])).await.unwrap();
    assert_eq!((vip.subnet, port.fixed_ips.len()), (v4.id, 1));
    assert_eq!((port.device_owner(), port.device_id()), ("Octavia".to_owned(), format!("lb-{id}")));

    let mut follower = cell.follower().await;
    cell.each_port(id, |_, txn, port| bind(txn, port, Some(NODE), now)).await;
    assert_eq!(follower.next().await.nodes[NODE].mark.urgency, Urgency::Prompt);
    let (_, described) = cell.described(port.id).await;
    assert_eq!((described.guest.as_uuid(), described.secured, described.rules.len()), (id.as_uuid(), true, 4));

    let update =
        async |change: port::Change| cell.cloud.decide(&me, |plan| port::update(plan, port.id, change.clone())).await;
    update(port::Change { name: Some("vip".into()), ..<_>::default() }).await.unwrap();
    let attached = cell.cloud.read(|reader| check_requests(reader, &me, &[PortRequest::Port(port.id)], &[])).await;
    let refusals = [
        update(port::Change { fixed_ips: Some(Vec::new()), ..<_>::default() }).await.map(drop),
        update(port::Change { device_id: Some(String::new()), ..<_>::default() }).await.map(drop),
        cell.cloud.decide(&me, |plan| port::delete(plan, port.id)).await.map(drop),
        attached,
    ];
    assert!(refusals.iter().all(|it| matches!(it, Err(NetError::InUse { .. }))), "{refusals:?}");
    for refusal in [
        cell.cloud.decide(&me, |plan| crate::subnet::delete(plan, v4.id)).await.map(drop),
        cell.cloud.decide(&me, |plan| crate::network::delete(plan, network)).await.map(drop),
    ] {
        let text = refusal.unwrap_err().to_string();
        assert!(text.contains(&format!("`mainstay why {id}`")), "{text}");
    }

    let other = requester("p2");
    let foreign = cell.cloud.decide(&other, |plan| claim_member_port(plan, id, &other.project, slaac.id, NODE)).await;
    assert!(matches!(foreign, Err(NetError::NotFound { .. })), "{foreign:?}");
    cell.cloud.decide(&me, |plan| claim_member_port(plan, id, &me.project, slaac.id, NODE)).await.unwrap();
    cell.each_port(id, |reader, txn, port| release(reader, txn, port, now).unwrap()).await;
    assert_eq!(cell.left().await, before);
}

#[tokio::test]
async fn adopted_vip_port_returns_to_its_owner() {
    let (cell, me) = (cell().await, requester("p1"));
    let (id, network, now) = (BalancerId::random(&cell.world), cell.network(&me, "net").await.id, cell.world.wall());
    cell.subnet(&me, network, "10.0.0.0/24").await;
    let own = cell.port(&me, network).await.unwrap();
    let request = VipRequest { port: Some(own.id), ..VipRequest::default() };
    let adopt = async || cell.cloud.decide(&me, |plan| claim_vip(plan, id, &me.project, &request, &[])).await;
    assert_eq!(adopt().await.unwrap().1, own.fixed_ips[0]);
    assert!(matches!(adopt().await, Err(NetError::InUse { .. })));
    cell.each_port(id, |reader, txn, port| release(reader, txn, port, now).unwrap()).await;
    let (returned, _) = cell.cloud.read(|reader| Ok(reader.get::<Port>(&own.id)?)).await.unwrap().unwrap();
    assert_eq!((returned.holder, returned.fixed_ips), (own.holder, own.fixed_ips));
}

//! SLAAC addresses: ports keep them through all other changes.

use super::*;

/// More ports than fit in one transaction.
const MANY: usize = 70;

fn in_subnet(port: &Port, subnet: &Subnet) -> usize {
    port.fixed_ips.iter().filter(|fixed| fixed.subnet == subnet.id).count()
}

#[tokio::test]
async fn address_update_keeps_the_slaac_address() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await.id;
    let (v4, v6) = (cell.subnet(&me, network, "10.1.0.0/24").await, cell.subnet(&me, network, "fd00:1::/64").await);
    let port = cell.port(&me, network).await.unwrap();
    let one = |address: &str| IpRequest { subnet: None, address: Some(address.parse().unwrap()) };
    for (wanted, expected) in [(vec![one("10.1.0.9")], [1, 1]), (vec![], [0, 0]), (vec![one("10.1.0.8")], [1, 1])] {
        let change = port::Change { fixed_ips: Some(wanted.clone()), ..Default::default() };
        let port = cell.cloud.decide(&me, |plan| port::update(plan, port.id, change.clone())).await.unwrap();
        assert_eq!([in_subnet(&port, &v4), in_subnet(&port, &v6)], expected, "{wanted:?}");
    }
}

#[tokio::test]
async fn new_slaac_subnet_reaches_every_existing_port() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await.id;
    let v4 = cell.subnet(&me, network, "10.1.0.0/24").await;
    let mut ports = Vec::new();
    for _ in 0..MANY {
        ports.push(cell.port(&me, network).await.unwrap().id);
    }
    let bare = NewPort { fixed_ips: Some(Vec::new()), ..NewPort::on(network) };
    let bare = cell.cloud.decide(&me, |plan| port::create(plan, bare.clone())).await.unwrap().id;
    let router = NewRouter { name: "r".into(), ..NewRouter::default() };
    let router = cell.cloud.decide(&me, |plan| router::create(plan, router.clone())).await.unwrap().id;
    let interface = Interface::Subnet(v4.id);
    let (_, router_port, _) =
        cell.cloud.decide(&me, |plan| router::add_interface(plan, router, interface)).await.unwrap();
    let v6 = cell.subnet(&me, network, "fd00:1::/64").await;
    let having = async || {
        let read = cell.cloud.read(|reader| plan::ports(reader, keys::PortTerm::Subnet(v6.id)));
        read.await.unwrap().into_iter().map(|(port, _)| port.id).collect::<Vec<_>>()
    };
    let at_once = having().await.len();
    assert!((1..MANY).contains(&at_once), "{at_once}");
    while !cell.cloud.decide(&me, |plan| subnet::assign_slaac_batch(plan, v6.id)).await.unwrap() {}
    let all = having().await;
    assert!(ports.iter().all(|port| all.contains(port)) && !all.contains(&bare) && !all.contains(&router_port.id));
    let at_once = cell.cloud.decide(&me, |plan| subnet::delete(plan, v6.id)).await;
    assert!(matches!(at_once, Err(NetError::Busy(_))), "{at_once:?}");
    while !cell.cloud.decide(&me, |plan| subnet::remove_slaac_batch(plan, v6.id)).await.unwrap() {}
    cell.cloud.decide(&me, |plan| subnet::delete(plan, v6.id)).await.unwrap();
    assert_eq!(having().await, []);
}

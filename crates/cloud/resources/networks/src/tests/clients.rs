//! Behaviour that clients of other clouds expect: ports on the gateway address, conditional updates, and usage data.

use super::*;
use crate::usage::Addresses;

#[tokio::test]
async fn gateway_address_is_free_where_no_node_has_it() {
    let cell = cell().await;
    let admin_caller = admin();
    cell.cloud.bootstrap(&admin_caller.project, &[]).await.unwrap();
    let shared = cell.cloud.read(|reader| default_network(reader, &admin_caller)).await.unwrap().unwrap();
    let own = cell.network(&admin_caller, "own").await.id;
    cell.subnet(&admin_caller, own, "10.1.0.0/24").await;
    for (network, is_free) in [(shared, false), (own, true)] {
        let subnets = cell.cloud.read(|reader| plan::subnets(reader, network)).await.unwrap();
        let gateway = subnets.iter().find_map(|(subnet, _)| subnet.gateway.filter(IpAddr::is_ipv4)).unwrap();
        let request = [PortRequest::Network { network, fixed_ip: Some(gateway) }];
        let checked = cell.cloud.read(|reader| check_requests(reader, &admin_caller, &request, &[])).await;
        let wanted = IpRequest { subnet: None, address: Some(gateway) };
        let new = NewPort { fixed_ips: Some(vec![wanted]), ..NewPort::on(network) };
        let created = cell.cloud.decide(&admin_caller, |plan| port::create(plan, new.clone())).await;
        let taken = Err(NetError::AddressInUse(gateway));
        assert_eq!((checked, created.map(drop)), if is_free { (Ok(()), Ok(())) } else { (taken.clone(), taken) });
    }
}

#[tokio::test]
async fn expected_revision_is_a_commit_precondition() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    let rename = |plan: &mut Plan<'_>, seen: u64| {
        plan::expect::<Network>(plan, &network.id, Some(seen))?;
        network::update(plan, network.id, network::Change { name: Some("x".into()), ..Default::default() })
    };
    let late = cell.cloud.read(|reader| {
        let mut plan = Plan::new(reader, &cell.world, cell.cloud.picks(), &me);
        rename(&mut plan, 1)?;
        Ok(plan.finish().0)
    });
    let late = late.await.unwrap();
    assert_eq!(cell.cloud.decide(&me, |plan| rename(plan, 1)).await.unwrap().standard.revision, 2);
    assert!(matches!(cell.cloud.view().store().commit(late).await, Err(CommitError::Conflict { .. })));
    let refused = cell.cloud.decide(&me, |plan| rename(plan, 1)).await;
    assert_eq!(refused.unwrap_err(), NetError::Changed { expected: 1, current: 2 });
}

#[tokio::test]
async fn use_of_a_network_is_read_off_the_indexes() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await.id;
    let (v4, v6) = (cell.subnet(&me, network, "10.1.0.0/29").await, cell.subnet(&me, network, "fd00:1::/64").await);
    for node in ["node-2", "node-1", "node-2"] {
        cell.server(&me, network, node).await;
    }
    cell.port(&me, network).await.unwrap();
    let found = cell.cloud.read(|reader| {
        Ok((usage::nodes(reader, network), [usage::addresses(reader, &v4)?, usage::addresses(reader, &v6)?]))
    });
    let (nodes, addresses) = found.await.unwrap();
    assert_eq!(nodes, ["node-1", "node-2"]);
    let on = |node| cell.cloud.read(move |reader| Ok(usage::networks(reader, node)));
    assert_eq!((on("node-2").await.unwrap(), on("node-3").await.unwrap()), (vec![network], vec![]));
    assert_eq!(addresses, [Addresses { total: 5, used: 4 }, Addresses { total: (1 << 64) - 2, used: 4 }]);
}

/// Earlier releases accepted equivalent duplicates of pairs and routes.
#[tokio::test]
async fn legacy_duplicates_survive_unrelated_updates() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await.id;
    let subnet = cell.subnet(&me, network, "10.1.0.0/24").await;
    let port = cell.port(&me, network).await.unwrap();
    let pair = |mac| port::AllowedPair { address: "10.9.0.1/32".parse().unwrap(), mac, with_length: false };
    let pairs = vec![pair(Some(port.mac)), pair(None)];
    let routes = ["10.8.0.1/24", "10.8.0.0/24"].map(|to| (to.parse().unwrap(), "10.1.0.9".parse().unwrap())).to_vec();
    let stored = cell.cloud.read(|reader| {
        let (port, port_seen) = reader.get::<Port>(&port.id)?.unwrap();
        let (subnet, subnet_seen) = reader.get::<Subnet>(&subnet.id)?.unwrap();
        let mut txn = Txn::new();
        txn.replace(port.key(), port_seen, Port { allowed_pairs: pairs.clone(), ..port }.encode());
        txn.replace(subnet.key(), subnet_seen, Subnet { routes: routes.clone(), ..subnet }.encode());
        Ok(txn)
    });
    cell.cloud.view().store().commit(stored.await.unwrap()).await.unwrap();

    let change =
        async |change: port::Change| cell.cloud.decide(&me, |plan| port::update(plan, port.id, change.clone())).await;
    let renamed = change(port::Change { name: Some("a".into()), ..port::Change::default() }).await.unwrap();
    assert_eq!((renamed.standard.name.as_str(), &renamed.allowed_pairs), ("a", &pairs));
    let unsecured = port::Change { port_security: Some(false), groups: Some(Vec::new()), ..port::Change::default() };
    assert!(matches!(change(unsecured).await, Err(NetError::PortSecurity(_))));
    let more = [pairs.clone(), vec![pair(None)]].concat();
    let more = change(port::Change { allowed_pairs: Some(more), ..port::Change::default() }).await;
    assert!(matches!(more, Err(NetError::Input(_))), "{more:?}");

    let change = async |change: subnet::Change| {
        cell.cloud.decide(&me, |plan| subnet::update(plan, subnet.id, change.clone())).await
    };
    let renamed = change(subnet::Change { name: Some("a".into()), ..subnet::Change::default() }).await.unwrap();
    assert_eq!((renamed.standard.name.as_str(), &renamed.routes), ("a", &routes));
    let back = vec![routes[1], routes[0]];
    let back = change(subnet::Change { routes: Some(back), ..subnet::Change::default() }).await;
    assert!(matches!(back, Err(NetError::Input(_))), "{back:?}");
}

#[test]
fn later_limits_are_stored_where_old_releases_do_not_look() {
    let limits = [(Resource::Port, Some(1)), (Resource::FloatingIp, Some(2))].into();
    let stored = Quota { project: "p1".parse().unwrap(), limits }.to_stored();
    let names = |limits: &[proto::network::state::v1::Limit]| {
        limits.iter().map(|limit| limit.resource.clone()).collect::<Vec<_>>()
    };
    assert_eq!((names(&stored.limits), names(&stored.later_limits)), (vec!["port".into()], vec!["floatingip".into()]));
}

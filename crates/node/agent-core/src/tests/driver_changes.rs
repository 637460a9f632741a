//! Successive states for the driver share everything but their change, so that it finds the change without a scan.

use std::sync::Arc;

use driver::network::RouterInterface;
use driver::{NetworkState, PortId, PortLocation};
use node_spec::location::RouterUpdates;
use node_spec::{LocationUpdate, RouterNodeUpdate, UpdateBase};
use world::ids::uuid::Uuid;

use super::model::{network, network_at, port_at};
use crate::described::NetworkStore;
use crate::remote::RemoteCache;

fn add_local_port(store: &mut NetworkStore, number: u128) {
    let mut port = port_at(number, 1, "web");
    Arc::make_mut(&mut port.value).network = network(1);
    store.port(&port);
}

fn locate(number: u128, node: &str) -> PortLocation {
    PortLocation::minimal(PortId::from_uuid(Uuid::from_u128(1000 + number)), node.into(), [2; 6])
}

fn has_same_descriptions(one: &NetworkState, other: &NetworkState) -> bool {
    Arc::ptr_eq(&one.spec, &other.spec)
        && Arc::ptr_eq(&one.remote.routers["r"].state.value, &other.remote.routers["r"].state.value)
}

#[test]
fn new_port_and_new_router_node_leave_the_rest_shared() {
    let mut store = NetworkStore::default();
    let mut spec = network_at(1, 1);
    let interface = RouterInterface { router: "r".into(), address: "10.0.0.1/16".parse().unwrap(), mac: "aa".into() };
    Arc::make_mut(&mut spec.value).routers.push(interface);
    store.network(&spec);
    let mut router = super::codec::router();
    Arc::make_mut(&mut router.value).networks = vec![network(1)];
    store.router(&router);
    (0..500).for_each(|number| add_local_port(&mut store, number));
    let remote: Vec<_> = (0..10_000).map(|number| locate(number, "n2")).collect();
    let mut all = LocationUpdate::new(network(1), UpdateBase::Complete, 5, &remote, &[]);
    all.routers = RouterUpdates::Complete(vec![RouterNodeUpdate::new("r".into(), [(20, "n2")])]);
    let mut cache = RemoteCache::default();
    cache.apply(None, [&all]);
    let first = store.assemble(network(1), 1, &cache).unwrap();
    let count_unshared = |state: &NetworkState| {
        state.remote.locations.as_ref().unwrap().count_unshared(first.remote.locations.as_ref().unwrap())
    };

    add_local_port(&mut store, 500);
    let second = store.assemble(network(1), 2, &cache).unwrap();
    assert!(has_same_descriptions(&second, &first) && Arc::ptr_eq(&second.remote.underlay, &first.remote.underlay));
    assert_eq!(second.ports.unshared(&first.ports), [496, 497, 498, 499, 500]);
    assert_eq!(count_unshared(&second), 0);

    let mut joined = LocationUpdate::new(network(1), UpdateBase::Since(5), 6, &[locate(10_000, "n3")], &[]);
    joined.routers = RouterUpdates::Changed(vec![RouterNodeUpdate::new("r".into(), [(21, "n3")])]);
    cache.apply(None, [&joined]);
    let third = store.assemble(network(1), 3, &cache).unwrap();
    assert!(has_same_descriptions(&third, &second) && third.ports.unshared(&second.ports).is_empty());
    assert!((1..=16).contains(&count_unshared(&third)));
    assert_eq!(third.remote.routers["r"].peers().into_keys().collect::<Vec<_>>(), [20, 21]);
}

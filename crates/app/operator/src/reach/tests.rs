//! Queries with load balancers at their ends.

use std::sync::Arc;

use balancers::{Attributes, BalancerError, NewBalancer};
use networks::network::NewNetwork;
use networks::subnet::{Gateway, NewSubnet, Range};
use networks::{Networks, Picks, Plan, Requester};
use store::View;

use super::*;

#[test]
fn balancer_is_found_by_name_and_needs_a_listener() {
    world_sim::run(async {
        let (world, picks) = (world_sim::world(), Picks::default());
        let indexes = [servers::indexes(), networks::indexes(), balancers::indexes()].concat();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
        let cloud = Networks::new(&world, Arc::clone(&view));
        let requester = Requester { project: "p".parse().unwrap(), admin: false };
        let network = cloud.decide(&requester, |plan| networks::network::create(plan, NewNetwork::default())).await;
        let subnet = NewSubnet {
            network: network.unwrap().id,
            name: String::new(),
            description: String::new(),
            project: None,
            range: Range::Own("10.0.0.0/24".parse().unwrap()),
            gateway: Gateway::First,
            dhcp: false,
            pools: None,
            name_servers: Vec::new(),
            routes: Vec::new(),
            ra_mode: None,
            address_mode: None,
            service_types: Vec::new(),
        };
        let subnet = cloud.decide(&requester, |plan| networks::subnet::create(plan, subnet.clone())).await.unwrap();
        for name in ["front", "back"] {
            let attributes = Attributes { name: Some(name.into()), ..Attributes::default() };
            let new = NewBalancer { attributes, vip_subnet: Some(subnet.id), ..NewBalancer::default() };
            let request = balancers::Request::CreateBalancer(new);
            let create = view.decide(|reader, txn| {
                let mut plan = Plan::new(reader, &world, &picks, &requester);
                let accepted = balancers::decide(&mut plan, &world, &request)?.write(&mut plan)?;
                *txn = plan.finish().0;
                Ok::<_, BalancerError>(accepted.tree.balancer.vip_port)
            });
            let port = create.await.unwrap().value;
            let bind = view.decide(|reader, txn| {
                networks::balancer::bind(txn, reader.get::<Port>(&port)?.unwrap(), Some("n1"), world.wall());
                Ok::<_, NetError>(())
            });
            bind.await.unwrap();
        }

        view.peek(|reader| {
            let [from, to] = ["front", "back"].map(|name| Endpoint::find(reader, name).unwrap());
            let ask = |traffic| {
                let apart = |_: &str, _: &str| None;
                tries(reader, &from, &to, traffic, &apart, &mut BTreeSet::new()).unwrap().remove(0)
            };
            assert!(ask(None).reached, "{:?}", ask(None));
            let closed = ask(Some(Traffic::Tcp(80)));
            assert!(!closed.reached && closed.because.concat().contains("no listener on TCP port 80"), "{closed:?}");
            assert!(Endpoint::find(reader, "other").is_err_and(|error| error.code() == tonic::Code::NotFound));
        });
    });
}

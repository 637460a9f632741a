//! Queries with load balancers and subports at their ends.

use std::sync::Arc;

use balancers::{Attributes, BalancerError, NewBalancer};
use networks::network::NewNetwork;
use networks::subnet::{NewSubnet, Range};
use networks::{Networks, Picks, Plan, Requester};
use store::View;

use super::*;

async fn subnet(cloud: &Networks, requester: &Requester) -> networks::Subnet {
    let network = cloud.decide(requester, |plan| networks::network::create(plan, NewNetwork::default())).await;
    let subnet = NewSubnet {
        dhcp: false,
        ..NewSubnet::minimal(network.unwrap().id, Range::Own("10.0.0.0/24".parse().unwrap()))
    };
    cloud.decide(requester, |plan| networks::subnet::create(plan, subnet.clone())).await.unwrap()
}

#[test]
fn balancer_is_found_by_name_and_needs_a_listener() {
    world_sim::run(async {
        let (world, picks) = (world_sim::world(), Picks::default());
        let indexes = [servers::indexes(), networks::indexes(), balancers::indexes()].concat();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
        let cloud = Networks::new(&world, Arc::clone(&view));
        let requester = Requester { project: "p".parse().unwrap(), admin: false };
        let subnet = subnet(&cloud, &requester).await;
        let vault = secrets::Vault::in_memory(&world);
        for name in ["front", "back"] {
            let attributes = Attributes { name: Some(name.into()), ..Attributes::default() };
            let new = NewBalancer { attributes, vip_subnet: Some(subnet.id), ..NewBalancer::default() };
            let request = balancers::Request::CreateBalancer(new);
            let create = view.decide(|reader, txn| {
                let mut plan = Plan::new(reader, &world, &picks, &requester);
                let writer = balancers::tls_file::FileWriter { world: &world, vault: &vault };
                let accepted = balancers::decide(&mut plan, &world, &request, &balancers::tls::Contents::new())?
                    .write(&mut plan, writer)?;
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

        view.try_complete().unwrap().peek(|reader| {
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

#[test]
fn server_is_reached_through_its_subport() {
    use networks::trunk::{self, NewSubport, NewTrunk};
    use proto::compute::state::v1 as stored;
    use store::Record;
    world_sim::run(async {
        let world = world_sim::world();
        let indexes = [servers::indexes(), networks::indexes()].concat();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
        let cloud = Networks::new(&world, Arc::clone(&view));
        let requester = Requester { project: "p".parse().unwrap(), admin: false };
        let (own, shared) = (subnet(&cloud, &requester).await.network, subnet(&cloud, &requester).await.network);
        let mut nics = Vec::new();
        for network in [shared, own] {
            let server = servers::ServerId::random(&world).guest();
            let id = server.as_uuid().as_bytes().to_vec().into();
            let mut record = stored::Server { id, project: "p".into(), user: "u".into(), ..stored::Server::default() };
            record.set_state(stored::VmState::Active);
            let (record, mut txn) = (servers::Server::from_stored(record).unwrap(), store::Txn::new());
            txn.create(record.key(), record.encode());
            view.store().commit(txn).await.unwrap();
            let requests = [networks::PortRequest::Network { network, fixed_ip: None }];
            let (host_name, node) = ("web", Some("n1"));
            let needs = networks::ServerNeeds { host_name, node, ..networks::ServerNeeds::minimal(server, &requests) };
            nics.extend(cloud.decide(&requester, |plan| networks::server_ports(plan, &needs, 100)).await.unwrap());
        }
        let new = networks::port::NewPort::on(shared);
        let port = cloud.decide(&requester, |plan| networks::port::create(plan, new.clone())).await.unwrap().id;
        let new = NewTrunk::on(nics[1].id, vec![NewSubport { port, vlan: 7 }]);
        cloud.decide(&requester, |plan| trunk::create(plan, new.clone(), |_, _| Ok(false))).await.unwrap();

        let checked = view.read(|reader| {
            let [plain, trunked] = [0, 1].map(|at| Endpoint::find(reader, &nics[at].device_id()).unwrap());
            for (from, to, expected) in [(&plain, &trunked, vec![false, true]), (&trunked, &plain, vec![true])] {
                let (apart, mut pairs) = (|_: &str, _: &str| None, BTreeSet::new());
                let found = tries(reader, from, to, None, &apart, &mut pairs).unwrap();
                assert_eq!(found.iter().map(|it| it.reached).collect::<Vec<_>>(), expected, "{found:?}");
                assert!(found.last().unwrap().because.concat().contains("VLAN 7") && pairs.len() == 1, "{found:?}");
            }
        });
        checked.await.unwrap();
    });
}

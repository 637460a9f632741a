//! Tests of the rules, with confirmations as coordinators send them.

use std::sync::Arc;

use config::{ChangeRequest, Scope, Settings, Slot};
use names::{Directory, Listing, Status, Version};
use networks::floating::{self, NewFloatingIp, TargetRequest};
use networks::network::{self, NewNetwork};
use networks::router::{self, GatewayRequest, Interface, NewRouter};
use networks::subnet::{self, NewSubnet, Range};
use networks::{FloatingIp, NetworkId, Networks, Port, PortRequest, Provider, Requester, RouterId, RouterNodes};
use networks::{ServerNeeds, Subnet};
use pki::{Identity, Role};
use proto::compute::state::v1 as stored;
use proto::coordinator::v1::{NodeConfirmation, WatchConfirmationsResponse};
use servers::{Server, ServerId};
use store::{Record, Txn, View};
use world::ids::uuid::Uuid;
use world::{Wall, World};

use crate::Statuses;

/// The server's node, which lacks the external bridge, and the gateway node.
const NODES: [&str; 2] = ["host", "gateway"];

struct Cell {
    world: World,
    cloud: Networks,
    admin: Requester,
    directory: Arc<Directory>,
    statuses: Statuses,
}

/// A port of a server with a floating IP, and the router between them.
struct Resources {
    port: Port,
    interface: Port,
    router: RouterId,
    ip: FloatingIp,
}

impl Cell {
    async fn new() -> Cell {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), networks::indexes()).await.unwrap();
        let slot = Slot { key: "network.physnets".into(), scope: Scope::Cell };
        config::change(&world, &view, "me", &ChangeRequest::Set(slot, "outer:br-ex".into())).await.unwrap();
        let directory = Directory::new();
        let statuses = Statuses::new(&directory, &Settings::defaults());
        let admin = Requester { project: "p".parse().unwrap(), admin: true };
        let cell = Cell { cloud: Networks::new(&world, view), world, admin, directory, statuses };
        cell.set_alive(&NODES);
        cell
    }

    fn set_alive(&self, alive: &[&str]) {
        let listing = |name: &str| {
            let identity = Identity { cell: "c".to_owned(), role: Role::Agent, name: name.to_owned() };
            let status = if alive.contains(&name) { Status::Alive } else { Status::Left { since: Wall::default() } };
            Arc::new(Listing { status, ..Listing::new(identity, [Role::Agent], "") })
        };
        self.directory.replace(Version::default(), NODES.map(listing));
    }

    async fn subnet(&self, new: NewNetwork, cidr: &str) -> Subnet {
        let network = self.cloud.decide(&self.admin, |plan| network::create(plan, new.clone())).await.unwrap().id;
        let new = NewSubnet::minimal(network, Range::Own(cidr.parse().unwrap()));
        self.cloud.decide(&self.admin, |plan| subnet::create(plan, new.clone())).await.unwrap()
    }

    /// A router with a gateway, its interface, and the external network.
    async fn router(&self) -> (RouterId, Port, NetworkId) {
        let provider = Some(Provider { physical: "outer".into(), vlan: None });
        let external = NewNetwork { external: true, provider, ..NewNetwork::default() };
        let external = self.subnet(external, "203.0.113.0/24").await.network;
        let by = Interface::Subnet(self.subnet(NewNetwork::default(), "10.1.0.0/24").await.id);
        let gateway = Some(GatewayRequest::on(external));
        let new = NewRouter { gateway, ..NewRouter::default() };
        let id = self.cloud.decide(&self.admin, |plan| router::create(plan, new.clone())).await.unwrap().id;
        let (_, interface, _) =
            self.cloud.decide(&self.admin, |plan| router::add_interface(plan, id, by)).await.unwrap();
        (id, interface, external)
    }

    /// The resources of a server that is still being built.
    async fn resources(&self) -> Resources {
        let (router, interface, external) = self.router().await;
        let requests = [PortRequest::Network { network: interface.network, fixed_ip: None }];
        let server = ServerId::random(&self.world).guest();
        let needs = ServerNeeds { host_name: "web", node: Some("host"), ..ServerNeeds::minimal(server, &requests) };
        let port = self.cloud.decide(&self.admin, |plan| networks::server_ports(plan, &needs, usize::MAX));
        let port = port.await.unwrap().remove(0);
        let new =
            NewFloatingIp { target: Some(TargetRequest { port: port.id, fixed: None }), ..NewFloatingIp::of(external) };
        let ip = self.cloud.decide(&self.admin, |plan| floating::create(plan, new.clone())).await.unwrap();
        self.put(&RouterNodes::numbered(router, &NODES.into(), Some("gateway"), &<_>::default())).await;
        Resources { port, interface, router, ip }
    }

    async fn put(&self, record: &impl Record) {
        let mut txn = Txn::new();
        txn.create(record.key(), record.encode());
        self.cloud.view().store().commit(txn).await.unwrap();
    }

    async fn build(&self, port: &Port) {
        let id = port.server().unwrap().as_uuid().as_bytes().to_vec().into();
        let mut server = stored::Server { id, project: "p".into(), user: "u".into(), ..stored::Server::default() };
        server.set_state(stored::VmState::Active);
        self.put(&Server { node: Some("host".into()), ..Server::from_stored(server).unwrap() }).await;
    }

    /// Has `coordinator` report both nodes as in sync, except for one resource, `behind` revisions ago.
    async fn report(&self, coordinator: &str, it: &Resources, unconfirmed: Option<&Uuid>, behind: u64) {
        let bytes = |id: &Uuid| id.as_bytes().to_vec().into();
        let nodes = NODES.map(|node| NodeConfirmation {
            node: node.to_owned(),
            is_synced: true,
            unconfirmed: unconfirmed.into_iter().map(bytes).collect(),
            gateways: (node == "gateway").then(|| bytes(it.router.as_uuid())).into_iter().collect(),
        });
        let revision = self.cloud.read(|reader| Ok(reader.revision().as_u64())).await.unwrap() - behind;
        let message = WatchConfirmationsResponse { revision, nodes: nodes.into(), disconnected: Vec::new() };
        self.statuses.reports.lock().apply(coordinator, &message);
    }

    /// The names of the active resources.
    async fn active(&self, it: &Resources) -> String {
        let all = self.cloud.read(|reader| {
            Ok([
                ("port", self.statuses.is_port_active(reader, &it.port)?),
                ("interface", self.statuses.is_port_active(reader, &it.interface)?),
                ("router", self.statuses.is_router_active(reader, it.router)?),
                ("ip", self.statuses.is_floating_ip_active(reader, &it.ip)?),
            ])
        });
        all.await
            .unwrap()
            .iter()
            .filter(|(_, is_active)| *is_active)
            .map(|(name, _)| *name)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

const ALL: &str = "port interface router ip";

#[test]
fn router_without_servers_is_active() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (router, interface, _) = cell.router().await;
        let statuses = &cell.statuses;
        let active = cell.cloud.read(|reader| {
            Ok((statuses.is_router_active(reader, router)?, statuses.is_port_active(reader, &interface)?))
        });
        assert_eq!(active.await.unwrap(), (true, true));
    });
}

#[test]
fn status_needs_a_confirmation_and_a_live_node() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let it = cell.resources().await;
        assert_eq!(cell.active(&it).await, "");
        cell.build(&it.port).await;
        assert_eq!(cell.active(&it).await, "port", "the build confirms it");
        cell.report("c1", &it, None, 3).await;
        assert_eq!(cell.active(&it).await, "port router", "the coordinator has not seen the association");
        for (unconfirmed, active) in [
            (it.ip.id.as_uuid(), "port interface router"),
            (it.port.id.as_uuid(), "interface router"),
            (it.interface.id.as_uuid(), "port router ip"),
            (it.router.as_uuid(), "port"),
        ] {
            cell.report("c1", &it, Some(unconfirmed), 0).await;
            assert_eq!(cell.active(&it).await, active);
        }
        cell.report("c2", &it, None, 0).await;
        assert_eq!(cell.active(&it).await, ALL, "one confirmation suffices");
        cell.set_alive(&["host"]);
        assert_eq!(cell.active(&it).await, "port interface");
        cell.set_alive(&["gateway"]);
        assert_eq!(cell.active(&it).await, "router");
    });
}

#[test]
fn coordinator_restart_changes_no_status() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let it = cell.resources().await;
        cell.build(&it.port).await;
        cell.report("c1", &it, None, 0).await;
        cell.statuses.reports.lock().ended("c1");
        assert_eq!(cell.active(&it).await, ALL);
        cell.report("c2", &it, Some(it.ip.id.as_uuid()), 0).await;
        assert_eq!(cell.active(&it).await, "port interface router", "a live report replaces the retained one");
    });
}

#[test]
fn trunk_and_subport_need_the_nodes_confirmation() {
    use networks::trunk::{self, NewSubport, NewTrunk};
    world_sim::run(async {
        let cell = Cell::new().await;
        let it = cell.resources().await;
        let new = networks::port::NewPort::on(it.port.network);
        let port = cell.cloud.decide(&cell.admin, |plan| networks::port::create(plan, new.clone())).await.unwrap().id;
        let new = NewTrunk::on(it.port.id, vec![NewSubport { port, vlan: 7 }]);
        let trunk = cell.cloud.decide(&cell.admin, |plan| trunk::create(plan, new.clone(), |_, _| Ok(false)));
        let trunk = trunk.await.unwrap();
        let active = async || {
            let both = cell.cloud.read(|reader| {
                let (port, _) = reader.get::<Port>(&port)?.unwrap();
                Ok([cell.statuses.is_trunk_active(reader, &trunk)?, cell.statuses.is_port_active(reader, &port)?])
            });
            both.await.unwrap()
        };
        cell.report("c1", &it, None, 1).await;
        cell.build(&it.port).await;
        assert_eq!(active().await, [false, false], "the coordinator has not seen the trunk");
        for (unconfirmed, expected) in
            [(Some(trunk.id.as_uuid()), [false, true]), (Some(port.as_uuid()), [true, false]), (None, [true, true])]
        {
            cell.report("c1", &it, unconfirmed, 0).await;
            assert_eq!(active().await, expected);
        }
        cell.set_alive(&["gateway"]);
        assert_eq!(active().await, [false, false]);
    });
}

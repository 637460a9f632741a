//! The content of the cell, and the requests that are measured.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot};
use networks::floating::{self, NewFloatingIp, TargetRequest};
use networks::network::{self, NewNetwork};
use networks::router::{self, GatewayRequest, Interface, NewRouter};
use networks::subnet::{self, NewSubnet, Range};
use networks::{NetError, NetworkId, Networks, Plan, PortRequest, Provider, Requester, SubnetId};
use placement::quota::Limits;
use recycle_bin::BinEntry;
use servers::{NewAttachment, NewNic, NewServer, Nic, NicRequest, Server, ServerId, VmState};
use sim::cell::{Answer, Cell, Control, member_of};
use sim::churn::requests::plain_server;
use store::{Record, Txn};
use telemetry::Cx;
use volumes::{Attachment, NewVolume, VolumeId};

/// The project whose requests are measured.
const OWN: &str = "own";
/// The nodes that its servers are on.
const OWN_NODES: usize = 3;
/// In the small cell: its servers, the other projects, and the servers of each of those.
const OWN_SERVERS: usize = 9;
const OTHER_PROJECTS: usize = 2;
const OTHER_SERVERS: usize = 3;
/// In the small cell: its servers in the recycle bin, before a deletion is measured.
const RETAINED_SERVERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(30);

/// A measured request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    /// A server with one port in the default security group.
    Create,
    AttachVolume,
    AttachNic,
    /// A new floating IP for a server's port.
    FloatingIp,
    /// A server with one port enters the recycle bin.
    Delete,
    /// The same server is erased, because the cell has no retention.
    FinalDelete,
}

/// The resources that the measured requests use.
pub(crate) struct Tenants {
    external: NetworkId,
    network: NetworkId,
    servers: Vec<ServerId>,
    volumes: Vec<VolumeId>,
    /// The number of servers that were deleted with a retention.
    retained: usize,
}

impl Tenants {
    /// Fills the cell to `factor` times the small size, with enough volumes for `samples` attachments.
    pub(crate) async fn create(cell: &Cell, factor: usize, samples: usize) -> Tenants {
        let (external, nodes) = (external_network(cell).await, cell.nodes());
        let mut next_node = nodes.iter().cycle();
        for project in (0..OTHER_PROJECTS * factor).map(|number| format!("other{number}")) {
            let network = routed_network(cell, &project, external).await;
            for node in next_node.by_ref().take(OTHER_SERVERS) {
                server(cell, &project, network, node).await;
            }
        }
        let network = routed_network(cell, OWN, external).await;
        let mut tenants = Tenants { external, network, servers: Vec::new(), volumes: Vec::new(), retained: 0 };
        for number in 0..OWN_SERVERS * factor {
            tenants.send(cell, Request::Create, number).await;
        }
        for _ in 0..samples {
            let new = NewVolume { gib: 1, ..NewVolume::default() };
            let volume = ask(cell, move |control| async move { control.volumes.create(&member_of(OWN), &new).await });
            tenants.volumes.push(volume.await.id);
        }
        tenants
    }

    /// Creates the servers for `samples` deletions, and fills or disables the recycle bin.
    pub(crate) async fn prepare(&mut self, cell: &Cell, request: Request, factor: usize, samples: usize) {
        let retained = match request {
            Request::Create | Request::AttachVolume | Request::AttachNic | Request::FloatingIp => return,
            Request::Delete => RETAINED_SERVERS * factor,
            Request::FinalDelete => {
                configure(cell, "bin.retention_seconds", "0").await;
                0
            }
        };
        for number in 0..samples + retained {
            self.send(cell, Request::Create, number).await;
        }
        cell.outside.sleep(DEADLINE).await;
        for number in 0..retained {
            self.send(cell, Request::Delete, number).await;
        }
        cell.outside.sleep(DEADLINE).await;
    }

    /// Sends the request with this number, and waits until it is accepted.
    pub(crate) async fn send(&mut self, cell: &Cell, request: Request, number: usize) {
        let (network, external) = (self.network, self.external);
        match request {
            Request::Create => {
                let node = &cell.nodes()[number % OWN_NODES];
                self.servers.push(server(cell, OWN, network, node).await);
            }
            Request::AttachVolume => {
                let id = self.servers[number].to_string();
                let new = NewAttachment { volume: self.volumes[number].to_string(), ..NewAttachment::default() };
                ask(cell, move |control| async move {
                    control.servers.attach(&cx(&control), &member_of(OWN), &id, &new).await.map(drop)
                })
                .await;
            }
            Request::AttachNic => {
                let id = self.servers[number].to_string();
                let new = NewNic { port: Some(PortRequest::Network { network, fixed_ip: None }), tag: None };
                ask(cell, move |control| async move {
                    control.servers.attach_port(&cx(&control), &member_of(OWN), &id, &new).await.map(drop)
                })
                .await;
            }
            Request::Delete | Request::FinalDelete => {
                self.retained += usize::from(matches!(request, Request::Delete));
                let id = self.servers.pop().expect("the deletion was prepared").to_string();
                ask(
                    cell,
                    move |control| async move { control.servers.delete(&cx(&control), &member_of(OWN), &id).await },
                )
                .await;
            }
            Request::FloatingIp => {
                let id = self.servers[number];
                decide(cell, OWN, move |plan| {
                    let port = plan.reader().get::<Server>(&id)?.expect("the server exists").0.ports[0];
                    let target = Some(TargetRequest { port, fixed: None });
                    floating::create(plan, NewFloatingIp { target, ..NewFloatingIp::of(external) }).map(drop)
                })
                .await;
            }
        }
    }

    /// Asserts that the accepted requests have had their effect.
    pub(crate) async fn assert_done(&self, cell: &Cell) {
        let counts = ask(cell, |control| async move {
            let counts = control.servers.view().read(|reader| {
                let servers: Vec<Server> =
                    reader.all::<Server>().map(|server| server.expect("it is readable").0).collect();
                let inactive = servers.iter().filter(|server| server.state.kind() != VmState::Active).count();
                let with_two_nics = servers.iter().filter(|server| server.ports.len() == 2).count();
                let operations = reader.all::<coordinator::Operation>().count();
                (inactive, operations, with_two_nics, reader.all::<Attachment>().count(), reader.count(BinEntry::all()))
            });
            counts.await
        });
        // A server and its port have an entry each.
        assert_eq!(counts.await, (0, 0, self.volumes.len(), self.volumes.len(), 2 * self.retained));
    }
}

/// Runs a request that must succeed in the API process.
pub(crate) async fn ask<T, E, F>(cell: &Cell, request: impl FnOnce(Control) -> F + Send) -> T
where
    T: Send + 'static,
    E: Debug + Send + 'static,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    match cell.ask(|control| Box::pin(request(control))).await {
        Answer::Received(result) => result.expect("the request succeeds"),
        Answer::Down | Answer::Broken => panic!("the API does not answer"),
    }
}

pub(crate) async fn decide<T: Send + 'static>(
    cell: &Cell,
    project: &str,
    change: impl Fn(&mut Plan<'_>) -> Result<T, NetError> + Send + Sync + 'static,
) -> T {
    let requester = Requester { project: project.parse().expect("a word is an id"), admin: project == "admin" };
    ask(cell, move |control| async move {
        Networks::new(control.ring.world(), Arc::clone(control.servers.view())).decide(&requester, change).await
    })
    .await
}

pub(crate) fn cx(control: &Control) -> Cx {
    Cx::root(&control.ring, None, control.ring.world().now() + DEADLINE)
}

pub(crate) async fn server(cell: &Cell, project: &str, network: NetworkId, node: &str) -> ServerId {
    let nics = NicRequest::Nics(vec![Nic::plain(PortRequest::Network { network, fixed_ip: None })]);
    let new = NewServer { nics, host: Some(node.to_owned()), ..plain_server("web") };
    let caller = member_of(project);
    ask(cell, move |control| async move { control.servers.create(&cx(&control), &caller, &new).await }).await[0].id
}

async fn configure(cell: &Cell, key: &str, value: &str) {
    let set = ChangeRequest::Set(Slot { key: key.into(), scope: Scope::Cell }, value.into());
    ask(cell, |control| async move {
        config::change(control.ring.world(), control.servers.view(), "operator", &set).await.map(drop)
    })
    .await;
}

pub(crate) async fn external_network(cell: &Cell) -> NetworkId {
    configure(cell, "network.physnets", "outer:br-ex").await;
    let provider = Some(Provider { physical: "outer".into(), vlan: None });
    let new = NewNetwork { external: true, provider, ..NewNetwork::default() };
    let network = decide(cell, "admin", move |plan| network::create(plan, new.clone())).await.id;
    new_subnet(cell, "admin", network, "203.0.113.0/24").await;
    network
}

/// Lifts the quotas of `project`, and creates its network with a router to `external`.
pub(crate) async fn routed_network(cell: &Cell, project: &str, external: NetworkId) -> NetworkId {
    let limits = BTreeMap::from(["instances", "cores", "ram"].map(|resource| (resource.to_owned(), -1)));
    let (limits, mut txn) = (Limits { project: project.to_owned(), limits }, Txn::new());
    txn.create(limits.key(), limits.encode());
    ask(cell, move |control| async move { control.servers.view().store().commit(txn).await }).await;

    let network = decide(cell, project, |plan| network::create(plan, NewNetwork::default())).await.id;
    let subnet = new_subnet(cell, project, network, "10.1.0.0/16").await;
    let gateway = Some(GatewayRequest::on(external));
    let new = NewRouter { gateway, ..NewRouter::default() };
    let router = decide(cell, project, move |plan| router::create(plan, new.clone())).await.id;
    decide(cell, project, move |plan| router::add_interface(plan, router, Interface::Subnet(subnet)).map(drop)).await;
    network
}

async fn new_subnet(cell: &Cell, project: &str, network: NetworkId, cidr: &str) -> SubnetId {
    let new = NewSubnet::minimal(network, Range::Own(cidr.parse().expect("a CIDR")));
    decide(cell, project, move |plan| subnet::create(plan, new.clone())).await.id
}

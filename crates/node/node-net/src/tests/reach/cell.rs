//! Random cells, their descriptions for each host, and the oracle's predictions. The suite `kernel` includes this file
//! too, so it reaches the lab only through its parent module.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use driver::{
    GroupState, LocationTable, LocationUpdate, NetworkState, RemoteRouter, RemoteState, RouterNodeTable, VersionedState,
};
use ipnet::IpNet;
use networks::address_group::{self, NewAddressGroup};
use networks::affected::Tracker;
use networks::group::{NewGroup, NewRule};
use networks::node::Describer;
use networks::port::{NewPort, Port};
use networks::reach::{self, Obstacle, Reach, Traffic};
use networks::router::{Interface, NewRouter};
use networks::router_nodes::DedicatedGateway;
use networks::subnet::{NewSubnet, Range};
use networks::{
    AddressGroup, AddressGroupId, AllowedPair, GroupId, Network, Networks, PortRequest, Remote, Requester, RouterNodes,
    RuleDirection, ServerNeeds, group, network, port, router, subnet,
};
use store::Record;
use world::World;
use world_sim::rng::Rng;

use super::{Guest, SILENCE, TIMEOUT, connect, echoes, name, underlay};

/// The length of an allowed flow. Almost every such flow enters the flow cache, which samples one frame in 16.
const ROUND_TRIPS: usize = 48;

/// The agents other than the first.
pub(super) const FURTHER: [&str; 3] = ["node-2", "node-3", "node-4"];
pub(super) const PROBES: [Traffic; 3] = [Traffic::Tcp(80), Traffic::Udp(80), Traffic::Udp(81)];

/// Makes a guest answer on all probed ports, over both IP versions.
pub(super) fn answering(guest: Guest, state: &NetworkState, port: &driver::PortState) -> Guest {
    let gateway = state.spec.subnets[1].gateway.unwrap();
    guest.ip(&["address", "add", &port.addresses[1].to_string(), "dev", "eth0", "nodad"]);
    guest.ip(&["-6", "route", "add", "default", "via", &gateway.to_string()]);
    for pair in &port.allowed_pairs {
        // The guest uses its own address as source unless another is requested.
        let further = if pair.address.addr().is_ipv6() { &["nodad", "preferred_lft", "0"][..] } else { &[] };
        guest.ip(&[&["address", "add", &pair.address.to_string(), "dev", "eth0"], further].concat());
    }
    // Replies come from the address that the request was sent to.
    let own: Vec<IpAddr> =
        port.addresses.iter().chain(port.allowed_pairs.iter().map(|pair| &pair.address)).map(IpNet::addr).collect();
    for traffic in PROBES {
        match traffic {
            Traffic::Tcp(port) => guest.echo(port),
            Traffic::Udp(port) => {
                own.iter().for_each(|own| echo_datagrams(guest.run(|| UdpSocket::bind((*own, port))).unwrap()));
            }
            Traffic::Icmp(..) | Traffic::Other(_) => {}
        }
    }
    guest
}

fn echo_datagrams(socket: UdpSocket) {
    std::thread::spawn(move || {
        let mut buffer = [0u8; 16];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            // The client may be gone.
            let _unsent = socket.send_to(&buffer[..length], from);
        }
    });
}

/// Whether a datagram is echoed in time. It is sent repeatedly, since some may be lost.
fn answers(to: SocketAddr, long: bool) -> std::io::Result<bool> {
    let any: IpAddr = if to.is_ipv6() { "::".parse() } else { "0.0.0.0".parse() }.map_err(std::io::Error::other)?;
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_read_timeout(Some(SILENCE))?;
    let tries = if long { TIMEOUT.as_millis() / SILENCE.as_millis() } else { 1 };
    let mut buffer = [0u8; 16];
    let mut is_answered =
        || (0..tries).any(|_| socket.send_to(b"hello", to).is_ok() && socket.recv(&mut buffer).is_ok());
    // A single reply refutes a prediction of silence.
    let round_trips = if long { ROUND_TRIPS } else { 1 };
    Ok((0..round_trips).all(|_| is_answered()))
}

/// One probed connection and the oracle's prediction.
pub(super) struct Probe {
    pub(super) from: driver::PortId,
    pub(super) to: IpAddr,
    pub(super) traffic: Traffic,
    pub(super) expected: bool,
    pub(super) depends_on_reply_rules: bool,
    pub(super) explanation: String,
}

impl Probe {
    pub(super) fn check(&self, guest: &Guest, seed: u64) {
        let Probe { to, traffic, expected, explanation, .. } = self;
        let time = if *expected { TIMEOUT } else { SILENCE };
        let found = guest.run(|| match traffic {
            Traffic::Tcp(port) => {
                let round_trips = if *expected { ROUND_TRIPS } else { 1 };
                let stream = connect(SocketAddr::new(*to, *port), time);
                Ok(stream.is_ok_and(|mut stream| (0..round_trips).all(|_| echoes(&mut stream))))
            }
            Traffic::Udp(port) => answers(SocketAddr::new(*to, *port), *expected),
            Traffic::Icmp(..) | Traffic::Other(_) => panic!("nothing here sends {traffic}"),
        });
        assert_eq!(found.unwrap(), *expected, "seed {seed}, {traffic}: {explanation}");
    }
}

/// A cell's records, created as tenants create them.
pub(super) struct Cell {
    pub(super) cloud: Networks,
    pub(super) ports: Vec<Port>,
    stateless_groups: Vec<GroupId>,
    pub(super) hosts: usize,
}

impl Cell {
    pub(super) async fn draw(world: &World, seed: u64) -> Cell {
        let mut rng = Rng::new(seed, "reach");
        let engine = Arc::new(store::memory::open(world));
        let view = store::View::open(world, engine, networks::indexes()).await.unwrap();
        let cloud = Networks::new(world, view);
        let requester = Requester { project: "acme".parse().unwrap(), admin: false };
        let mut nets = Vec::new();
        for number in 0..2 {
            let new = network::NewNetwork { name: format!("r{number}"), ..Default::default() };
            let created = cloud.decide(&requester, |plan| network::create(plan, new.clone())).await.unwrap();
            let mut subnets = Vec::new();
            for cidr in [format!("198.19.{}.0/24", 60 + number), format!("fd00:213:{}::/64", 60 + number)] {
                let new = ranged(&created, &cidr);
                subnets.push(cloud.decide(&requester, |plan| subnet::create(plan, new.clone())).await.unwrap());
            }
            nets.push((created, subnets));
        }
        let [stateful_groups, stateless_groups] = draw_groups(&cloud, &requester, &mut rng).await;
        let new = NewRouter { name: "r".into(), admin_state_up: !rng.chance(1, 6), ..NewRouter::default() };
        let joining = cloud.decide(&requester, |plan| router::create(plan, new.clone())).await.unwrap();
        for subnet in nets.iter().flat_map(|(_, subnets)| subnets).filter(|_| !rng.chance(1, 6)) {
            let by = Interface::Subnet(subnet.id);
            cloud.decide(&requester, |plan| router::add_interface(plan, joining.id, by)).await.unwrap();
        }
        let hosts = 1 + usize::try_from(rng.below(4)).unwrap();
        let mut ports = Vec::new();
        for number in 0..4 {
            let secured = !rng.chance(1, 5);
            let groups = if rng.chance(1, 3) { &stateless_groups } else { &stateful_groups };
            let own: Vec<GroupId> = groups.iter().copied().filter(|_| secured && rng.chance(2, 3)).collect();
            let network = nets[number % 2].0.id;
            // Reserves addresses that the port may share with others and that have no known location.
            let reserved = cloud.decide(&requester, |plan| port::create(plan, NewPort::on(network))).await.unwrap();
            let shared = reserved.fixed_ips.iter().filter(|_| secured).map(|fixed| AllowedPair {
                address: fixed.address.into(),
                mac: None,
                with_length: false,
            });
            let new = NewPort {
                allowed_pairs: shared.collect(),
                admin_state_up: !rng.chance(1, 10),
                groups: Some(own),
                port_security: Some(secured),
                ..NewPort::on(network)
            };
            let created = cloud.decide(&requester, |plan| port::create(plan, new.clone())).await.unwrap();
            let (server, request) = (driver::GuestId::random(world), [PortRequest::Port(created.id)]);
            let needs = ServerNeeds {
                host_name: &format!("g{number}"),
                node: Some(&name(usize::try_from(rng.below(4)).unwrap() % hosts)),
                zone: "nova",
                ..ServerNeeds::minimal(server, &request)
            };
            let bound =
                cloud.decide(&requester, |plan| networks::server_ports(plan, &needs, usize::MAX)).await.unwrap();
            ports.extend(bound);
        }
        // In some cells, a further host runs the router without a guest.
        let dedicated = (seed.is_multiple_of(2) && hosts <= FURTHER.len())
            .then(|| DedicatedGateway { node: name(hosts), network: nets[0].0.id });
        let hosts = hosts + usize::from(dedicated.is_some());
        // As a coordinator stores it.
        let mut nodes: BTreeSet<&str> = ports.iter().filter_map(Port::node).collect();
        nodes.extend(dedicated.iter().map(|gateway| gateway.node.as_str()));
        let finders = nets.iter().filter_map(|(network, _)| {
            let ports = ports.iter().filter(|port| port.network == network.id);
            Some((network.id, ports.filter_map(Port::node).max()?))
        });
        let mut finders: BTreeMap<_, _> = finders.collect();
        // So traffic to shared addresses passes through it.
        finders.extend(dedicated.iter().map(|gateway| (gateway.network, gateway.node.as_str())));
        let mut router_nodes = RouterNodes::numbered(joining.id, &nodes, None, &finders);
        router_nodes.dedicated_gateway = dedicated;
        let mut txn = store::Txn::new();
        txn.create(router_nodes.key(), router_nodes.encode());
        cloud.view().store().commit(txn).await.unwrap();
        Cell { cloud, ports, stateless_groups, hosts }
    }

    /// The network descriptions for a host. The bridge of a physical network has its name.
    pub(super) async fn on(&self, host: usize) -> Vec<NetworkState> {
        let (node, hosts) = (&*name(host), self.hosts);
        let described = self.cloud.read(move |reader| {
            let (tracker, mut describer) = (Tracker::open(reader)?, Describer::new(reader));
            let elsewhere = |network| {
                let mut table = LocationTable::default();
                table.apply(&LocationUpdate::decode(tracker.locations(network, 0), node).unwrap(), |_, _| {});
                table.ports().clone()
            };
            let mut routers = BTreeMap::new();
            for router in tracker.routers() {
                let list = tracker.known_index(router, node);
                let Some(state) = describer.router(router, node, list, |_, _| None)? else { continue };
                let locations = Some(tracker.joined_by(router).map(elsewhere).collect());
                let table = |network| {
                    let (mut table, mut update) = (RouterNodeTable::default(), tracker.locations(network, 0));
                    update.routers.retain(|nodes| nodes.router == state.id);
                    table.apply(&update.routers.remove(0).try_into().unwrap());
                    table
                };
                let nodes = Some(tracker.joined_by(router).map(table).collect());
                let id = state.id.clone();
                routers.insert(id, RemoteRouter { state: VersionedState::new(1, state), locations, nodes });
            }
            let all = reader.all::<networks::SecurityGroup>().map(|found| Ok(found?.0.id));
            let all = all.chain(reader.all::<AddressGroup>().map(|found| Ok(found?.0.id.on_nodes())));
            let all = all.collect::<Result<Vec<GroupId>, networks::NetError>>()?;
            let groups: BTreeMap<_, _> = all
                .into_iter()
                .map(|id| (id, Arc::new(GroupState { id, members: tracker.members(id).into_iter().collect() })))
                .collect();
            let mut states: BTreeMap<_, NetworkState> = BTreeMap::new();
            for network in tracker.all_on(node).networks {
                let spec = Arc::new(describer.network(network, node, |physical| Some(physical.to_owned()))?.unwrap());
                let joins = |id: &String| spec.routers.iter().any(|interface| interface.router == *id);
                let remote = RemoteState {
                    underlay: underlay(host, hosts),
                    locations: Some(elsewhere(network)),
                    routers: routers
                        .iter()
                        .filter(|(id, _)| joins(id))
                        .map(|(id, it)| (id.clone(), it.clone()))
                        .collect(),
                };
                let new = NetworkState { version: 1, spec, ports: Default::default(), groups: groups.clone(), remote };
                states.insert(network, new);
            }
            for port in &self.ports {
                if networks::trunk::node_of(reader, port)?.as_deref() != Some(node) {
                    continue;
                }
                let state = states.get_mut(&port.network).unwrap();
                state.ports.extend(describer.port(port, driver::Documents::default())?.map(Arc::new));
            }
            Ok(states.into_values().collect())
        });
        described.await.unwrap()
    }

    /// All probed connections between two ports.
    pub(super) async fn probes(&self) -> Vec<Probe> {
        let result = self.cloud.read(|reader| {
            let mut probes = Vec::new();
            let pairs = self.ports.iter().flat_map(|from| self.ports.iter().map(move |to| (from, to)));
            for (from, to) in pairs.filter(|(from, to)| from.id != to.id) {
                let shared = to.allowed_pairs.iter().map(|pair| pair.address.addr());
                for target in to.fixed_ips.iter().map(|fixed| fixed.address).chain(shared) {
                    let source = reach::source(reader, from, target)?.unwrap();
                    for traffic in PROBES {
                        let answer = reach::ask(reader, (from, source), (to, target), traffic, |_, _| None)?;
                        let explanation =
                            format!("{source} on {:?} to {target} on {:?}: {answer:?}", from.node(), to.node());
                        let expected = matches!(answer, Reach::Yes { .. });
                        let is_stateless =
                            from.groups.iter().chain(&to.groups).any(|group| self.stateless_groups.contains(group));
                        let depends_on_reply_rules =
                            (expected && is_stateless) || matches!(answer, Reach::No(Obstacle::NoReplyRule(_)));
                        probes.push(Probe {
                            from: from.id,
                            to: target,
                            traffic,
                            expected,
                            depends_on_reply_rules,
                            explanation,
                        });
                    }
                }
            }
            Ok(probes)
        });
        result.await.unwrap()
    }
}

pub(super) fn ranged(network: &Network, cidr: &str) -> NewSubnet {
    NewSubnet::minimal(network.id, Range::Own(cidr.parse().unwrap()))
}

/// Three stateful and three stateless groups with a few rules each. Some allow no egress.
async fn draw_groups(cloud: &Networks, requester: &Requester, rng: &mut Rng) -> [Vec<GroupId>; 2] {
    let ranges = ["198.19.60.0/24", "198.19.62.0/25", "198.19.61.0/24", "fd00:213:60::/64", "fd00:213:61::/48"];
    let addresses = ranges.iter().filter(|_| rng.chance(2, 3)).map(|range| range.parse().unwrap()).collect();
    let new = NewAddressGroup { addresses, ..NewAddressGroup::default() };
    let addresses = cloud.decide(requester, |plan| address_group::create(plan, new.clone())).await.unwrap().id;
    let mut groups = Vec::new();
    for number in 0..6 {
        let new = NewGroup { name: format!("g{number}"), is_stateless: number >= 3, ..NewGroup::default() };
        let created = cloud.decide(requester, |plan| group::create_from(plan, new.clone())).await.unwrap();
        for rule in created.rules.iter().filter(|_| rng.chance(1, 3)) {
            cloud.decide(requester, |plan| group::delete_rule(plan, rule.id, None)).await.unwrap();
        }
        groups.push(created.id);
    }
    for group in &groups {
        for _ in 0..4 {
            let new = draw_rule(*group, &groups, addresses, rng);
            // The same rule may be drawn twice, and is then rejected.
            let _twice = cloud.decide(requester, |plan| group::add_rules(plan, std::slice::from_ref(&new))).await;
        }
    }
    let stateless = groups.split_off(3);
    [groups, stateless]
}

fn draw_rule(group: GroupId, groups: &[GroupId], addresses: AddressGroupId, rng: &mut Rng) -> NewRule {
    let ipv6 = rng.chance(1, 2);
    let range = if ipv6 { ["fd00:213:60::/64", "::/0"] } else { ["198.19.60.0/24", "198.19.60.0/23"] };
    let protocol = *rng.pick(&[None, Some("tcp"), Some("udp"), Some("17"), Some("icmp")]);
    let has_ports = matches!(protocol, Some("tcp" | "udp" | "17")) && rng.chance(2, 3);
    let first = *rng.pick(&[80, 81]);
    NewRule {
        group,
        direction: *rng.pick(&[RuleDirection::Ingress, RuleDirection::Ingress, RuleDirection::Egress]),
        ipv6,
        protocol: protocol.map(str::to_owned),
        port_min: has_ports.then_some(first),
        port_max: has_ports.then_some(first.max(*rng.pick(&[80, 81, u16::MAX]))),
        remote: match rng.below(4) {
            0 => Remote::Any,
            1 => Remote::Prefix(rng.pick(&range).parse().unwrap()),
            2 => Remote::AddressGroup(addresses),
            _ => Remote::Group(*rng.pick(groups)),
        },
        description: String::new(),
    }
}

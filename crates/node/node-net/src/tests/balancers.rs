//! Load balancers behind real bridges and routers. They need the Debian package haproxy.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use driver::balancer::{BalancerSpec, Listener, ListenerId, ListenerProtocol, Member, MemberId};
use driver::balancer::{Pool, PoolId, PoolProtocol};
use driver::{BalancerId, BalancerInstance, BalancerPlacement, Nic, PortState};
use node_balancer::{Balancers, Config};
use socket2::Socket;
use world::ids::uuid::Uuid;
use world::os::OsHost;

use super::hosts::Hosts;
use super::lab::{Guest, SILENCE, TIMEOUT, await_that, echoes};
use super::physical::{Physical, assign_floating_ip, external_address, gateway, seen_as};
use super::samples;
use super::topology::Topology;
use crate::names::{Mac, ROUTER_UPLINK};
use crate::sys::frame_socket;
use crate::{NodeNet, rtnetlink};

const ID: BalancerId = BalancerId::from_uuid(Uuid::from_u128(0x6c00_0000_0000_4000_8000_0000_0000_0001));
const ECHO: u16 = 7;
/// The port at which a member responds with its client's address.
const PEER: u16 = 8;

/// The engine of an agent. Dropping it removes the balancer.
struct Engine {
    runtime: tokio::runtime::Runtime,
    dir: tempfile::TempDir,
    balancers: Balancers,
}

impl Engine {
    fn new() -> Engine {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let balancers = Engine::open(&runtime, &dir);
        // A killed earlier run may have left processes.
        runtime.block_on(balancers.remove(ID)).unwrap();
        Engine { runtime, dir, balancers }
    }

    fn open(runtime: &tokio::runtime::Runtime, dir: &tempfile::TempDir) -> Balancers {
        let world = OsHost::world(runtime.handle().clone(), dir.path());
        Balancers::new(&world, Config::new(dir.path().join("balancers"), qemu::Cgroups::detect(Some("lb"))))
    }

    fn restart(&mut self) {
        self.balancers = Engine::open(&self.runtime, &self.dir);
    }

    fn apply(&self, net: &NodeNet, instance: &BalancerInstance) {
        self.runtime.block_on(async {
            let namespace = net.plug_balancer(instance).unwrap();
            self.balancers.ensure(&instance.spec, &namespace).await.unwrap();
            net.unplug_former_balancer_ports(instance).unwrap();
        });
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let _test_has_failed = self.runtime.block_on(self.balancers.remove(ID));
    }
}

/// A balancer on `ports` that forwards TCP to both services of `member`, and UDP to its echo service.
fn instance(ports: &[&PortState], member: IpAddr) -> BalancerInstance {
    let services = [
        (1, ListenerProtocol::Tcp, PoolProtocol::Tcp, ECHO),
        (2, ListenerProtocol::Tcp, PoolProtocol::Tcp, PEER),
        (3, ListenerProtocol::Udp, PoolProtocol::Udp, ECHO),
    ];
    let vips = ports[0].addresses.iter().map(ipnet::IpNet::addr).collect();
    let mut spec = BalancerSpec { id: ID, vips, listeners: Vec::new(), pools: Vec::new() };
    for (number, of_clients, of_members, port) in services {
        let id = Uuid::from_u128(number);
        let pool =
            Pool::new(PoolId::from_uuid(id), of_members, vec![Member::new(MemberId::from_uuid(id), member, port)]);
        spec.listeners.push(Listener::new(ListenerId::from_uuid(id), of_clients, port, Some(pool.id)));
        spec.pools.push(pool);
    }
    let nic = |port: &&PortState| Nic { port: port.id, network: port.network, mac: port.mac.clone(), mtu: 1450 };
    let placement = BalancerPlacement { epoch: 1, revision: 1 };
    BalancerInstance { spec: Arc::new(spec), placement, generation: 1, nics: ports.iter().map(nic).collect() }
}

fn serve(member: &Guest) {
    member.echo(ECHO);
    let listener = member.run(|| TcpListener::bind(("::", PEER))).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let from = stream.peer_addr().unwrap().ip().to_canonical();
            let _gone = stream.write_all(from.to_string().as_bytes());
        }
    });
    let socket = member.run(|| UdpSocket::bind(("0.0.0.0", ECHO))).unwrap();
    std::thread::spawn(move || {
        let mut datagram = [0; 16];
        while let Ok((length, from)) = socket.recv_from(&mut datagram) {
            let _gone = socket.send_to(&datagram[..length], from);
        }
    });
}

fn echoes_datagram(client: &Guest, to: IpAddr) -> bool {
    let socket = client.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.connect((to, ECHO)).unwrap();
    socket.send(b"hello").unwrap();
    socket.recv(&mut [0; 16]).is_ok_and(|length| length == 5)
}

#[test]
fn balancer_serves_clients_members_and_its_floating_ip() {
    let mut hosts = Hosts::new("lb", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    // On each network, the balancer's port is on the first host, and a guest on the second.
    let mut topology = Topology::new(150, &[&[0, 1], &[0, 1]], 2);
    gateway(&mut topology, "10", 1);
    assign_floating_ip(&mut topology, (0, 0), 50);
    topology.ensure(&hosts);
    let (client, member) = (topology.guest(&hosts, 0, 1), topology.guest(&hosts, 1, 1));
    serve(&member);
    let ports: Vec<&PortState> = topology.networks.iter().map(|(network, _)| &*network.ports[0]).collect();
    let (vip, floating) = (ports[0].addresses[0].addr(), external_address(50));
    let (mut engine, both) = (Engine::new(), instance(&ports, member.v4()));
    engine.apply(&hosts.first.net, &both);

    for (from, to) in [(&client, vip), (&member, vip), (&world.0, floating), (&member, floating)] {
        let seen = seen_as(from, to, PEER);
        assert_eq!(seen, ports[1].addresses[0].addr().to_string(), "{} to {to}", from.v4());
        assert!(echoes_datagram(from, to), "UDP from {} to {to}", from.v4());
    }
    client.await_v6();
    assert!(echoes(&mut client.connect(ports[0].addresses[1].addr(), ECHO).unwrap()));
    let inside = Guest::within(hosts.first.net.tag().balancer(ID), &[]);
    assert!(inside.ip(&["route", "show", "169.254.0.0/16"]).starts_with("unreachable"), "no metadata service");

    // A restart of the agent drops no connection.
    let mut open = [client.connect(vip, ECHO).unwrap(), world.0.connect(floating, ECHO).unwrap()];
    assert!(open.iter_mut().all(echoes));
    // An earlier release has left the kernel's default.
    let reuse = "/proc/sys/net/ipv4/tcp_tw_reuse";
    inside.run(|| std::fs::write(reuse, "2")).unwrap();
    hosts.first.restart();
    engine.restart();
    topology.ensure(&hosts);
    engine.apply(&hosts.first.net, &both);
    assert_eq!(inside.run(|| std::fs::read_to_string(reuse)).unwrap(), "1\n");
    let bridged = Guest::within(hosts.first.net.tag().network(ports[0].network), &[]);
    let time_wait = || std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_time_wait");
    assert_eq!(bridged.run(time_wait).unwrap(), "30\n");
    assert!(open.iter_mut().all(echoes));

    // Without a port on its network, the member is reached through the router.
    engine.apply(&hosts.first.net, &instance(&ports[..1], member.v4()));
    assert_eq!(seen_as(&member, vip, PEER), vip.to_string());
    let taps = || hosts.first.net.found().unwrap().into_iter().flat_map(|network| network.taps).collect::<Vec<_>>();
    assert_eq!(taps(), [ports[0].id]);

    drop(engine);
    hosts.first.net.unplug_balancer(ID).unwrap();
    assert!(taps().is_empty() && rtnetlink::links(Some(&inside.namespace)).is_err());
}

#[test]
fn stale_host_stops_answering_for_the_floating_ip() {
    let mut hosts = Hosts::new("lg", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    // Each host has a port with the floating IP: the first has not learnt of the failover.
    let mut topology = Topology::new(174, &[&[0, 1]], 2);
    gateway(&mut topology, "10", 1);
    assign_floating_ip(&mut topology, (0, 0), 50);
    assign_floating_ip(&mut topology, (0, 1), 50);
    topology.ensure(&hosts);
    let ports = topology.networks[0].0.ports.clone();
    let plug = |hosts: &Hosts, host: usize, epoch: u64| {
        let placement = BalancerPlacement { epoch, revision: 1 };
        let placed = BalancerInstance { placement, ..instance(&[&*ports[host]], external_address(1)) };
        hosts.on(host, |lab| lab.net.plug_balancer(&placed)).unwrap();
    };
    let uplink = |hosts: &Hosts, host: usize| {
        let router = hosts.on(host, |lab| lab.net.tag().router(&topology.router.id));
        rtnetlink::link(Some(&router), ROUTER_UPLINK).unwrap().unwrap().mac.unwrap()
    };
    let macs = [uplink(&hosts, 0), uplink(&hosts, 1)];
    let is_answered_by = |wanted: &[Mac]| arp_responders(&world.0, [203, 0, 113, 50]) == wanted;

    plug(&hosts, 0, 1);
    plug(&hosts, 1, 2);
    await_that("only the new host answers", || is_answered_by(&macs[1..]));
    hosts.first.restart();
    topology.ensure(&hosts);
    plug(&hosts, 0, 1);
    await_that("a restarted agent stays fenced, and fences no other", || is_answered_by(&macs[1..]));

    plug(&hosts, 0, 3);
    await_that("a new placement replaces the stale one", || is_answered_by(&macs[..1]));

    // The second host's port gets the address again, without a load balancer.
    samples::edit(&mut topology.networks[0].0, 0).floating.clear();
    samples::edit(&mut topology.networks[0].0, 1).floating.clear();
    topology.ensure(&hosts);
    assign_floating_ip(&mut topology, (0, 1), 50);
    topology.ensure(&hosts);
    for host in 0..2 {
        hosts.on(host, |lab| lab.net.unplug_balancer(ID)).unwrap();
    }
    await_that("the fence ends with the association", || is_answered_by(&macs[1..]));
}

/// The senders of the replies to one ARP request of the upstream router.
fn arp_responders(world: &Guest, address: [u8; 4]) -> Vec<Mac> {
    let own = rtnetlink::link(Some(&world.namespace), "br0").unwrap().unwrap().mac.unwrap();
    let mut socket = Socket::from(world.run(|| frame_socket("br0", true)).unwrap());
    socket.set_nonblocking(false).unwrap();
    socket.set_read_timeout(Some(SILENCE)).unwrap();
    let kind = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
    let request = [&[0xff; 6], &own.0[..], &kind, &own.0, &[203, 0, 113, 1], &[0; 6], &address].concat();
    socket.write_all(&request).unwrap();
    let (mut frame, mut senders) = ([0; 128], Vec::new());
    while socket.read(&mut frame).is_ok() {
        if frame[12..14] == [8, 6] && frame[20..22] == [0, 2] && frame[28..32] == address {
            senders.push(Mac(frame[22..28].try_into().unwrap()));
        }
    }
    senders
}

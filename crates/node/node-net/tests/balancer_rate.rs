//! A load balancer sustains 1,500 new connections a second to one member, through security groups, a router and VXLAN.
//!
//! Clients close first, which leaves the balancer's source ports in `TIME_WAIT`. Each test needs about one idle core.

#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use driver::balancer::{BalancerSpec, Listener, ListenerId, ListenerProtocol, Member, MemberId};
use driver::balancer::{Pool, PoolId, PoolProtocol};
use driver::{BalancerId, BalancerInstance, BalancerPlacement, Nic};
use node_balancer::{Balancers, Config};
use node_net::lab::hosts::{Hosts, reaches};
use node_net::lab::physical::{Physical, assign_floating_ip, external_address, gateway};
use node_net::lab::topology::Topology;
use node_net::lab::{Guest, TIMEOUT};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use world::World;
use world::os::OsHost;

const PER_SECOND: u32 = 1500;
const CONNECTIONS: u32 = 120 * PER_SECOND;
/// A connection that cannot start within this time of its schedule is missed.
const LAG_MAX: Duration = Duration::from_secs(10);
const CLIENTS: u8 = 60;
const PORT: u16 = 80;
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

struct Case {
    is_http: bool,
    is_ipv6: bool,
    /// Whether the member uses TCP timestamps.
    has_timestamps: bool,
}

#[test]
fn tcp_over_ipv4_without_timestamps() {
    check_rate(Case { is_http: false, is_ipv6: false, has_timestamps: false });
}

#[test]
fn tcp_over_ipv6_with_timestamps() {
    check_rate(Case { is_http: false, is_ipv6: true, has_timestamps: true });
}

#[test]
fn http_over_ipv4_with_timestamps() {
    check_rate(Case { is_http: true, is_ipv6: false, has_timestamps: true });
}

#[test]
fn http_over_ipv6_without_timestamps() {
    check_rate(Case { is_http: true, is_ipv6: true, has_timestamps: false });
}

fn check_rate(case: Case) {
    // The member holds HAProxy's idle connections.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let world = OsHost::world(runtime.handle().clone(), dir.path());

    let hosts = Hosts::new("lr", &["node-2"]);
    let outside = Physical::new(&hosts, &[0, 1]).0;
    let mut topology = Topology::new(190, &[&[0, 1]], 2);
    gateway(&mut topology, "10", 0);
    assign_floating_ip(&mut topology, (0, 0), 50);
    topology.ensure(&hosts);
    let member = topology.guest(&hosts, 0, 1);
    member.ip(&["address", "replace", &member.addresses[1].to_string(), "dev", "eth0", "nodad"]);
    member.ip(&["-6", "route", "replace", "default", "via", "fd00:213:be::1"]);
    outside.ip(&["-6", "route", "add", "fd00:213:be::/64", "via", "2001:db8:113::10"]);
    member.echo(7);
    assert!(reaches(&outside, member.v6()), "the router is ready");
    let timestamps = if case.has_timestamps { "1" } else { "0" };
    member.run(|| std::fs::write("/proc/sys/net/ipv4/tcp_timestamps", timestamps)).unwrap();
    let address = if case.is_ipv6 { member.v6() } else { member.v4() };
    let socket = member.run(|| if case.is_ipv6 { TcpSocket::new_v6() } else { TcpSocket::new_v4() }).unwrap();
    socket.bind(SocketAddr::new(address, PORT)).unwrap();
    runtime.spawn(serve(socket));

    let instance = describe_balancer(&world, &topology, &case, address);
    let balancers =
        Balancers::new(&world, Config::new(dir.path().join("balancers"), qemu::Cgroups::detect(Some("lr"))));
    runtime.block_on(async {
        let namespace = hosts.first.net.plug_balancer(&instance).unwrap();
        balancers.ensure(&instance.spec, &namespace).await.unwrap();
    });
    let vip = if case.is_ipv6 { instance.spec.vips[1] } else { external_address(50) };
    let served = run_clients(&outside, SocketAddr::new(vip, PORT));
    runtime.block_on(balancers.remove(instance.id())).unwrap();
    assert_eq!(served, CONNECTIONS);
}

fn describe_balancer(world: &World, topology: &Topology, case: &Case, member: IpAddr) -> BalancerInstance {
    let port = &topology.networks[0].0.ports[0];
    let of_clients = if case.is_http { ListenerProtocol::Http } else { ListenerProtocol::Tcp };
    let of_members = if case.is_http { PoolProtocol::Http } else { PoolProtocol::Tcp };
    let pool = Pool::new(PoolId::random(world), of_members, vec![Member::new(MemberId::random(world), member, PORT)]);
    let spec = BalancerSpec {
        id: BalancerId::random(world),
        vips: port.addresses.iter().map(ipnet::IpNet::addr).collect(),
        listeners: vec![Listener::new(ListenerId::random(world), of_clients, PORT, Some(pool.id))],
        pools: vec![pool],
    };
    let nics = vec![Nic { port: port.id, network: port.network, mac: port.mac.clone(), mtu: 1450 }];
    BalancerInstance {
        spec: Arc::new(spec),
        placement: BalancerPlacement { epoch: 1, revision: 1 },
        generation: 1,
        nics,
    }
}

async fn serve(socket: TcpSocket) {
    let listener = socket.listen(4096).unwrap();
    let mut connections = JoinSet::new();
    loop {
        connections.spawn(respond(listener.accept().await.unwrap().0));
        while connections.try_join_next().is_some() {}
    }
}

async fn respond(mut stream: TcpStream) -> io::Result<()> {
    loop {
        stream.read_exact(&mut [0; REQUEST.len()]).await?;
        stream.write_all(RESPONSE).await?;
    }
}

/// Returns the number of connections that were served. A client stops at its first failure.
#[expect(clippy::disallowed_methods, reason = "the clients are threads inside a namespace")]
fn run_clients(outside: &Guest, vip: SocketAddr) -> u32 {
    // Each has its own address, so that few connections replace a tracked one.
    let add_address = |client: u8| -> IpAddr {
        let prefix = if vip.is_ipv6() { "2001:db8:80::" } else { "192.0.2." };
        let address = format!("{prefix}{}", 100 + client);
        outside.ip(&["address", "add", &address, "dev", "lo"]);
        address.parse().unwrap()
    };
    let sources: Vec<IpAddr> = (0..CLIENTS).map(add_address).collect();
    let begun = std::time::Instant::now();
    let run_client = &|first: u32, source: IpAddr| -> u32 {
        let mut served = 0;
        for number in (first..CONNECTIONS).step_by(CLIENTS.into()) {
            let due = Duration::from_secs(number.into()) / PER_SECOND;
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
            let is_missed = begun.elapsed() > due + LAG_MAX;
            let result = if is_missed { Err(io::Error::other("missed")) } else { request(source, vip) };
            if let Err(error) = result {
                println!("connection {number}: {error}");
                break;
            }
            served += 1;
        }
        served
    };
    let served = std::thread::scope(|scope| {
        let mut clients = Vec::new();
        for (first, source) in (0..).zip(sources) {
            clients.push(scope.spawn(move || outside.run(|| Ok(run_client(first, source))).unwrap()));
        }
        clients.into_iter().map(|client| client.join().unwrap()).sum()
    });
    println!("the clients ran for {:.1} s", begun.elapsed().as_secs_f64());
    served
}

fn request(source: IpAddr, vip: SocketAddr) -> io::Result<()> {
    let mut socket = Socket::new(Domain::for_address(vip), Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(source, 0).into())?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect_timeout(&vip.into(), TIMEOUT)?;
    socket.write_all(REQUEST)?;
    let mut response = [0; RESPONSE.len()];
    socket.read_exact(&mut response)?;
    if response == RESPONSE { Ok(()) } else { Err(io::Error::other(String::from_utf8_lossy(&response))) }
}

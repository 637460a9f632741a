//! DHCP, router advertisements and metadata, and their identification of guests by tap.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, SocketAddrV6, TcpListener, UdpSocket};
use std::sync::Arc;

use driver::{GuestId, NetworkState, PostFuture, PostOutcome, Run, StopCause, Watcher};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};

use super::frames::{self, dhcp_option};
use super::lab::{Guest, Lab, SILENCE, TIMEOUT, http, resolvers};
use super::samples;
use crate::names::METADATA;

/// A client's socket, which needs no address.
pub(super) fn client(guest: &Guest) -> UdpSocket {
    let open = || {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None)?;
        socket.set_broadcast(true)?;
        socket.bind_device(Some(b"eth0"))?;
        socket.bind(&SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 68).into())?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(UdpSocket::from(socket))
    };
    guest.run(open).unwrap()
}

pub(super) fn ask(client: &UdpSocket, message: &[u8]) -> io::Result<Vec<u8>> {
    client.send_to(message, (Ipv4Addr::BROADCAST, 67))?;
    let mut buffer = [0u8; 1500];
    let (length, _) = client.recv_from(&mut buffer)?;
    Ok(buffer[..length].to_vec())
}

fn kind(answer: &[u8]) -> u8 {
    dhcp_option(answer, 53).unwrap()[0]
}

#[test]
fn dhcp_gives_each_port_its_own_address_and_nothing_else() {
    let lab = Lab::new("dh");
    let network = samples::network(10);
    lab.net.ensure(&network).unwrap();
    let (a, b) = (lab.bare_guest(&network, &network.ports[0]), lab.bare_guest(&network, &network.ports[1]));
    let (on_a, on_b) = (client(&a), client(&b));
    let none = Ipv4Addr::UNSPECIFIED;
    let watcher = b.nic();

    let offer = ask(&on_a, &frames::dhcp(1, frames::mac(&a.mac), none, &[])).unwrap();
    assert_eq!((kind(&offer), &offer[16..20]), (2, &[198, 19, 10, 5][..]));
    let wanted = [(50, &[198, 19, 10, 5][..]), (54, &METADATA.octets()[..])];
    let ack = ask(&on_a, &frames::dhcp(3, frames::mac(&a.mac), none, &wanted)).unwrap();
    assert_eq!((kind(&ack), &ack[16..20]), (5, &[198, 19, 10, 5][..]));
    assert_eq!(dhcp_option(&ack, 1).unwrap(), [255, 255, 255, 0]);
    assert_eq!(dhcp_option(&ack, 3).unwrap(), [198, 19, 10, 1]);
    assert_eq!(dhcp_option(&ack, 12).unwrap(), b"guest5");
    assert_eq!(dhcp_option(&ack, 26).unwrap(), 1450u16.to_be_bytes());

    let of_b = [(50, &[198, 19, 10, 6][..])];
    let refusal = ask(&on_a, &frames::dhcp(3, frames::mac(&a.mac), none, &of_b)).unwrap();
    assert_eq!(kind(&refusal), 6, "a request for another port's address is rejected");
    on_a.set_read_timeout(Some(SILENCE)).unwrap();
    assert!(ask(&on_a, &frames::dhcp(1, frames::mac(&b.mac), none, &[])).is_err(), "b's MAC address on a's tap");

    let own = ask(&on_b, &frames::dhcp(1, frames::mac(&b.mac), none, &[])).unwrap();
    assert_eq!(&own[16..20], [198, 19, 10, 6]);
    let seen = watcher.until(|frame| frames::contains(frame, b"guest6"));
    assert!(!seen.iter().any(|frame| frames::contains(frame, b"guest5")), "b saw a reply to a");
}

#[test]
fn guest_gets_a_working_address_from_advertisements() {
    let lab = Lab::new("ra");
    let network = samples::network(11);
    lab.net.ensure(&network).unwrap();
    let (a, b) = (lab.bare_guest(&network, &network.ports[0]), lab.bare_guest(&network, &network.ports[1]));
    a.await_v6();
    b.await_v6();
    assert!(a.ip(&["-6", "route", "show", "default"]).contains("via fe80::"), "a has a default route");
    b.echo(7);
    assert!(super::lab::echoes(&mut a.connect(b.v6(), 7).unwrap()));
}

#[test]
fn dhcp_renewal_survives_a_flood() {
    let lab = Lab::new("rn");
    let network = samples::network(15);
    lab.net.ensure(&network).unwrap();
    let (a, b) = (lab.guest(&network, &network.ports[0]), lab.bare_guest(&network, &network.ports[1]));
    let IpAddr::V4(own) = a.v4() else { panic!() };
    let on_a = client(&a);
    // A guest that has its address renews by unicast.
    on_a.send_to(&frames::dhcp(3, frames::mac(&a.mac), own, &[]), (METADATA, 67)).unwrap();
    let mut buffer = [0u8; 1500];
    let (length, server) = on_a.recv_from(&mut buffer).unwrap();
    assert_eq!((kind(&buffer[..length]), server.ip()), (5, METADATA.into()));

    for _ in 0..1000 {
        on_a.send_to(&frames::dhcp(1, frames::mac(&a.mac), own, &[]), (Ipv4Addr::BROADCAST, 67)).unwrap();
    }
    assert_eq!(kind(&ask(&client(&b), &frames::dhcp(1, frames::mac(&b.mac), own, &[])).unwrap()), 2);
    on_a.set_read_timeout(Some(SILENCE)).unwrap();
    let answers = std::iter::from_fn(|| on_a.recv(&mut buffer).ok()).count();
    assert!((1..100).contains(&answers), "{answers} answers");
}

/// Stores one password, for a's guest.
#[derive(Default)]
struct PasswordStore(std::sync::OnceLock<String>);

impl Watcher for PasswordStore {
    fn ended(&self, _: GuestId, _: Run, _: StopCause) {}
    fn stalled(&self, _: GuestId, _: Run, _: Option<driver::Failure>) {}
    fn changed(&self) {}

    fn posted(&self, guest: GuestId, password: String) -> PostFuture {
        assert_eq!(guest, samples::port(12, 5).guest);
        let same = *self.0.get_or_init(|| password.clone()) == password;
        Box::pin(std::future::ready(if same { PostOutcome::Stored } else { PostOutcome::Conflict }))
    }
}

/// Two guests; b has port security disabled.
fn with_open_b(number: u16) -> NetworkState {
    let mut network = samples::network(number);
    samples::edit(&mut network, 1).secured = false;
    network
}

#[test]
fn metadata_identifies_guest_by_tap_not_address() {
    let lab = Lab::new("md");
    let network = with_open_b(12);
    let [a, b] = lab.start(&network);
    let path = "/openstack/latest/meta_data.json";
    assert_eq!(a.metadata(path).unwrap(), (200, "{\"port\":5}".to_string()));
    assert_eq!(b.metadata(path).unwrap(), (200, "{\"port\":6}".to_string()));
    a.await_v6();
    assert_eq!(a.metadata_v6(path).unwrap(), (200, "{\"port\":5}".to_string()));
    assert_eq!(a.metadata("/openstack/2012-08-10").unwrap(), (200, "meta_data.json".to_string()));
    assert_eq!(a.metadata("/openstack/latest/user_data").unwrap().0, 404);
    let post = |path: &str, body: &str| {
        let head = format!("POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}", body.len());
        http(a.connect(METADATA, 80).unwrap(), &format!("{head}\r\n\r\n{body}")).unwrap().0
    };
    assert_eq!(post("/", ""), 405);
    let (mut unread, mut response) = (a.connect(METADATA, 80).unwrap(), String::new());
    unread.write_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n").unwrap();
    unread.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 405 ") && response.contains("connection: close\r\n"), "{response}");
    let password = "/openstack/2013-04-04/password";
    assert_eq!(post(password, "secret"), 503, "no watcher is registered");
    let password_store: Arc<dyn Watcher> = Arc::new(PasswordStore::default());
    lab.net.watch(&password_store);
    let answers = ["secret", "secret", "another", "", &"x".repeat(2000)].map(|body| post(password, body));
    assert_eq!(answers, [200, 200, 409, 400, 400]);

    // b spoofs a's address and announces it. It may get its own documents or nothing.
    b.ip(&["address", "flush", "dev", "eth0"]);
    b.ip(&["address", "add", &a.addresses[0].to_string(), "dev", "eth0"]);
    b.ip(&["route", "add", "default", "via", "198.19.12.1"]);
    let claim = frames::arp(2, frames::mac(&b.mac), "198.19.12.5".parse().unwrap(), METADATA);
    let nic = b.nic();
    for _ in 0..3 {
        nic.send(&frames::ethernet([0xff; 6], frames::mac(&b.mac), 0x0806, &claim));
        if let Ok((_, body)) = b.metadata_within(path, SILENCE) {
            assert!(!body.contains("\"port\":5"), "b read a's documents");
        }
    }
    // Replies to a do not reach b either: a gets its own reply, or none while b is spoofing.
    let nic = b.nic();
    nic.send(&frames::ethernet([0xff; 6], frames::mac(&b.mac), 0x0806, &claim));
    if let Ok((_, body)) = a.metadata_within(path, SILENCE) {
        assert!(body.contains("\"port\":5"), "{body}");
    }
    let end = frames::udp4((a.v4(), 9), (b.v4(), 9), b"good");
    a.nic().send(&frames::ethernet(frames::mac(&b.mac), frames::mac(&a.mac), 0x0800, &end));
    let seen = nic.until(|frame| frames::contains(frame, b"good"));
    let leaked = |frame: &&Vec<u8>| frames::contains(frame, b"\"port\":5") || frames::contains(frame, b"HTTP/1.1 200");
    assert_eq!(seen.iter().find(leaked), None, "b saw a reply to a");
}

#[test]
fn dns_queries_are_forwarded_to_host_resolvers() {
    let lab = Lab::new("dn");
    let mut network = samples::network(16);
    samples::spec(&mut network).subnets[0].dns.clear();
    let [a] = lab.start(&network);
    let offer = ask(&client(&a), &frames::dhcp(1, frames::mac(&a.mac), Ipv4Addr::UNSPECIFIED, &[])).unwrap();
    assert_eq!(dhcp_option(&offer, 6).unwrap(), METADATA.octets(), "a subnet without DNS servers uses the node");

    let resolver = Ipv4Addr::new(127, 0, 16, 53);
    let (short, long) = (UdpSocket::bind((resolver, 53)).unwrap(), TcpListener::bind((resolver, 53)).unwrap());
    std::fs::write(resolvers("dn"), format!("nameserver {resolver}\n")).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0u8; 100];
        let (length, from) = short.recv_from(&mut buffer).unwrap();
        short.send_to(&[&buffer[..length], b"an answer"].concat(), from).unwrap();
        let mut stream = long.accept().unwrap().0;
        io::copy(&mut stream.try_clone().unwrap(), &mut stream)
    });
    let socket = a.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The client accepts a reply only from the address that it queried.
    socket.connect((METADATA, 53)).unwrap();
    socket.send(b"a whole question").unwrap();
    let mut buffer = [0u8; 100];
    let length = socket.recv(&mut buffer).unwrap();
    assert_eq!(&buffer[..length], b"a whole questionan answer");
    assert!(super::lab::echoes(&mut a.connect(METADATA, 53).unwrap()), "DNS over TCP");
}

#[test]
fn guests_find_servers_of_their_project_by_name() {
    let lab = Lab::new("nm");
    let mut network = samples::network(19);
    let [a] = lab.start(&network);
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii("Guest6.example.org.").unwrap(), RecordType::A));
    let query = query.to_vec().unwrap();
    let socket = a.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.connect((METADATA, 53)).unwrap();
    let short = || {
        socket.send(&query).unwrap();
        let mut buffer = [0u8; 512];
        let length = socket.recv(&mut buffer).unwrap();
        Message::from_vec(&buffer[..length]).unwrap()
    };
    let found = |answer: Message| answer.answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>();
    assert_eq!(found(short()), ["198.19.19.6"]);
    let mut stream = a.connect(METADATA, 53).unwrap();
    let length = u16::try_from(query.len()).unwrap().to_be_bytes();
    for _ in 0..2 {
        io::Write::write_all(&mut stream, &[&length, &query[..]].concat()).unwrap();
        let mut head = [0u8; 2];
        io::Read::read_exact(&mut stream, &mut head).unwrap();
        let mut answer = vec![0; u16::from_be_bytes(head).into()];
        io::Read::read_exact(&mut stream, &mut answer).unwrap();
        assert_eq!(found(Message::from_vec(&answer).unwrap()), ["198.19.19.6"]);
    }

    samples::edit(&mut network, 1).project = "p2".into();
    network.version = 2;
    lab.net.ensure(&network).unwrap();
    assert_eq!(short().metadata.response_code, ResponseCode::NXDomain);
}

/// The reply that a guest gets to a DHCPv6 message.
pub(super) fn ask_v6(guest: &Guest, message: &[u8]) -> Vec<u8> {
    let open = || {
        let socket = UdpSocket::bind("[::]:546")?;
        let nic = rustix::net::netdevice::name_to_index(&socket, "eth0")?;
        Ok((socket, SocketAddrV6::new("ff02::1:2".parse().unwrap(), 547, 0, nic)))
    };
    let (socket, servers) = guest.run(open).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.send_to(message, servers).unwrap();
    let mut buffer = [0u8; 200];
    let (length, _) = socket.recv_from(&mut buffer).unwrap();
    buffer[..length].to_vec()
}

#[test]
fn dhcpv6_serves_options() {
    let lab = Lab::new("d6");
    let mut network = samples::network(17);
    let url = driver::Dhcpv6Option::parse("bootfile-url", "tftp://[fd00::9]/b").unwrap();
    samples::edit(&mut network, 0).dhcpv6_options.extend(url);
    lab.net.ensure(&network).unwrap();
    let a = lab.bare_guest(&network, &network.ports[0]);
    a.await_v6();
    let answer = ask_v6(&a, &[11, 1, 2, 3]);
    assert_eq!(answer[..4], [7, 1, 2, 3]);
    let server: std::net::Ipv6Addr = "2001:db8::53".parse().unwrap();
    assert!(frames::contains(&answer, &server.octets()));
    assert!(frames::contains(&answer, b"\0\x3b\0\x12tftp://[fd00::9]/b"), "{answer:?}");
}

#[test]
fn dhcpv6_assigns_each_port_its_own_address() {
    let lab = Lab::new("a6");
    let mut network = samples::network(24);
    let subnet = &mut samples::spec(&mut network).subnets[1];
    (subnet.dhcp, subnet.dhcpv6, subnet.managed, subnet.leased) = (false, false, true, true);
    lab.net.ensure(&network).unwrap();
    let solicit = [&[1, 1, 2, 3][..], &[0, 1, 0, 2, 9, 9], &[0, 3, 0, 12], &[0; 12]].concat();
    for port in &network.ports {
        let guest = lab.bare_guest(&network, port);
        // Its link-local address may take a moment.
        super::lab::await_that("the guest has a link-local address", || {
            guest.ip(&["-6", "address", "show"]).contains("fe80::")
        });
        let answer = ask_v6(&guest, &solicit);
        let IpAddr::V6(own) = guest.v6() else { panic!() };
        assert_eq!(answer[..4], [2, 1, 2, 3]);
        assert!(frames::contains(&answer, &own.octets()), "{own} is not in {answer:?}");
        assert!(!guest.ip(&["-6", "address", "show"]).contains("fd00:"), "no address is formed");
    }
}

#[test]
fn kernel_without_ipv6_serves_ipv4() {
    super::WITHOUT_IPV6.set(true);
    let lab = Lab::new("vf");
    let mut network = samples::network(18);
    samples::spec(&mut network).host_access = true;
    samples::join(&mut network, 18, "r18");
    let [a] = lab.start(&network);
    assert_eq!(a.metadata("/").unwrap().0, 200);
    for namespace in [format!("ms-vf-{}", network.spec.id), "msr-vf-r18".into()] {
        let shown = |what| crate::programs::run(Some(&namespace), "ip", &["-6", what, "show"], "").unwrap();
        let ours = [shown("address"), shown("route")].concat();
        assert!(!ours.contains("fd00:") && !ours.contains("a9fe:a9fe"), "{ours}");
    }
}

#[test]
fn node_exposes_no_other_ports() {
    let lab = Lab::new("na");
    let network = samples::network(13);
    let [a] = lab.start(&network);
    let gateway: Ipv4Addr = "198.19.13.1".parse().unwrap();
    for (address, port) in [(gateway, 22), (gateway, 80), (METADATA, 22), (METADATA, 8080)] {
        assert!(a.cannot_connect(address, port), "{address}:{port} answered");
    }
    assert_eq!(a.metadata("/").unwrap().0, 200, "metadata is still served");
}

#[test]
fn slow_guest_affects_only_itself() {
    let lab = Lab::new("sl");
    let network = samples::network(14);
    let [a, b] = lab.start(&network);
    let idle: Vec<_> = (0..8).map(|_| a.connect(METADATA, 80).unwrap()).collect();
    // A connection over the limit is closed without a response.
    assert!(!matches!(a.metadata("/"), Ok((200, _))));
    assert_eq!(b.metadata("/").unwrap().0, 200);
    drop(idle);
    super::lab::await_that("a is served again", || matches!(a.metadata("/"), Ok((200, _))));
}

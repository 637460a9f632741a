//! Tests for features that a developer's kernel may lack: in-kernel WireGuard, VLANs and trunks. The `kernel` suite
//! runs them on Debian's kernel.

#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod oracle;
mod provider;
mod qos;
mod trunks;

use std::io::Read as _;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::process::Command;
use std::sync::Arc;

use node_net::lab::hosts::{Hosts, PORT, parts, reaches};
use node_net::lab::physical::{Physical, WORLD, assign_floating_ip, external_address, gateway};
use node_net::lab::topology::Topology;
use node_net::lab::{Guest, TIMEOUT, samples};

/// The guest's source address as seen from the external network.
fn seen_as(guest: &Guest, world: &Guest) -> IpAddr {
    let listener = world.run(|| TcpListener::bind((WORLD, 0))).unwrap();
    let port = listener.local_addr().unwrap().port();
    // An ARP resolution that began while the upstream router was unreachable can still fail the first attempt.
    let mut call = guest.connect(WORLD, port).or_else(|_| guest.connect(WORLD, port)).unwrap();
    let caller = listener.accept().unwrap().1;
    assert_eq!(call.read(&mut [0]).unwrap(), 0, "the listener has hung up");
    caller.ip()
}

#[test]
fn router_uplink_vlans_are_isolated() {
    let hosts = Hosts::new("ov", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    let mut topology = Topology::new(110, &[&[0, 0, 1]], 2);
    gateway(&mut topology, "10", 1);
    assign_floating_ip(&mut topology, (0, 1), 50);
    topology.router.gateway.as_mut().unwrap().vlan = Some(42);
    topology.ensure(&hosts);
    let guests: Vec<Guest> = (0..3).map(|port| topology.guest(&hosts, 0, port)).collect();
    guests[1].echo(7);
    assert!(
        guests.iter().all(|guest| guest.cannot_connect(WORLD, 7)),
        "the upstream router is unreachable until it uses the VLAN"
    );

    world.tag(42);
    for (guest, last) in guests.iter().zip([10, 50, 10]) {
        assert_eq!(seen_as(guest, &world.0), external_address(last));
    }
    assert!(reaches(&world.0, external_address(50)));

    // Another VLAN, as after a change of the external network.
    topology.router.gateway.as_mut().unwrap().vlan = Some(43);
    topology.revision += 1;
    topology.ensure(&hosts);
    assert!(world.0.cannot_connect(external_address(50), 7));
    world.tag(43);
    assert!(reaches(&world.0, external_address(50)));

    // And no VLAN.
    topology.router.gateway.as_mut().unwrap().vlan = None;
    topology.revision += 1;
    topology.ensure(&hosts);
    assert!(world.0.cannot_connect(external_address(50), 7));
}

/// The output of a program run in a host's namespace.
fn run_on(hosts: &Hosts, host: usize, arguments: &[&str]) -> String {
    let mut command = Command::new("ip");
    let output = command.args(["netns", "exec", &hosts.host(host)]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The state of a host's device, if the kernel implements it.
fn show_tunnel(hosts: &Hosts, host: usize) -> String {
    let namespace = hosts.lab(host).tunnel_namespace();
    run_on(hosts, host, &["ip", "-netns", &namespace, "link", "show", "type", "wireguard"])
}

#[test]
fn hosts_encrypt_with_kernel_wireguard() {
    let hosts = Hosts::new("ow", &["node-2"]);
    let mut whole = samples::network(120);
    samples::spec(&mut whole).segment = Some(7120);
    samples::spec(&mut whole).mtu = 8850;
    let mut states = parts(&whole, &[0, 1], 2);
    for ((host, state), underlay) in states.iter_mut().enumerate().zip(hosts.encrypt()) {
        state.remote.underlay = underlay;
        hosts.ensure(host, state).unwrap();
        assert!(show_tunnel(&hosts, host).contains("UP"));
        let plain = format!(
            "table inet t {{ chain c {{ type filter hook input priority 0; iifname eth0 udp dport {PORT} drop; }}; }}"
        );
        run_on(&hosts, host, &["nft", &plain]);
    }
    let a = hosts.first.guest(&states[0], &states[0].ports[0]);
    let b = hosts.others[0].guest(&states[1], &states[1].ports[0]);
    b.echo(7);
    assert!(reaches(&a, b.v4()), "reachable although unencrypted VXLAN is blocked");

    // As after `config set network.mtu 9000`.
    for (host, state) in states.iter_mut().enumerate() {
        run_on(&hosts, host, &["ip", "link", "set", "eth0", "mtu", "9000"]);
        Guest::within(hosts.cable(), &[]).ip(&["link", "set", &format!("p{host}"), "mtu", "9000"]);
        Arc::make_mut(&mut state.remote.underlay).tunnel_mtu = Some(8920);
        hosts.ensure(host, state).unwrap();
        assert!(show_tunnel(&hosts, host).contains("mtu 8920"));
    }
    // Too small a path would answer with an ICMP error, and this datagram is sent only once.
    let (receiver, payload) = (b.run(|| UdpSocket::bind("0.0.0.0:9")).unwrap(), [0; 8850 - 28]);
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    a.run(|| UdpSocket::bind("0.0.0.0:0")?.send_to(&payload, (b.v4(), 9))).unwrap();
    assert_eq!(receiver.recv(&mut [0; 9000]).unwrap(), payload.len());
}

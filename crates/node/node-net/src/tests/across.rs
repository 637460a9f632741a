//! Overlay tests: hosts that share only an L2 segment form one network.

use std::io::Read;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use driver::{NetworkState, PortState, RemoteState, Underlay};

use super::hosts::{Hosts, name, parts, port_location, reaches};
use super::lab::{Guest, Lab, SILENCE, TIMEOUT, await_that, echoes};
use super::samples;
use crate::names::OVERLAY;
use crate::sys::{frame_socket, in_namespace};
use crate::{netns, nft, rtnetlink, vxlan_probe};

/// Whether a broadcast from `speaker` reaches `listener`.
fn receives_broadcast(listener: &Guest, speaker: &Guest) -> bool {
    let listener_socket = listener.run(|| UdpSocket::bind("0.0.0.0:4000")).unwrap();
    listener_socket.set_read_timeout(Some(SILENCE)).unwrap();
    speaker
        .run(|| {
            let sender = UdpSocket::bind("0.0.0.0:0")?;
            sender.set_broadcast(true)?;
            sender.send_to(b"who?", "255.255.255.255:4000")
        })
        .unwrap();
    listener_socket.recv(&mut [0; 8]).is_ok()
}

/// Applies the network on all hosts, with port `n` on host `at_hosts[n]`, and returns their descriptions.
fn ensure_parts(hosts: &Hosts, whole: &NetworkState, at_hosts: &[usize]) -> Vec<NetworkState> {
    let states = parts(whole, at_hosts, hosts.count());
    states.iter().enumerate().for_each(|(host, state)| hosts.ensure(host, state).unwrap());
    states
}

#[test]
fn guests_of_one_network_reach_each_other_across_hosts() {
    let hosts = Hosts::new("ax", &["node-2"]);
    let mut whole = samples::network(70);
    samples::spec(&mut whole).segment = Some(7070);
    let states = ensure_parts(&hosts, &whole, &[0, 1]);
    let a = hosts.first.guest(&states[0], &states[0].ports[0]);
    let b = hosts.others[0].guest(&states[1], &states[1].ports[0]);
    b.echo(7);
    assert!(reaches(&a, b.v4()));
    a.await_v6();
    b.await_v6();
    assert!(reaches(&a, b.v6()));
    assert!(receives_broadcast(&b, &a), "broadcasts reach guests on other hosts");
    // Large packets arrive intact, although they exceed the underlay MTU once encapsulated.
    assert!(gets_large(&b, &a));
    assert_eq!(
        (a.metadata("/").unwrap().0, b.metadata("/").unwrap().0),
        (200, 200),
        "each host serves metadata to its own guests"
    );

    // Ensuring again from a new process changes nothing.
    let mut connection = a.connect(b.v4(), 7).unwrap();
    let mut hosts = hosts;
    hosts.first.restart();
    let without_remote_state = NetworkState { remote: RemoteState::default(), ..states[0].clone() };
    hosts.ensure(0, &without_remote_state).unwrap();
    assert!(echoes(&mut connection), "connections survive until the new process receives remote state");
    hosts.ensure(0, &states[0]).unwrap();
    assert!(echoes(&mut connection));

    // The remote port is gone: its host may no longer send into the network, and a new process removes its entries too.
    hosts.first.restart();
    let alone = parts(&whole, &[0, 0], 2);
    let left = NetworkState { version: 2, ports: states[0].ports.clone(), ..alone[0].clone() };
    hosts.ensure(0, &left).unwrap();
    await_that("traffic from the other host is dropped", || b.cannot_connect(a.v4(), 7));

    let namespace = format!("ms-ax-{}", whole.spec.id);
    assert_eq!(rtnetlink::fdb(&namespace, OVERLAY, 1).unwrap(), [].into());

    // A process that never created the network removes all of it.
    hosts.ensure(0, &NetworkState { version: 3, ..states[0].clone() }).unwrap();
    let allowed = |_: &Lab| crate::nft::elements(None, "mainstay_ax_4", "senders").unwrap().len();
    assert_eq!(hosts.on(0, allowed), 1);
    hosts.first.restart();
    hosts.on(0, |lab| lab.net.remove(whole.spec.id)).unwrap();
    assert_eq!(hosts.on(0, allowed), 0);
}

#[test]
fn host_cannot_spoof_another_hosts_guest() {
    let hosts = Hosts::new("ay", &["node-2", "node-3"]);
    let mut whole = samples::network(71);
    samples::spec(&mut whole).segment = Some(7171);
    whole.ports.push(Arc::new(samples::port(71, 7)));
    let states = ensure_parts(&hosts, &whole, &[0, 1, 2]);
    let a = hosts.first.guest(&states[0], &states[0].ports[0]);
    let b = hosts.others[0].guest(&states[1], &states[1].ports[0]);
    a.echo(7);
    assert!(reaches(&b, a.v4()));

    // The third host is compromised: it gives its guest the MAC and IP address of the second host's guest.
    let mut compromised = states[2].clone();
    let spoofer = PortState { id: states[2].ports[0].id, ..(*states[1].ports[0]).clone() };
    compromised.ports = [Arc::new(spoofer)].into();
    compromised.remote.locations = Some([port_location(&states[0].ports[0], 0)].into_iter().collect());
    compromised.version = 2;
    hosts.ensure(2, &compromised).unwrap();
    let c = hosts.others[1].guest(&compromised, &compromised.ports[0]);
    assert!(c.cannot_connect(a.v4(), 7));
    assert!(reaches(&b, a.v4()), "the address's owner is unaffected");

    // It has no port in this network, but sends into it anyway.
    let mut foreign = samples::network(72);
    samples::spec(&mut foreign).segment = Some(7272);
    let states = parts(&foreign, &[0, 0], 3);
    hosts.ensure(0, &states[0]).unwrap();
    let d = hosts.first.guest(&states[0], &states[0].ports[0]);
    d.echo(7);
    let mut intruder = states[2].clone();
    intruder.ports = [Arc::new(samples::port(72, 9))].into();
    hosts.ensure(2, &intruder).unwrap();
    let e = hosts.others[1].guest(&intruder, &intruder.ports[0]);
    assert!(e.cannot_connect(d.v4(), 7));
}

/// Whether this text appears in clear on the underlay while `action` runs. Asserts that some frames pass.
fn is_visible_on_underlay(hosts: &Hosts, text: &[u8], action: impl FnOnce()) -> bool {
    let listener_socket = in_namespace(&netns::path(&hosts.cable()), || frame_socket("p0", true)).unwrap();
    let listener_socket = socket2::Socket::from(listener_socket);
    listener_socket.set_nonblocking(false).unwrap();
    listener_socket.set_read_timeout(Some(SILENCE)).unwrap();
    action();
    let (mut frames, mut read, mut buffer) = (0, false, [0; 4096]);
    while let Ok(length) = (&listener_socket).read(&mut buffer) {
        frames += 1;
        read |= super::frames::contains(&buffer[..length], text);
    }
    assert!(frames > 0, "no frames on the underlay");
    read
}

/// Whether a packet of the network's MTU arrives, at the latest after path MTU discovery.
fn gets_large(to: &Guest, from: &Guest) -> bool {
    let listener_socket = to.run(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
    listener_socket.set_read_timeout(Some(SILENCE)).unwrap();
    (0..10).any(|_| {
        // The sender's own kernel may reject it as too large.
        let _rejected = from.run(|| UdpSocket::bind("0.0.0.0:0")?.send_to(&[1; 1422], SocketAddr::new(to.v4(), 9)));
        listener_socket.recv(&mut [0; 2000]).is_ok_and(|length| length == 1422)
    })
}

fn send_text(from: &Guest, to: IpAddr, text: &[u8]) {
    from.run(|| UdpSocket::bind("0.0.0.0:0")?.send_to(text, SocketAddr::new(to, 9))).unwrap();
}

#[test]
fn traffic_between_hosts_is_encrypted() {
    let hosts = Hosts::new("az", &["node-2"]);
    let mut whole = samples::network(73);
    samples::spec(&mut whole).segment = Some(7373);
    let mut states = ensure_parts(&hosts, &whole, &[0, 1]);
    let a = hosts.first.guest(&states[0], &states[0].ports[0]);
    let b = hosts.others[0].guest(&states[1], &states[1].ports[0]);
    b.echo(7);
    assert!(reaches(&a, b.v4()));
    assert!(
        is_visible_on_underlay(&hosts, b"a secret", || send_text(&a, b.v4(), b"a secret")),
        "readable without encryption"
    );

    for ((host, state), underlay) in states.iter_mut().enumerate().zip(hosts.encrypt()) {
        state.remote.underlay = underlay;
        state.version = 2;
        hosts.ensure(host, state).unwrap();
    }
    assert!(reaches(&a, b.v4()));
    assert!(!is_visible_on_underlay(&hosts, b"a secret", || send_text(&a, b.v4(), b"a secret")));
    assert!(gets_large(&b, &a), "large packets pass despite the encryption overhead");
    // A new process finds the key that the node has reported.
    let reported = states[1].remote.underlay.peers.get(&name(0)).unwrap().tunnel.clone().unwrap();
    assert_eq!(hosts.on(0, |lab| lab.net.public_key().unwrap()), reported.key);
}

#[test]
fn new_key_is_installed_with_the_underlay_that_has_it() {
    let hosts = Hosts::new("rk", &["node-2"]);
    let mut whole = samples::network(79);
    samples::spec(&mut whole).segment = Some(7979);
    let mut states = parts(&whole, &[0, 1], 2);
    for ((host, state), underlay) in states.iter_mut().enumerate().zip(hosts.encrypt()) {
        state.remote.underlay = underlay;
        hosts.ensure(host, state).unwrap();
    }
    let a = hosts.first.guest(&states[0], &states[0].ports[0]);
    let b = hosts.others[0].guest(&states[1], &states[1].ports[0]);
    b.echo(7);
    let mut connection = a.connect(b.v4(), 7).unwrap();
    let installed = || hosts.on(0, |lab| lab.net.public_key().unwrap());

    for (round, order) in [(1, [0, 1]), (2, [1, 0])] {
        let previous = installed();
        let report = |key: &str| {
            assert_eq!(installed(), previous, "a key is reported before it is installed");
            assert!(echoes(&mut connection));
            let inside = SocketAddr::new(format!("fd00:78::{round}").parse().unwrap(), super::hosts::PORT);
            Arc::make_mut(&mut states[0].remote.underlay).own = Some(inside);
            let peers = &mut Arc::make_mut(&mut states[1].remote.underlay).peers;
            let mut peer = peers.get(&name(0)).unwrap().clone();
            peer.vxlan_endpoint = inside;
            peer.tunnel.as_mut().unwrap().key = key.to_owned();
            peers.insert(&name(0), peer);
            order.into_iter().for_each(|host| hosts.ensure(host, &states[host]).unwrap());
            assert_eq!(installed(), key);
        };
        assert_ne!(hosts.on(0, |lab| lab.net.replace_key(report).unwrap()), previous);
        // No guest has sent anything since.
        let handshakes = |host| hosts.on(host, |lab| crate::tunnel::list_handshakes(lab.net.tag()).unwrap());
        let has_session = || handshakes(0).into_values().chain(handshakes(1).into_values()).all(|time| time > 0);
        await_that("the hosts complete a handshake", has_session);
        assert!(echoes(&mut connection), "the connection outlives the rotation");
    }
}

#[test]
fn host_renews_the_session_of_a_peer_that_returns() {
    let hosts = Hosts::new("rp", &["node-2"]);
    let mut whole = samples::network(239);
    samples::spec(&mut whole).segment = Some(23_939);
    let mut states = parts(&whole, &[0, 1], 2);
    for ((host, state), underlay) in states.iter_mut().enumerate().zip(hosts.encrypt()) {
        state.remote.underlay = underlay;
        hosts.ensure(host, state).unwrap();
    }
    // No guest runs, so only the agent can start a handshake.
    let handshakes = || hosts.on(0, |lab| crate::tunnel::list_handshakes(lab.net.tag()).unwrap());
    let mut alone = states[0].clone();
    Arc::make_mut(&mut alone.remote.underlay).peers = std::iter::empty().collect();
    hosts.ensure(0, &alone).unwrap();
    assert!(handshakes().is_empty());

    hosts.ensure(0, &states[0]).unwrap();
    await_that("the hosts complete a handshake", || handshakes().into_values().any(|time| time > 0));
}

#[test]
fn first_frame_of_any_mtu_crosses_the_tunnel() {
    let hosts = Hosts::new("mu", &["node-2"]);
    assert_full_size_frames_arrive(&hosts, &hosts.encrypt());
}

#[test]
fn first_frame_of_any_mtu_crosses_without_encryption() {
    let hosts = Hosts::new("mv", &["node-2"]);
    let with_mtu = |host| Underlay { unencrypted_mtu: Some(1500), ..(*super::hosts::underlay(host, 2)).clone() };
    assert_full_size_frames_arrive(&hosts, &[0, 1].map(with_mtu).map(Arc::new));
}

/// Also after the bridge's port to the overlay was removed and restored.
fn assert_full_size_frames_arrive(hosts: &Hosts, underlays: &[Arc<Underlay>]) {
    for (number, mtu) in [(81, 1500), (82, 9000), (83, 1350)] {
        let mut whole = samples::network(number);
        samples::spec(&mut whole).segment = Some(8000 + u32::from(number));
        samples::spec(&mut whole).mtu = mtu;
        let mut states = parts(&whole, &[0, 1], 2);
        for (host, state) in states.iter_mut().enumerate() {
            state.remote.underlay = Arc::clone(&underlays[host]);
            hosts.ensure(host, state).unwrap();
        }
        let a = hosts.first.guest(&states[0], &states[0].ports[0]);
        let b = hosts.others[0].guest(&states[1], &states[1].ports[0]);
        b.echo(7);
        let namespace = hosts.first.net.tag().network(whole.spec.id);
        rtnetlink::apply(Some(&namespace), &[rtnetlink::Change::DeleteLink(OVERLAY)]).unwrap();
        hosts.on(0, |lab| lab.net.repair(whole.spec.id)).unwrap();
        for guest in [&a, &b] {
            guest.ip(&["link", "set", "eth0", "mtu", &mtu.to_string()]);
            guest.await_v6();
        }
        assert!(reaches(&a, b.v4()) && reaches(&a, b.v6()));
        let receiver = b.run(|| UdpSocket::bind("[::]:9")).unwrap();
        receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
        // The sysctl decides whether IPv4 packets have the DF bit.
        for (to, header_bytes, lacks_df) in [(b.v4(), 28, "1"), (b.v4(), 28, "0"), (b.v6(), 48, "0")] {
            let payload = vec![1; usize::from(mtu) - header_bytes];
            let send = || {
                std::fs::write("/proc/sys/net/ipv4/ip_no_pmtu_disc", lacks_df)?;
                UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?.send_to(&payload, (to, 9))
            };
            a.run(send).unwrap();
            assert_eq!(receiver.recv(&mut [0; 9000]).ok(), Some(payload.len()), "{mtu} bytes to {to}, {lacks_df}");
        }
    }
}

#[test]
fn guard_is_restored_after_a_flush_of_the_hosts_ruleset() {
    let hosts = Hosts::new("fr", &["node-2", "node-3"]);
    let networks = [84, 85].map(|number| {
        let mut whole = samples::network(number);
        samples::spec(&mut whole).segment = Some(8000 + u32::from(number));
        ensure_parts(&hosts, &whole, &[0, 1])
    });
    let states = &networks[0];
    let a = hosts.first.guest(&states[0], &states[0].ports[0]);
    let b = hosts.others[0].guest(&states[1], &states[1].ports[0]);
    a.echo(7);
    // The third host has no port in this network.
    let mut intruder = states[2].clone();
    intruder.version = 2;
    intruder.ports = [Arc::new(samples::port(84, 9))].into();
    hosts.ensure(2, &intruder).unwrap();
    let c = hosts.others[1].guest(&intruder, &intruder.ports[0]);
    let apply = |script: &str| hosts.on(0, |_| nft::apply(None, script).unwrap());
    let count_senders =
        || hosts.on(0, |_| nft::elements(None, "mainstay_fr_4", "senders").map_or(0, |found| found.len()));
    let list_rules = || hosts.on(0, |_| nft::list_rules(None, "mainstay_fr_4").ok());
    let intact = list_rules().unwrap();
    let is_intact = || list_rules().is_some_and(|rules| rules == intact) && count_senders() == 2;
    // It has as many rules, for another port.
    let outdated = format!("flush ruleset\n{}", intact.replace("udp dport ", "udp sport "));

    // A change that meets the missing table fails, and its retry restores the other network too.
    apply("flush ruleset");
    let alone = RemoteState { locations: Some(<_>::default()), ..networks[1][0].remote.clone() };
    let alone = NetworkState { version: 2, remote: alone, ..networks[1][0].clone() };
    hosts.ensure(0, &alone).or_else(|_| hosts.ensure(0, &alone)).unwrap();
    assert_eq!(count_senders(), 1);
    hosts.ensure(0, &NetworkState { version: 3, ..networks[1][0].clone() }).unwrap();

    hosts.on(0, |lab| lab.net.watch_guard().unwrap());
    for script in ["flush ruleset", "flush table inet mainstay_fr_4", &outdated] {
        apply(script);
        await_that("the table is restored", is_intact);
        assert!(reaches(&b, a.v4()));
        assert!(c.cannot_connect(a.v4(), 7));
    }
}

#[test]
fn encrypted_overlay_is_independent_of_the_hosts_ruleset() {
    let hosts = Hosts::new("ir", &["node-2", "node-3"]);
    let mut whole = samples::network(87);
    samples::spec(&mut whole).segment = Some(8087);
    let mut states = parts(&whole, &[0, 1], 3);
    // The third host has the tunnel, and no port in this network.
    states[2].ports = [Arc::new(samples::port(87, 9))].into();
    for (host, underlay) in hosts.encrypt().into_iter().enumerate() {
        states[host].remote.underlay = underlay;
        // The second host has used its tunnel before the upgrade.
        Arc::make_mut(&mut states[host].remote.underlay).may_isolate_tunnel = host != 1;
        hosts.ensure(host, &states[host]).unwrap();
    }
    states[1].version += 1;
    let upgraded = Arc::make_mut(&mut states[1].remote.underlay);
    upgraded.may_isolate_tunnel = true;
    upgraded.tunnel_mtu = Some(1420);
    hosts.ensure(1, &states[1]).unwrap();
    let is_isolated = |host| hosts.on(host, |lab| crate::tunnel::find_namespace(lab.net.tag()).is_some());
    assert_eq!([0, 1].map(is_isolated), [true, false]);
    let [a, b, c] = [0, 1, 2].map(|host| hosts.lab(host).guest(&states[host], &states[host].ports[0]));
    a.echo(7);

    // No agent restores anything here.
    let only_wireguard = "flush ruleset\ntable inet site { chain input { type filter hook input priority 0; policy drop;\n\
                          iifname eth0 meta l4proto udp accept; }; }";
    hosts.on(0, |_| nft::apply(None, only_wireguard).unwrap());
    assert!(reaches(&b, a.v4()));
    assert!(c.cannot_connect(a.v4(), 7));
}

#[test]
fn bridge_behind_a_closed_forward_chain_is_found() {
    let hosts = Hosts::new("bf", &["node-2"]);
    let is_filtered = |setting: &str, rule: &str| {
        hosts.on(0, |_| {
            std::fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", setting).unwrap();
            let chain = format!("chain site {{ type filter hook forward priority 0; policy drop; {rule}; }}");
            nft::apply(None, &format!("flush ruleset\ntable ip filter {{ {chain}; }}")).unwrap();
            !crate::bridge_filter::find_filtered(["br-lan".to_owned()].into()).unwrap().is_empty()
        })
    };
    assert!(is_filtered("1", "iifname docker0 accept"));
    assert!(!is_filtered("0", "iifname docker0 accept"));
    assert!(!is_filtered("1", "iifname br-lan oifname br-lan accept"));
    assert!(!is_filtered("1", "iifname \"br-*\" accept"));
}

#[test]
fn probe_finds_a_firewall_that_drops_only_vxlan() {
    let hosts = Hosts::new("fw", &["node-2"]);
    let mut whole = samples::network(86);
    samples::spec(&mut whole).segment = Some(8086);
    let mut states = ensure_parts(&hosts, &whole, &[0, 1]);
    let apply = |script: &str| hosts.on(1, |_| nft::apply(None, script).unwrap());
    let check = |states: &[NetworkState], verdict: &str| {
        let endpoint = states[1].remote.underlay.own.unwrap();
        let is_filtered = || hosts.on(0, |_| vxlan_probe::is_filtered(endpoint, 1520).unwrap());
        assert!(!is_filtered());
        let rule = format!("udp dport {} {verdict}", endpoint.port());
        apply(&format!("table inet firewall {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"));
        await_that("the firewall is found", is_filtered);
        apply("delete table inet firewall");
    };
    check(&states, "reject");
    for ((host, state), underlay) in states.iter_mut().enumerate().zip(hosts.encrypt()) {
        state.remote.underlay = underlay;
        // The host's firewall sees the inside of a tunnel only where that is still on the host.
        Arc::make_mut(&mut state.remote.underlay).may_isolate_tunnel = false;
        state.version = 2;
        hosts.ensure(host, state).unwrap();
    }
    check(&states, "drop");
}

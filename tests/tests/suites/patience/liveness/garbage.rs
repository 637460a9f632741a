//! Garbage and idle connections on every port of a cell: it keeps serving and leaks nothing.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use cell_tests::{ProcessSet, SeededRng, Watcher, until};

use super::{all_alive, suspicions};

/// Connections of each kind at each port.
const MANY: usize = 70;
const LEFT_WITHIN: Duration = Duration::from_secs(60);

/// Descriptors that a process has open.
fn descriptors(pid: u32) -> usize {
    std::fs::read_dir(format!("/proc/{pid}/fd")).map(Iterator::count).unwrap_or_default()
}

fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(to).expect("the port is open");
    stream.set_write_timeout(Some(Duration::from_secs(5))).expect("a socket has timeouts");
    stream.set_read_timeout(Some(Duration::from_millis(100))).expect("a socket has timeouts");
    stream
}

#[test]
fn garbage_and_idle_connections_do_no_harm() {
    let (cell, mut daemons) = ProcessSet::with_new_cell();
    let (main, metrics, dns) = (ProcessSet::address(), ProcessSet::address(), ProcessSet::address());
    let node = ProcessSet::address();
    daemons.serve("main", "control", &main, &["--metrics-listen", &metrics, "--dns-listen", &dns]);
    daemons.set_bootstrap(&[&main]);
    daemons.agent("a", &["node-1"], None, &["--rpc-listen", &node]);
    let watcher = Watcher::new(&cell.home(), &main);
    all_alive(&watcher, &["agent/node-1"]);
    let admin = cell.admin();
    let warm = admin.create("warm");
    admin.reaches(&warm, "ACTIVE");
    let processes = [daemons.pid("main"), daemons.pid("a")];
    let before = processes.map(descriptors);

    let api = cell.url().replace("https://", "");
    let ports: Vec<SocketAddr> =
        [main, api, metrics.clone(), dns.clone(), node].iter().map(|at| at.parse().expect("an address")).collect();
    let mut rng = SeededRng::new(7);
    let mut open = Vec::new();
    let udp = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    for port in &ports {
        for number in 0..MANY {
            // One connection is silent, one sends garbage, and one stalls after the start of a TLS or HTTP request.
            open.push(connect(*port));
            let mut garbage = connect(*port);
            let bytes: Vec<u8> = (0..300).map(|_| u8::try_from(rng.below(256)).unwrap_or(0)).collect();
            let _refused = garbage.write_all(&bytes);
            open.push(garbage);
            let mut slow = connect(*port);
            let begun: &[u8] = if number % 2 == 0 { b"\x16\x03\x01\x02\x00\x01\x00" } else { b"GET / HTTP/1.1\r\nx: " };
            let _refused = slow.write_all(begun);
            open.push(slow);
            let _sent = udp.send_to(&bytes[..number * 4], dns.parse::<SocketAddr>().expect("an address"));
        }
    }

    // Meanwhile both existing and new clients are served.
    let server = admin.create("meanwhile");
    admin.reaches(&server, "ACTIVE");
    for _ in 0..3 {
        cell.operator(&["status"]);
    }
    until("metrics are read", super::WITHIN, || {
        let mut stream = connect(metrics.parse().expect("an address"));
        stream.set_read_timeout(Some(Duration::from_secs(3))).expect("a socket has timeouts");
        let _asked = stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n");
        let mut text = String::new();
        let _as_far_as_it_goes = stream.read_to_string(&mut text);
        if text.contains("mainstay_") { Ok(()) } else { Err(text) }
    });
    for word in ["+notcp", "+tcp"] {
        let (host, port) = dns.split_once(':').expect("an address");
        let zone = std::fs::read(cell.home().join("cell.json")).expect("a cell");
        let zone: serde_json::Value = serde_json::from_slice(&zone).expect("a cell");
        let name = format!("node-1.node.{}", zone["name"].as_str().expect("a name"));
        let words = ["+short", "+time=3", "+tries=3", word, &format!("@{host}"), "-p", port, &name, "A"];
        let output = std::process::Command::new("dig").args(words).output().expect("dig is installed");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "127.0.0.1", "{output:?}");
    }
    let doubted = suspicions(&watcher, &[]);
    assert!(doubted.is_empty() && watcher.ended().is_none(), "{doubted:?}");

    // The cell closes them by timeout, although the clients hold them open.
    until("the cell closes the connections", LEFT_WITHIN, || {
        let now = processes.map(descriptors);
        let few = now.iter().zip(before).all(|(now, before)| *now < before + 20);
        if few { Ok(()) } else { Err(format!("{before:?} and then {now:?}")) }
    });
    drop(open);
    assert!(suspicions(&watcher, &[]).is_empty());
}

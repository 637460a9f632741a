//! Lifecycle: repeated ensures, restarts, kills in mid-operation, and removal.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use driver::NetworkState;

use super::frames;
use super::lab::{Lab, VICTIM, echoes, ip, kill_during, list_rules};
use super::samples::{self, join};
use crate::{Config, NetError, NodeNet, names, netns, programs, rtnetlink};

fn rules_and_addresses(namespace: &str) -> (Vec<String>, String) {
    (list_rules(namespace), programs::run(Some(namespace), "ip", &["-o", "address", "show"], "").unwrap())
}

#[test]
fn guests_survive_agent_restart_and_are_adopted() {
    let mut lab = Lab::new("ad");
    let mut network = samples::network(40);
    samples::spec(&mut network).host_access = true;
    join(&mut network, 40, "r40");
    let [a, b] = lab.start(&network);
    b.echo(7);
    let mut open = a.connect(b.v4(), 7).unwrap();
    let namespace = format!("ms-ad-{}", network.spec.id);
    let before = rules_and_addresses(&namespace);

    lab.restart();
    assert!(echoes(&mut open), "before the network is ensured again");
    let found = lab.net.found().unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].id, network.spec.id);
    let mut taps = found[0].taps.clone();
    taps.sort_unstable();
    assert_eq!(taps, [network.ports[0].id, network.ports[1].id]);

    lab.net.ensure(&network).unwrap();
    assert!(echoes(&mut open), "across adoption");
    assert_eq!(a.metadata("/").unwrap().0, 200, "metadata is served again");
    assert_eq!(rules_and_addresses(&namespace), before, "nothing changed");
}

#[test]
fn tap_is_exclusive_to_one_process() {
    let lab = Lab::new("ta");
    let network = samples::network(41);
    let port = network.ports[0].id;
    assert!(matches!(lab.net.plug(network.spec.id, port, 1), Err(NetError::UnknownPort { .. })));
    lab.net.ensure(&network).unwrap();
    let tap = lab.net.plug(network.spec.id, port, 1).unwrap();
    assert!(matches!(lab.net.plug(network.spec.id, port, 1), Err(NetError::Busy { .. })));
    drop(tap);
    let tap = lab.net.plug(network.spec.id, port, 1).unwrap();
    assert_eq!(lab.net.found().unwrap()[0].taps, [port]);
    lab.net.unplug(network.spec.id, port).unwrap();
    lab.net.unplug(network.spec.id, port).unwrap();
    assert_eq!(lab.net.found().unwrap()[0].taps, []);
    assert!(rustix::io::dup(tap[0].as_fd()).is_ok(), "the holder's descriptor stays valid");
    drop(lab.net.plug(network.spec.id, port, 1).unwrap());
}

#[test]
fn taps_of_a_guest_are_removed_by_its_id() {
    let lab = Lab::new("tby");
    let network = samples::network(47);
    lab.net.ensure(&network).unwrap();
    let [lost, other] = [&network.ports[0], &network.ports[1]];
    for port in [lost, other] {
        drop(lab.net.plug(network.spec.id, port.id, 1).unwrap());
    }
    lab.net.unplug_guest(lost.guest).unwrap();
    assert_eq!(lab.net.found().unwrap()[0].taps, [other.id]);
}

#[test]
fn multi_queue_tap_is_exclusive_and_follows_the_mode() {
    let lab = Lab::new("tq");
    let network = samples::network(42);
    lab.net.ensure(&network).unwrap();
    let plug = |queues| lab.net.plug(network.spec.id, network.ports[0].id, queues);
    drop(plug(1).unwrap());
    let tap = plug(4).unwrap();
    assert!(tap.len() == 4 && matches!(plug(2), Err(NetError::Busy { .. })));
    drop(tap);
    assert_eq!(plug(1).unwrap().len(), 1);
    assert_eq!(lab.net.found().unwrap()[0].taps, [network.ports[0].id]);
}

#[test]
fn a_tap_carries_frames_behind_a_virtio_header() {
    let lab = Lab::new("tf");
    let mut network = samples::network(51);
    samples::spec(&mut network).mtu = 1000;
    lab.net.ensure(&network).unwrap();
    let mut tap = File::from(lab.net.plug(network.spec.id, network.ports[0].id, 1).unwrap().remove(0));
    let own = frames::mac(&network.ports[0].mac);
    let none = (Ipv4Addr::UNSPECIFIED.into(), 68);
    let request = frames::dhcp(1, own, Ipv4Addr::UNSPECIFIED, &[]);
    let request = frames::udp4(none, (Ipv4Addr::BROADCAST.into(), 67), &request);
    let frame = frames::ethernet([0xff; 6], own, 0x0800, &request);
    let mut writer = tap.try_clone().unwrap();
    let (sender, answer) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut buffer = [0u8; 4096];
        while let Ok(length) = tap.read(&mut buffer) {
            if frames::contains(&buffer[..length], b"guest5") {
                return sender.send(buffer[10..length].to_vec());
            }
        }
        Ok(())
    });
    // Retry as clients do: frames sent while the kernel is bringing up the bridge may be lost.
    let ask = |_| {
        writer.write_all(&[&[0; 10], &frame[..]].concat()).unwrap();
        answer.recv_timeout(super::lab::SILENCE).ok()
    };
    let frame = (0..50).find_map(ask).expect("an offer");
    assert_eq!(frame[40..42], [0, 0], "the reply has no UDP checksum that offloading could leave incomplete");
    let offer = frame[42..].to_vec();
    assert_eq!(offer[16..20], [198, 19, 51, 5]);
    assert_eq!(frames::dhcp_option(&offer, 26).unwrap(), 1000u16.to_be_bytes());
}

#[test]
fn crash_leftovers_are_completed_or_removed() {
    let lab = Lab::new("cr");
    let mut network = samples::network(42);
    samples::spec(&mut network).host_access = true;
    join(&mut network, 42, "r42");
    let namespace = format!("ms-cr-{}", network.spec.id);
    // Killed between creating the file and the namespace.
    std::fs::create_dir_all("/run/netns").unwrap();
    std::fs::write(netns::path(&namespace), "").unwrap();
    assert_eq!(lab.net.found().unwrap()[0].id, network.spec.id);
    lab.net.ensure(&network).unwrap();
    // Killed while plugging; an interface whose router was lost; a missing host link; an extra address and route.
    let stray = names::tap(samples::port(42, 99).id);
    ip(Some(&namespace), &format!("tuntap add dev {stray} mode tap"));
    netns::remove("msr-cr-r42").unwrap();
    let host_link = lab.resources().into_iter().find(|name| name.starts_with("msh")).unwrap();
    ip(None, &format!("link delete {host_link}"));
    ip(Some(&namespace), "address add 10.9.9.9/32 dev br0\nroute add 10.8.0.0/16 dev br0 proto static");
    lab.net.ensure(&network).unwrap();
    let links = rtnetlink::links(Some(&namespace)).unwrap();
    assert!(!links.contains_key(&stray));
    assert!(!links["br0"].addresses.contains(&"10.9.9.9/32".parse().unwrap()));
    assert_eq!(ip(Some(&namespace), "route show 10.8.0.0/16"), "");
    assert!(lab.resources().contains(&"msr-cr-r42".to_string()) && lab.resources().contains(&host_link));
    let a = lab.guest(&network, &network.ports[0]);
    assert_eq!(a.metadata("/").unwrap().0, 200);
    // The namespace is lost under a running agent.
    netns::remove(&namespace).unwrap();
    lab.net.ensure(&network).unwrap();
    let b = lab.guest(&network, &network.ports[1]);
    assert_eq!(b.metadata("/").unwrap().0, 200);
}

#[test]
fn removal_leaves_nothing_and_may_be_repeated() {
    let lab = Lab::new("rm");
    let host = || {
        let routes = ["-4", "-6"].map(|family| programs::run(None, "ip", &[family, "route", "show"], "").unwrap());
        let links = rtnetlink::links(None).unwrap().into_keys().filter(|name| name.starts_with("mshrm"));
        (links.count(), routes.concat().matches("198.19.43").count())
    };
    let mut network = samples::network(43);
    samples::spec(&mut network).host_access = true;
    join(&mut network, 43, "r43");
    let [_guest] = lab.start(&network);
    let open_tap = lab.net.plug(network.spec.id, network.ports[1].id, 1).unwrap();
    assert_eq!((lab.resources().len(), host()), (3, (1, 1)));
    lab.net.remove(network.spec.id).unwrap();
    assert_eq!((lab.resources(), host()), (vec![], (0, 0)));
    lab.net.remove(network.spec.id).unwrap();
    drop(open_tap);
    lab.net.ensure(&network).unwrap();
    crate::destroy_all("rm").unwrap();
    assert_eq!((lab.resources(), host()), (vec![], (0, 0)));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "measures real time")]
fn network_creation_and_port_plug_are_fast() {
    let lab = Lab::new("qu");
    let mut best = [Duration::MAX; 2];
    for number in 44..49 {
        let network = samples::network(number);
        let start = Instant::now();
        lab.net.ensure(&network).unwrap();
        let made = Instant::now();
        let _tap = lab.net.plug(network.spec.id, network.ports[0].id, 1).unwrap();
        best = [best[0].min(made - start), best[1].min(made.elapsed())];
    }
    println!("network {:?}, port {:?}", best[0], best[1]);
    // Best of five, with limits ten times the idle-machine time: this catches only code that has started to block.
    assert!(best[0] < Duration::from_secs(3) && best[1] < Duration::from_millis(500), "{best:?}");
}

/// The steps that the victim repeats, and in which it is killed.
const STEPS: [&str; 5] = ["create", "plug", "change", "unplug", "remove"];

fn full(revision: u64) -> NetworkState {
    let mut network = samples::network(50);
    network.version = revision;
    samples::spec(&mut network).host_access = true;
    join(&mut network, 50, "r50");
    network
}

/// Loops until it is killed, printing each step.
fn run_victim() {
    let net = NodeNet::open(&Config { tag: "kl".into(), node: None }).unwrap();
    let mut revision = 1;
    loop {
        for step in STEPS {
            // The reader stops reading before it kills.
            let _unread = writeln!(std::io::stdout(), "\nstep {step}");
            let network = full(revision);
            let port = network.ports[0].id;
            match step {
                "create" => net.ensure(&network).unwrap(),
                "plug" => drop(net.plug(network.spec.id, port, 1).unwrap()),
                "change" => {
                    let mut other = network;
                    samples::spec(&mut other).routers.pop();
                    samples::spec(&mut other).host_access = false;
                    samples::spec(&mut other).subnets.pop();
                    net.ensure(&other).unwrap();
                }
                "unplug" => net.unplug(network.spec.id, port).unwrap(),
                _ => net.remove(network.spec.id).unwrap(),
            }
            revision += 1;
        }
    }
}

#[test]
fn network_recovers_after_kill_at_any_point() {
    if std::env::var_os(VICTIM).is_some() {
        run_victim();
    }
    let mut lab = Lab::new("kl");
    let mut again = 0;
    let mut found: BTreeMap<(&str, usize), u32> = BTreeMap::new();
    for step in STEPS {
        for delay in [0, 15, 35, 60, 90] {
            kill_during("tests::lifecycle::network_recovers_after_kill_at_any_point", step, delay);
            *found.entry((step, lab.resources().len())).or_default() += 1;

            lab.restart();
            // A command started by the victim may still be running during the first attempt, as for a real agent.
            let network = full(1);
            if lab.net.ensure(&network).is_err() {
                again += 1;
                lab.net.ensure(&network).unwrap();
            }
            lab.net.unplug(network.spec.id, network.ports[0].id).unwrap();
            let a = lab.guest(&network, &network.ports[0]);
            assert_eq!(a.metadata("/").unwrap().0, 200, "killed {delay} ms into {step}");
            lab.net.remove(network.spec.id).unwrap();
            assert_eq!(lab.resources(), Vec::<String>::new(), "killed {delay} ms into {step}");
            a.remove();
        }
    }
    println!("kills by step and number of namespaces and links left: {found:?}; tried twice: {again}");
    assert!(found.keys().map(|(_, left)| left).collect::<BTreeSet<_>>().len() >= 3, "{found:?}");
}

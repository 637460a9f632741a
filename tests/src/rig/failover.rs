//! Measures how long the loss of the host with etcd's leader stops writes and builds.
//!
//! Each surviving control host has a client of its own, and the figure of a trial is that of the slowest host. Clients
//! of the lost host are not measured: their delay is their own timeout, or their load balancer's.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Daemon, Host, Rig, failures};
use crate::{Client, Partition, Signal, pause, until};

/// How long the clients run before the loss, and after it.
const LEAD_IN: Duration = Duration::from_millis(700);
const OUTAGE: Duration = Duration::from_secs(4);
/// Between two writes of a client: the resolution of the figures.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const RECOVERS_WITHIN: Duration = Duration::from_secs(90);

#[derive(Clone, Copy)]
enum Loss {
    Power,
    Network(Partition),
    Pause,
}

const LOSSES: [(&str, Loss); 5] = [
    ("the host", Loss::Power),
    ("its network", Loss::Network(Partition::Both)),
    ("its outgoing packets", Loss::Network(Partition::Out)),
    ("its incoming packets", Loss::Network(Partition::In)),
    ("its etcd member, stopped", Loss::Pause),
];

/// Runs `trials` of each kind of loss, and prints the figures.
///
/// # Panics
/// If a write is refused or lost, a server does not become active, or the cell does not recover.
pub fn measure(rig: &mut Rig, trials: u8) {
    let clients: Vec<(Host, Client)> = rig.control().iter().map(|host| (host.clone(), rig.admin(host))).collect();
    let server = clients[0].1.server("failover");
    for (name, loss) in LOSSES {
        let (writes, builds): (Vec<_>, Vec<_>) = (0..trials).map(|_| trial(rig, &clients, &server, loss)).unzip();
        println!("{name}: without a write {} s; until a new server is active {} s", sorted(writes), sorted(builds));
    }
    failures::wait_idle(rig, &clients[0].1);
}

fn sorted(mut spans: Vec<Duration>) -> String {
    spans.sort();
    spans.iter().map(|span| format!("{:.2}", span.as_secs_f64())).collect::<Vec<_>>().join(" ")
}

/// Stops the writers when it is dropped, also by a panic.
struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The longest time without a write, and the build time of a server that is requested right after the loss.
fn trial(rig: &mut Rig, clients: &[(Host, Client)], server: &Value, loss: Loss) -> (Duration, Duration) {
    let leader = rig.leader();
    let others: Vec<&Client> = clients.iter().filter(|(host, _)| *host != leader).map(|(_, client)| client).collect();
    let stop = AtomicBool::new(false);
    let (gap, build, id) = std::thread::scope(|scope| {
        let guard = StopGuard(&stop);
        let writers: Vec<_> = others.iter().map(|client| scope.spawn(|| longest_gap(client, &stop))).collect();
        pause(LEAD_IN);
        match loss {
            Loss::Power => rig.power_off(&leader),
            Loss::Network(cut) => rig.partition(&leader, cut),
            Loss::Pause => rig.signal(&leader, Daemon::Etcd, Signal::STOP),
        }
        let lost = Instant::now();
        let id = until("a server is accepted", RECOVERS_WITHIN, || {
            let answer = others[0].post("/compute/v2.1/servers", server);
            if answer.status == 503 { Err(answer.body.to_string()) } else { Ok(answer.is(202).text("/server/id")) }
        });
        others[0].reaches(&id, "ACTIVE");
        let build = lost.elapsed();
        pause(OUTAGE.saturating_sub(build));
        drop(guard);
        let gaps = writers.into_iter().map(|writer| writer.join().expect("the writer succeeds"));
        (gaps.max().unwrap_or_default(), build, id)
    });
    match loss {
        Loss::Power => rig.power_on(&leader),
        Loss::Network(_) => rig.heal(&leader),
        Loss::Pause => rig.signal(&leader, Daemon::Etcd, Signal::CONT),
    }
    for (_, client) in clients {
        client.reaches(&id, "ACTIVE");
    }
    // A server that was accepted with a 503 is deleted too.
    for shown in others[0].servers() {
        let id = shown["id"].as_str().expect("a server has an id");
        others[0].delete(&format!("/compute/v2.1/servers/{id}")).is(204);
        others[0].vanishes(id);
    }
    until("the lost member has a leader", RECOVERS_WITHIN, || rig.has_leader(&leader));
    rig.all_nodes_up(&leader);
    (gap, build)
}

/// Renames a network until `stop` is set, and returns the longest time between two acknowledgements.
fn longest_gap(client: &Client, stop: &AtomicBool) -> Duration {
    let named = |number: u64| json!({ "network": { "name": format!("failover-{number}") } });
    let id = client.post("/network/v2.0/networks", &named(0)).is(201).text("/network/id");
    let path = format!("/network/v2.0/networks/{id}");
    let (mut last, mut longest, mut number) = (Instant::now(), Duration::ZERO, 0);
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        until("a write succeeds", RECOVERS_WITHIN, || {
            let answer = client.ask("PUT", &path, Some(&named(number)))?;
            if answer.status == 503 { Err(answer.body.to_string()) } else { Ok(answer) }
        })
        .is(200);
        (longest, last) = (longest.max(last.elapsed()), Instant::now());
        pause(WRITE_PAUSE);
    }
    assert_eq!(client.get(&path).is(200).text("/network/name"), format!("failover-{number}"));
    client.delete(&path).is(204);
    longest
}
